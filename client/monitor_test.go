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
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// allCalls holds a wrapper for each client method that reads or writes.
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

// TestSilentReplicas checks that a frozen replica delays calls by less than a second, even if each
// caller has a short deadline. The first replica is frozen twice, to cover a connection that was
// reopened during the first freeze and responded late.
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

// freezeInTurn freezes each replica in turn while calling ask repeatedly.
func freezeInTurn(t *testing.T, replicas []*memoryReplica, ask func() error) {
	t.Helper()
	for i, r := range replicas {
		r.freeze(true)
		if longest := longestWait(t, 5*time.Second, ask); longest >= time.Second {
			t.Errorf("with replica %d frozen, no call succeeded for %s, want under 1s", i, longest)
		}
		r.freeze(false)
		time.Sleep(10 * time.Second)
	}
}

// TestDialWithUnresponsiveReplica checks that a replica that is already unresponsive delays Dial by
// less than a second.
func TestDialWithUnresponsiveReplica(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		sameDialer := WithDialOptions(c.o.conn.More...)
		dial(t, oneAddress, sameDialer)
		replicas[0].freeze(true)
		began := time.Now()
		dial(t, oneAddress, sameDialer)
		if took := time.Since(began); took >= time.Second {
			t.Errorf("Dial() with a frozen replica took %s, want under 1s", took)
		}
	})
}

// longestWait calls ask repeatedly for the given duration, and returns the longest gap between
// successes.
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

// TestSlowReplicasArentSilent checks that the client keeps its connection to a high-latency
// replica, and to a busy replica that still responds to probes.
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
				time.Sleep(10 * time.Second) // let the connections settle
				before := replica.conns.Load()
				generated := consentv1.NewPermissionServiceClient(c.Conn())
				if _, err := generated.BatchCheck(t.Context(),
					&consentv1.BatchCheckRequest{}); err != nil {
					t.Error(err)
				}
				if n := replica.conns.Load() - before; n != 0 {
					t.Errorf("got %d reconnects to a slow replica, want 0", n)
				}
			})
		})
	}
}

// TestImportsOutlastAPause checks that an import stream survives a one-second server pause.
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
				t.Fatalf("import stream Recv() = %v, want nil", err)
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

// TestSilentReplicaDuringEverywhereWrite checks that a WAIT_FOR_EVERYWHERE write fails over and
// completes in time if the first replica hangs. Like a real server, the second replica rejects
// deadlines shorter than the wait.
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
					t.Errorf("Write() = %v, want %v (and ErrOutcomeUnknown on failure)", err, want)
				}
			})
		})
	}
}

// counts returns the value of the selected counter for each replica.
func counts(replicas []*memoryReplica, of func(*memoryReplica) *atomic.Int64) (all []int64) {
	for _, r := range replicas {
		all = append(all, of(r).Load())
	}
	return all
}

func watchesOf(r *memoryReplica) *atomic.Int64 { return &r.watches }
func connsOf(r *memoryReplica) *atomic.Int64   { return &r.conns }

// TestHungReplicasAreAbandoned freezes the replica that serves the change stream, at several points
// in the heartbeat interval. The stream must fail over within a second, with no check traffic and
// without replacing any connection.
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
						t.Fatalf("1s after the freeze: streams per replica = %v, Ready() = %v, "+
							"want a new stream and nil", after, c.near.Ready())
					}
					frozen.freeze(false)
					for i := range after {
						if after[i] > before[i] {
							followed = i
						}
					}
				}
				if conns := counts(replicas, connsOf); slices.Max(conns) != 1 {
					t.Errorf("connections per replica = %v, want at most 1 each", conns)
				}
			})
		})
	}
}

// TestPausedReplicasKeepTheirStreams pauses all replicas to simulate an overload.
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
				// Unfreeze the stream's replica first. Otherwise the stream would correctly fail
				// over.
				followed := n.replicas[slices.Index(counts(n.replicas, watchesOf), 1)]
				followed.latency.Store(int64(time.Millisecond)) // a handshake takes several ms
				followed.freeze(false)
				time.Sleep(time.Second)

				if streams := c.near.Stats().Streams; streams != 1 || c.near.Ready() != nil {
					t.Errorf("got %d streams and Ready() = %v, want 1 and nil",
						streams, c.near.Ready())
				}

				// With a single address, a hedged connection is ready after one response and may
				// replace the original, so skip that case.
				if target == eachReplica && !slices.Equal(c.servers().replicas, first) {
					t.Error("client replaced its connections during the pause, want them kept")
				}
			})
		})
	}
}

// TestBlackholedConnectionsAreReplaced simulates a firewall that drops all packets on established
// connections.
func TestBlackholedConnectionsAreReplaced(t *testing.T) {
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
			t.Errorf("Check() with blackholed connections = %v after %v, want nil", err, took)
		}
	})
}

// TestLargeFleetsHedgeLate checks that clients in a large fleet wait longer before opening a hedged
// connection. It pauses a replica with 1,000 clients, as a burst of cache misses would.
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
			t.Errorf("got %d connections after a 2s pause, want 1", conns)
		}
		time.Sleep(2 * time.Second)
		if conns := replica.conns.Load(); conns != 2 {
			t.Errorf("got %d connections after a 4s pause, want 2", conns)
		}
	})
}
