package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// allCalls are all methods that query or write.
var allCalls = map[string]func(context.Context, *Client) error{
	"check": func(ctx context.Context, c *Client) error {
		_, err := c.Check(ctx, Question{Subject: anna, Permission: newsletter})
		return err
	},
	"batch": func(ctx context.Context, c *Client) error {
		_, err := c.BatchCheck(ctx, []Question{{Subject: anna, Permission: newsletter}})
		return err
	},
	"segment": func(ctx context.Context, c *Client) error {
		subjects := slices.Values([]string{anna})
		for _, err := range c.CheckSegment(ctx, Segment{Permission: newsletter}, subjects) {
			return err
		}
		return errors.New("no chunk")
	},
	"explain": func(ctx context.Context, c *Client) error {
		q := &consentv1.ExplainRequest{Subject: anna, Permissions: []string{newsletter}}
		_, err := c.Explain(ctx, q)
		return err
	},
	"write": func(ctx context.Context, c *Client) error {
		_, err := c.Write(ctx, withdrawal(anna))
		return err
	},
}

// TestSilentReplicas checks that a frozen replica delays no call by a second, even if each caller
// has a short deadline. The first replica freezes twice, because its connection was opened again
// while it was frozen, and answered late.
func TestSilentReplicas(t *testing.T) {
	testlong.Skip(t)
	for name, ask := range allCalls {
		for _, target := range []string{eachReplica, oneAddress} {
			for _, timeout := range []time.Duration{20 * time.Second, 100 * time.Millisecond} {
				t.Run(fmt.Sprintf("%s/%s/%s", name, target, timeout), func(t *testing.T) {
					resetCallPool(t)
					synctest.Test(t, func(t *testing.T) {
						c, replicas := dialMemory(t, target)
						frozen := []*memoryReplica{replicas[0], replicas[1], replicas[0]}
						freezeInTurn(t, frozen, func() error {
							ctx, cancel := context.WithTimeout(t.Context(), timeout)
							defer cancel()
							return ask(ctx, c)
						})
					})
				})
			}
		}
	}
}

// freezeInTurn freezes one replica after another while it runs calls.
func freezeInTurn(t *testing.T, replicas []*memoryReplica, ask func() error) {
	t.Helper()
	for i, r := range replicas {
		r.freeze(true)
		if longest := longestWait(t, 5*time.Second, ask); longest >= time.Second {
			t.Errorf("replica %d is frozen, and no answer came for %s", i, longest)
		}
		r.freeze(false)
		time.Sleep(10 * time.Second)
	}
}

// TestDialBesideASilentReplica checks that an already silent replica delays a new client by less
// than a second.
func TestDialBesideASilentReplica(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		sameDialer := WithDialOptions(c.o.conn.More...)
		dial(t, oneAddress, sameDialer)
		replicas[0].freeze(true)
		began := time.Now()
		dial(t, oneAddress, sameDialer)
		if took := time.Since(began); took >= time.Second {
			t.Errorf("it took %s", took)
		}
	})
}

// longestWait repeats a call for a while, and returns the longest time without an answer.
func longestWait(t *testing.T, during time.Duration, ask func() error) (longest time.Duration) {
	t.Helper()
	began := time.Now()
	for last := began; last.Sub(began) < during; {
		if err := ask(); err == nil {
			longest, last = max(longest, time.Since(last)), time.Now()
		} else if time.Since(began) > 2*during {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return longest
}

// TestSlowReplicasArentSilent checks that connections aren't closed if a replica is busy but
// answers probes, or is distant.
func TestSlowReplicasArentSilent(t *testing.T) {
	for name, way := range map[string]time.Duration{"busy": 0, "far away": 700 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				replica := newMemoryReplica(t)
				replica.latency.Store(int64(way))
				replica.batchTakes = time.Minute
				to := func(ctx context.Context, _ string) (net.Conn, error) {
					return replica.DialContext(ctx)
				}
				c := dial(t, oneAddress, WithDialOptions(grpc.WithContextDialer(to)))
				time.Sleep(10 * time.Second) // until no more connections are opened
				before := replica.conns.Load()
				generated := consentv1.NewPermissionServiceClient(c.Conn())
				if _, err := generated.BatchCheck(t.Context(),
					&consentv1.BatchCheckRequest{}); err != nil {
					t.Error(err)
				}
				if n := replica.conns.Load() - before; n != 0 {
					t.Errorf("its connection was cut %d times", n)
				}
			})
		})
	}
}

// TestImportsOutlastAPause checks that a server with an import may be silent for a second.
func TestImportsOutlastAPause(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, eachReplica)
		stream, err := consentv1.NewRecordServiceClient(c.Conn()).ImportEvents(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if err := stream.Send(&consentv1.ImportEventsRequest{}); err != nil {
				t.Fatal(err)
			}
			if _, err := stream.Recv(); err != nil {
				t.Fatalf("the import was cut: %v", err)
			}
			for _, r := range replicas {
				r.freeze(true)
			}
			time.AfterFunc(time.Second, func() {
				for _, r := range replicas {
					r.freeze(false)
				}
			})
		}
	})
}

// TestSilentReplicaDuringEverywhereWrite checks that a write that waits for EVERYWHERE is
// acknowledged in time by another replica if the first one falls silent. Like real servers, that
// replica refuses deadlines shorter than the wait.
func TestSilentReplicaDuringEverywhereWrite(t *testing.T) {
	const takes = 2 * time.Second
	for deadline, want := range map[time.Duration]error{
		takes + time.Second/2: nil, takes - time.Second/2: context.DeadlineExceeded,
	} {
		t.Run(deadline.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, eachReplica)
				var committed atomic.Pointer[time.Time]
				for _, r := range replicas {
					r.write = func(ctx context.Context, _ *consentv1.WriteEventsRequest) error {
						now := time.Now()
						if committed.CompareAndSwap(nil, &now) {
							r.freeze(true)
							return nil
						}
						if end, ok := ctx.Deadline(); ok && time.Until(end) <= takes {
							return status.Error(codes.InvalidArgument, "the deadline is too short")
						}
						return ctxsleep.For(ctx, time.Until(committed.Load().Add(takes)))
					}
				}
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				request := withdrawal(anna)
				request.WaitFor = consentv1.WaitFor_WAIT_FOR_EVERYWHERE
				_, err := c.Write(ctx, request)
				if !errors.Is(err, want) ||
					want != nil && !errors.Is(err, consent.ErrOutcomeUnknown) {
					t.Errorf("%v, want %v", err, want)
				}
			})
		})
	}
}

// counts returns a counter of each replica.
func counts(replicas []*memoryReplica, of func(*memoryReplica) *atomic.Int64) (all []int64) {
	for _, r := range replicas {
		all = append(all, of(r).Load())
	}
	return all
}

func watchesOf(r *memoryReplica) *atomic.Int64 { return &r.watches }
func connsOf(r *memoryReplica) *atomic.Int64   { return &r.conns }

// TestHungReplicasAreAbandoned freezes the replica of a change stream, at each phase of the
// heartbeat. The stream moves within a second without any check, and no connection is replaced.
func TestHungReplicasAreAbandoned(t *testing.T) {
	for _, bound := range []time.Duration{2 * time.Second, 30 * time.Second, time.Hour} {
		t.Run(bound.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, eachReplica, WithNearCache(nearBytes))
				for _, r := range replicas {
					r.bound.Store(int64(bound))
				}
				followed := slices.Index(counts(replicas, watchesOf), 1)

				for phase := range 6 {
					time.Sleep(6*time.Second + time.Duration(phase)*50*time.Millisecond)
					before := counts(replicas, watchesOf)
					frozen := replicas[followed]
					frozen.freeze(true)
					time.Sleep(time.Second)

					after := counts(replicas, watchesOf)
					if slices.Equal(before, after) || c.near.Ready() != nil {
						t.Fatalf("streams %v after a second, %v", after, c.near.Ready())
					}
					frozen.freeze(false)
					for i := range after {
						if after[i] > before[i] {
							followed = i
						}
					}
				}
				if conns := counts(replicas, connsOf); slices.Max(conns) != 1 {
					t.Errorf("connections: %v", conns)
				}
			})
		})
	}
}

// TestPausedReplicasKeepTheirStreams pauses all replicas, as an overload does.
func TestPausedReplicasKeepTheirStreams(t *testing.T) {
	for _, target := range []string{oneAddress, eachReplica} {
		t.Run(target, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, target, WithNearCache(nearBytes))
				for _, r := range n.replicas {
					r.bound.Store(int64(30 * time.Second))
				}
				time.Sleep(time.Second)
				first := slices.Clone(c.servers().replicas)

				for _, r := range n.replicas {
					r.freeze(true)
				}
				time.Sleep(4 * time.Second)
				// The followed replica is the first to recover, or the stream would rightly move.
				followed := n.replicas[slices.Index(counts(n.replicas, watchesOf), 1)]
				followed.latency.Store(int64(time.Millisecond)) // a handshake takes several
				followed.freeze(false)
				time.Sleep(time.Second)

				if streams := c.near.Stats().Streams; streams != 1 || c.near.Ready() != nil {
					t.Errorf("%d streams, %v", streams, c.near.Ready())
				}

				// A hedged connection to a single address is ready after one reply, and may win.
				if target == eachReplica && !slices.Equal(c.servers().replicas, first) {
					t.Error("the connections were replaced")
				}
			})
		})
	}
}

// TestForgottenConnectionsAreReplaced has a firewall drop all packets of the open connections.
func TestForgottenConnectionsAreReplaced(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		before, after := newMemoryReplica(t), newMemoryReplica(t)
		var current atomic.Pointer[memoryReplica]
		current.Store(before)
		to := func(ctx context.Context, _ string) (net.Conn, error) {
			return current.Load().DialContext(ctx)
		}
		c := dial(t, eachReplica, WithDialOptions(grpc.WithContextDialer(to)))

		synctest.Wait()
		before.freeze(true)
		current.Store(after)
		if took, err := shortCheck(t, c, 3*time.Second); err != nil {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// TestLargeFleetsHedgeLate pauses the only replica of 1,000 clients, as a burst of misses does.
func TestLargeFleetsHedgeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, reach := newRegions(t, 0)
		replica := n.replicas[0]
		replica.clients.Store(1000)
		dial(t, oneAddress, reach, WithNearCache(nearBytes))
		synctest.Wait()

		replica.freeze(true)
		time.Sleep(2 * time.Second)
		if conns := replica.conns.Load(); conns != 1 {
			t.Errorf("%d connections after a pause of 2 s", conns)
		}
		time.Sleep(2 * time.Second)
		if conns := replica.conns.Load(); conns != 2 {
			t.Errorf("%d connections after a pause of 4 s, want 2", conns)
		}
	})
}
