package nearcache

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/clocktest"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var _ server.State = (*Cache)(nil)

// fixture is a near cache with a fake replica, in a synctest bubble.
type fixture struct {
	*Cache
	t       *testing.T
	calls   *testCalls
	replica *watchtest.Replica
	stream  *watchtest.Stream // most recently opened stream
}

// inBubble runs a test with a near cache that has just opened its first stream.
func inBubble(t *testing.T, change func(*Options), test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		replica, conn := watchtest.NewReplica(t)
		replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			return nil, errors.New("nobody should have asked")
		}
		o := Options{Conn: conn, MaxBytes: 16 << 20}
		if change != nil {
			change(&o)
		}
		calls := new(testCalls)
		near, err := New(o, calls)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(near.Close)
		r := &fixture{Cache: near, t: t, calls: calls, replica: replica}
		r.stream = replica.Next(t)
		test(r)
	})
}

// testCalls is a stub with no routing or probing. Its zero value always reports that another
// replica is available.
type testCalls struct {
	isOnlyReplica, isUnreachable atomic.Bool
	placement                    atomic.Uint32
}

func (*testCalls) Route(ctx context.Context) context.Context        { return ctx }
func (*testCalls) Detour(ctx context.Context) context.Context       { return ctx }
func (*testCalls) Describe(context.Context) (string, time.Duration) { return "", 0 }
func (*testCalls) Expect(context.Context)                           {}
func (*testCalls) SetBound(context.Context, time.Duration)          {}
func (*testCalls) Convert(err error) error                          { return testError(err) }
func (c *testCalls) Avoid(context.Context) bool                     { return !c.isOnlyReplica.Load() }
func (c *testCalls) IsUnreachable() bool                            { return c.isUnreachable.Load() }
func (c *testCalls) Placement(context.Context) Placement            { return Placement(c.placement.Load()) }

// testError joins a gRPC status error with the corresponding consent or context sentinel error.
func testError(err error) error {
	if err == nil {
		return nil
	}
	cause := map[codes.Code]error{
		codes.Unavailable: consent.ErrNotReady, codes.DeadlineExceeded: context.DeadlineExceeded,
	}[status.Code(err)]
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			cause = map[string]error{
				"STALE": consent.ErrStale, "NOT_READY": consent.ErrNotReady,
				"EPOCH_CHANGED": consent.ErrEpoch, "OVERLOADED": consent.ErrOverloaded,
			}[info.GetReason()]
		}
	}
	return errors.Join(err, cause)
}

// waitReopened waits for the current stream to close and a new one to open, and returns the new
// stream's start message.
func (r *fixture) waitReopened() *consentv1.WatchStart {
	r.t.Helper()
	r.waitClosed()
	r.stream = r.replica.Next(r.t)
	return r.stream.Start
}

// wants checks that the cache is at the given position in epoch 7 and has the expected freshness.
func (r *fixture) wants(position uint64, fresh bool) {
	r.t.Helper()
	v, err := r.View(r.t.Context(), consent.Consistency{})
	if err != nil {
		r.t.Fatal(err)
	}
	age, got := v.Age(r.watcher.now())
	if want := (consent.Revision{Epoch: 7, Index: position}); v.Revision != want || got != fresh {
		r.t.Errorf("View() = revision %+v, age %s, fresh %t; want revision %+v, fresh %t",
			v.Revision, age, got, want, fresh)
	}
	if err := r.Ready(); (err == nil) != fresh {
		r.t.Errorf("Ready() = %v, want error: %t", err, !fresh)
	}
}

func (r *fixture) wantsNothing() {
	r.t.Helper()
	if _, err := r.View(r.t.Context(), consent.Consistency{}); !errors.Is(err,
		consent.ErrNotReady) {
		r.t.Errorf("View() = %v, want ErrNotReady", err)
	}
	if err := r.Ready(); !errors.Is(err, consent.ErrNotReady) {
		r.t.Errorf("Ready() = %v, want ErrNotReady", err)
	}
}

// shop returns the "shop" tenant from the cache's current view.
func (r *fixture) shop() *policy.Tenant {
	r.t.Helper()
	v, err := r.View(r.t.Context(), consent.Consistency{})
	if err != nil {
		r.t.Fatal(err)
	}
	return v.Tenants["shop"]
}

// TestReadyReportsUnresponsiveReplica checks that Ready reports a hung or firewalled replica as
// unresponsive, because nothing is known about that replica's data.
func TestReadyReportsUnresponsiveReplica(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.waitReopened()
		if err := r.Ready(); !errors.Is(err, consent.ErrNotReady) ||
			!strings.Contains(err.Error(), "the replica isn't responding") {
			r.t.Errorf("Ready() = %v, want ErrNotReady reporting an unresponsive replica", err)
		}
	})
}

func TestCacheAnswersOnceProven(t *testing.T) {
	inBubble(t, func(o *Options) { o.Tenants = []string{"shop"} }, func(r *fixture) {
		t := r.t
		if start := r.stream.Start; start.GetEpoch() != 0 || start.GetPosition() != 0 ||
			len(start.GetTenants()) != 1 {
			t.Errorf("first WatchStart = %v, want epoch 0, position 0 and one tenant", start)
		}
		r.wantsNothing()
		if at, heard := r.Reached(); heard || r.ClusterBound() != 0 {
			t.Errorf("before the first message: Reached() = %v, ClusterBound() = %v, want "+
				"both unset", at, r.ClusterBound())
		}
		r.stream.Send(watchtest.Reset(7, 10, watchtest.Tenant("shop", 1, 1)), watchtest.CaughtUp())
		synctest.Wait()
		r.wantsNothing()
		r.stream.Prove(10)
		r.wants(10, true)
		if at, heard := r.Reached(); !heard || at.Index != 10 ||
			r.ClusterBound() != watchtest.Bound {
			t.Errorf("Reached() = %v, ClusterBound() = %v, want index 10 and %v",
				at, r.ClusterBound(), watchtest.Bound)
		}
	})
}

func TestCacheUsesLowerBound(t *testing.T) {
	for own, want := range map[time.Duration]time.Duration{
		0: watchtest.Bound, time.Second: time.Second, time.Minute: watchtest.Bound,
	} {
		inBubble(t, func(o *Options) { o.MaxStaleness = own }, func(r *fixture) {
			t := r.t
			r.stream.Begin(10)
			if v, err := r.View(t.Context(), consent.Consistency{}); err != nil ||
				v.Bound != want || r.ClusterBound() != watchtest.Bound {
				t.Errorf("MaxStaleness %v: got view bound %v (error %v) and cluster bound %v, "+
					"want %v and %v", own, v.Bound, err, r.ClusterBound(), want, watchtest.Bound)
			}
			before := time.Now()
			r.stream.Ping()
			if got := time.Since(before); got != want/8 {
				t.Errorf("MaxStaleness %v: ping interval = %v, want %v", own, got, want/8)
			}
		})
	}
}

// A pong proves freshness as of the ping's send time minus the reported age. Response latency must
// not make the data look newer.
func TestCacheMeasuresAgeFromPing(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		ping := r.stream.Ping()
		sent := time.Now()
		time.Sleep(100 * time.Millisecond)
		r.stream.Send(watchtest.Pong(ping, 10, 30*time.Millisecond))
		synctest.Wait()
		if v, _ := r.View(t.Context(),
			consent.Consistency{}); !v.FreshAsOf.Equal(sent.Add(-30 * time.Millisecond)) {
			t.Errorf("FreshAsOf = %v, want 30ms before the ping at %v", v.FreshAsOf, sent)
		}
	})
}

func TestCacheGetsStaleWithoutReplica(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		r.stream.Over <- status.Error(codes.Unavailable, "gone")
		for range 3 {
			if start := r.waitReopened(); start.GetEpoch() != 7 || start.GetPosition() != 10 {
				t.Errorf("WatchStart after reconnecting = %v, want epoch 7, position 10", start)
			}
			r.wants(10, true)
			r.stream.Over <- status.Error(codes.Unavailable, "gone")
		}
		time.Sleep(watchtest.Bound)
		r.wants(10, false)
	})
}

// If a message is lost, duplicated or reordered, a new stream resumes from the last complete state.
func TestCacheResumesAfterFaults(t *testing.T) {
	twist := map[string]func(*watchtest.Stream){
		"lost":    func(s *watchtest.Stream) { s.Sequence++; s.Send(watchtest.Changes(12, nil)) },
		"doubled": func(s *watchtest.Stream) { s.Sequence--; s.Send(watchtest.Changes(11, nil)) },
		"swapped": func(s *watchtest.Stream) {
			s.Sequence++
			s.Send(watchtest.Changes(12, nil))
			s.Sequence -= 2
			s.Send(watchtest.Changes(13, nil))
		},
		"cut": func(s *watchtest.Stream) { s.Over <- nil },
		"cut off as slow": func(s *watchtest.Stream) {
			s.Over <- status.Error(codes.ResourceExhausted,
				"slow")
		},
		"unreadable policy": func(s *watchtest.Stream) {
			m := watchtest.Tenant("shop", 1, 2)
			m.PolicyDocument = []byte("purposes: [")
			s.Send(watchtest.Changes(12, nil, m))
		},
		"interrupted reset": func(s *watchtest.Stream) {
			s.Send(incomplete(watchtest.Reset(8, 50, watchtest.Tenant("other", 1, 1))))
			s.Over <- nil
		},
	}
	for name, twist := range twist {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				t := r.t
				r.stream.Begin(10)
				r.stream.Send(watchtest.Changes(11, []uint32{5}))
				twist(r.stream)
				if start := r.waitReopened(); start.GetEpoch() != 7 || start.GetPosition() != 11 {
					t.Errorf("WatchStart after reconnecting = %v, want epoch 7, position 11", start)
				}
				r.wants(11, true)
				if r.shop().Policy.Version != 1 {
					t.Errorf("policy version after the fault = %d, want 1", r.shop().Policy.Version)
				}
				r.stream.Send(watchtest.CaughtUp(), watchtest.Changes(14, nil))
				r.stream.Prove(14)
				r.wants(14, true)
				if got := r.Stats(); got.Streams != 2 || got.Resets != 1 {
					t.Errorf("got %d streams and %d resets, want 2 and 1", got.Streams, got.Resets)
				}
			})
		})
	}
}

// A pong for a ping from the previous stream doesn't count as a freshness proof, even if it arrives
// on the new stream with the right sequence number.
func TestCacheDropsPingsWithStream(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		old := r.stream.Ping()
		r.stream.Over <- nil
		r.waitReopened()
		r.stream.Ping()
		before, _ := r.View(t.Context(), consent.Consistency{})
		r.stream.Send(watchtest.CaughtUp(), watchtest.Pong(old, 10, 0))
		r.waitClosed()
		if after, _ := r.View(t.Context(),
			consent.Consistency{}); after.FreshAsOf != before.FreshAsOf {
			t.Errorf("FreshAsOf after a pong for the old stream = %v, want %v",
				after.FreshAsOf, before.FreshAsOf)
		}
	})
}

func TestCacheReplacesSilentReplica(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		r.stream.Ping()
		sent := time.Now()
		r.waitReopened()
		if waited := time.Since(sent); waited < watchtest.Bound/4 ||
			waited > watchtest.Bound/4+minReopenDelay {
			t.Errorf("unresponsive stream was replaced after %v, want about %v",
				waited, watchtest.Bound/4)
		}
	})
}

func TestCacheKeepsAStreamWithPongs(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.stream.Begin(10)
		go r.answerPings(10)
		time.Sleep(10 * watchtest.Bound)
		if n := r.Stats().Streams; n != 1 {
			r.t.Errorf("Stats().Streams = %d, want 1", n)
		}
	})
}

// A partitioned replica still responds, but its freshness proofs keep getting older. The near cache
// must fail over to another replica before going stale.
func TestCacheReplacesPartitionedReplica(t *testing.T) {
	for name, age := range map[string]func(time.Duration) time.Duration{
		"no freshness proof":        func(time.Duration) time.Duration { return -1 },
		"increasingly stale proofs": func(since time.Duration) time.Duration { return since },
		"it falls behind": func(since time.Duration) time.Duration {
			return since * 3 / 4
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.stream.Begin(10)
				cutOff := time.Now()
				for left := false; !left && time.Since(cutOff) < 2*watchtest.Bound; {
					select {
					case ping := <-r.stream.Pings:
						r.stream.Send(watchtest.Pong(ping, 10, age(time.Since(cutOff))))
					case <-r.stream.Gone:
						left = true
					}
				}
				r.waitReopened()
				r.wants(10, true)
			})
		})
	}
}

// TestCacheNeverGoesBackToAnEpoch covers two consecutive restores. The cache misses the first
// restore, and later connects to a lagging replica whose freshness proof predates the second. The
// cache must keep its state until it reaches an up-to-date replica.
func TestCacheNeverGoesBackToAnEpoch(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		wants := func(epoch, position uint64) {
			t.Helper()
			v, err := r.View(r.t.Context(), consent.Consistency{})
			if want := (consent.Revision{Epoch: epoch, Index: position}); err != nil ||
				v.Revision != want || r.Ready() != nil {
				r.t.Fatalf("View() = revision %+v, %v and Ready() = %v, want revision %+v and "+
					"no errors", v.Revision, err, r.Ready(), want)
			}
		}
		// next reconnects to a replica in the given epoch whose freshness proof has the given age.
		next := func(epoch, position uint64, ago time.Duration) {
			t.Helper()
			r.stream.Over <- status.Error(codes.Unavailable, "gone")
			r.waitReopened()
			r.stream.Send(watchtest.Reset(epoch, position, watchtest.Tenant("shop", 1, 1)),
				watchtest.CaughtUp())
			r.stream.Send(watchtest.Pong(r.stream.Ping(), position, ago))
			synctest.Wait()
		}
		r.stream.Begin(10)
		next(9, 30, 0)
		wants(9, 30)
		next(8, 20, watchtest.Bound/2)
		wants(9, 30)
		next(9, 40, 0)
		wants(9, 40)
		next(5, 3, 0) // a replacement cluster with a new log
		wants(5, 3)
	})
}

// A reset with many policies is allowed to take longer than the unresponsive-replica timeout.
func TestCacheWaitsForLargeReset(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		for i := range 10 {
			r.stream.Send(
				incomplete(
					watchtest.Reset(7, 10, watchtest.Tenant(fmt.Sprint(i), uint32(i), 1)),
				),
			)
			time.Sleep(watchtest.Bound / 3)
		}
		r.stream.Begin(10)
		r.stream.Prove(10) // the first ping was sent before the reset completed
		r.wants(10, true)
		if got := r.Stats().Streams; got != 1 {
			t.Errorf("Stats().Streams = %d, want 1", got)
		}
	})
}

// TestCacheDetectsSuspend suspends the process between a ping and its pong. The cache must go stale
// whether or not the monotonic clock advanced during the suspend.
func TestCacheDetectsSuspend(t *testing.T) {
	for name, still := range map[string]func(time.Time, time.Duration) time.Time{
		"the monotonic clock stood still": clocktest.MonotonicStoodStill,
		"none did":                        time.Time.Add,
	} {
		t.Run(name, func(t *testing.T) {
			clock := &suspendableClock{base: time.Now(), still: still}
			inBubble(t, func(o *Options) { clock.began = time.Now(); o.Now = clock.now },
				func(r *fixture) {
					r.stream.Begin(10)
					r.wants(10, true)
					ping := r.stream.Ping()
					clock.sleep(time.Hour)
					r.wants(10, false)
					r.stream.Send(watchtest.Pong(ping, 10, 0))
					synctest.Wait()
					r.wants(10, false)
					r.stream.Prove(10)
					r.wants(10, true)
				})
		})
	}
}

// suspendableClock is the clock of a machine that can be suspended.
type suspendableClock struct {
	base, began time.Time // start times on the real and synctest clocks
	still       func(time.Time, time.Duration) time.Time

	mu    sync.Mutex
	slept time.Duration
}

func (c *suspendableClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.still(c.base.Add(time.Since(c.began)), c.slept)
}

func (c *suspendableClock) sleep(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slept += d
}

// A policy change becomes visible atomically with its position, and doesn't affect earlier views.
func TestCacheAppliesPolicyAtPosition(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		before, _ := r.View(t.Context(), consent.Consistency{})
		r.stream.Send(watchtest.Changes(12, []uint32{1}, watchtest.Tenant("shop", 1, 2),
			watchtest.Tenant("new", 2, 0)))
		synctest.Wait()
		after, _ := r.View(t.Context(), consent.Consistency{})
		if before.Tenants["shop"].Policy.Version != 1 || before.Tenants["new"] != nil {
			t.Error("a policy change mutated a previously returned view")
		}
		if after.Revision.Index != 12 || after.Tenants["shop"].Policy.Version != 2 ||
			after.Tenants["new"] == nil {
			t.Errorf("View() = index %d, policy version %d, want 12, 2 and the new tenant",
				after.Revision.Index, after.Tenants["shop"].Policy.Version)
		}
	})
}

// beginWithFills begins a stream whose fill requests the test answers itself.
func (r *fixture) beginWithFills(position uint64) {
	r.t.Helper()
	r.stream.ScriptFills()
	r.stream.Begin(position)
}

// pingFor returns the next full-consistency ping if round is true, and the next periodic ping
// otherwise.
func (r *fixture) pingFor(round bool) *consentv1.WatchPing {
	r.t.Helper()
	for {
		if ping := r.stream.Ping(); ping.GetFull() == round {
			return ping
		}
	}
}

// waitClosed waits for the client to close the stream.
func (r *fixture) waitClosed() {
	r.t.Helper()
	select {
	case <-r.stream.Gone:
	case <-time.After(time.Minute):
		r.t.Fatal("timed out waiting for the client to close the stream")
	}
}

// incomplete marks a reset as incomplete.
func incomplete(m *consentv1.WatchResponse) *consentv1.WatchResponse {
	m.GetReset_().More = true
	return m
}
