package nearcache

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/watchtest"
	"google.golang.org/protobuf/types/known/durationpb"
)

// beginWithBound initializes the stream for a cluster with the given staleness bound. It returns a
// function that answers the next ping.
func (r *fixture) beginWithBound(bound time.Duration) (pong func()) {
	pong = func() {
		m := watchtest.Pong(r.stream.Ping(), 10, 0)
		m.GetPong().Bound = durationpb.New(bound)
		r.stream.Send(m)
		synctest.Wait()
	}

	r.stream.Send(watchtest.Reset(7, 10, watchtest.Tenant("shop", 1, 1)), watchtest.CaughtUp())
	pong()
	pong() // this ping was scheduled using the default bound
	return pong
}

// TestQuietReplicasGetHeartbeats checks that a large staleness bound doesn't slow down failure
// detection.
func TestQuietReplicasGetHeartbeats(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		pong := r.beginWithBound(time.Hour)
		for range 10 {
			began := time.Now()
			pong()
			if quiet := time.Since(began); quiet != heartbeatInterval {
				r.t.Fatalf("ping interval = %v, want %v", quiet, heartbeatInterval)
			}
		}
	})
}

func TestChangesReplaceHeartbeats(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithBound(time.Hour)
		for i := range uint64(100) {
			time.Sleep(100 * time.Millisecond)
			r.stream.Send(watchtest.Changes(11+i, nil))
		}
		if n := len(r.stream.Pings); n != 0 {
			r.t.Errorf("got %d pings while changes were arriving, want 0", n)
		}
	})
}

// TestWaitingCallersRequestAFlush uses a replica that buffers changes until it gets a ping. The
// requested revision is available only on the second ping.
func TestWaitingCallersRequestAFlush(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		pong := r.beginWithBound(time.Hour)
		go func() {
			pong()
			r.stream.Ping()
			r.stream.Send(watchtest.Changes(11, nil))
		}()

		began := time.Now()
		wanted := consent.Consistency{AtLeast: consent.Revision{Epoch: 7, Index: 11}}
		_, err := r.View(r.t.Context(), wanted)
		if took := time.Since(began); err != nil || took > 5*time.Millisecond {
			r.t.Errorf("View(AtLeast 11) = %v after %v, want nil within 5ms", err, took)
		}
	})
}

// TestTheOnlyReplicaKeepsItsStream pauses the replica for longer than the pong and proof timeouts.
func TestTheOnlyReplicaKeepsItsStream(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.calls.isOnlyReplica.Store(true)
		r.stream.Begin(10)

		time.Sleep(2 * watchtest.Bound)
		if err := r.Ready(); err == nil || !strings.Contains(err.Error(), errUnproven.Error()) {
			r.t.Errorf("Ready() while the replica is paused = %v, want errUnproven", err)
		}

		r.stream.Prove(10) // answers the ping sent before the pause
		r.stream.Prove(10)
		r.wants(10, true)
		if n := r.Stats().Streams; n != 1 {
			r.t.Errorf("Stats().Streams = %d, want 1", n)
		}

		r.waitReopened() // a stream that stays stuck is eventually replaced
	})
}

func TestOverdueStreamFailsOverWhenPossible(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.calls.isOnlyReplica.Store(true)
		r.stream.Begin(10)
		time.Sleep(watchtest.Bound)

		r.calls.isOnlyReplica.Store(false)
		began := time.Now()
		r.waitReopened()
		if took := time.Since(began); took > heartbeatInterval {
			r.t.Errorf("overdue stream was replaced after %v, want at most %v",
				took, heartbeatInterval)
		}
	})
}

// TestMovesKeepTheCache checks the delay before a healthy stream is rebalanced, and that the new
// stream resumes without losing the cache.
func TestMovesKeepTheCache(t *testing.T) {
	for name, tt := range map[string]struct {
		placement Placement
		after     time.Duration
	}{"misplaced": {Misplaced, moveDelay}, "tied": {Tied, streamLifetime}} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithFills(1000)
				go r.answerPings(1000)
				wait := r.lookUp("9")
				r.stream.Send(filled(r.t, <-r.stream.Fills))
				if err := wait(); err != nil {
					r.t.Fatal(err)
				}

				began := time.Now()
				r.calls.placement.Store(uint32(tt.placement))
				<-r.stream.Gone
				if took := time.Since(began); took < tt.after || took > 2*tt.after+time.Second {
					r.t.Errorf("stream moved after %v, want between %v and %v",
						took, tt.after, 2*tt.after+time.Second)
				}

				start := r.waitReopened()
				stats := r.Stats()
				if start.GetPosition() != 1000 || !r.holds("9") || r.Ready() != nil {
					r.t.Errorf("after the move: WatchStart = %v, cached = %t, Ready() = %v, want "+
						"position 1000, true, nil", start, r.holds("9"), r.Ready())
				}
				if stats.Moves != 1 || stats.Streams != 1 || stats.Resets != 1 {
					r.t.Errorf("Stats() = %+v, want 1 move, 1 stream and 1 reset", stats)
				}
			})
		})
	}
}

func TestTheBestStreamStays(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.stream.Begin(10)
		go r.answerPings(10)
		time.Sleep(3 * streamLifetime)
		if stats := r.Stats(); stats.Moves != 0 || stats.Streams != 1 {
			r.t.Errorf("Stats() = %+v, want 0 moves and 1 stream", stats)
		}
	})
}

// TestPartitionedReplicasAreLeftAtOnce checks that the cache immediately disconnects from a new
// replica whose freshness proof has almost expired.
func TestPartitionedReplicasAreLeftAtOnce(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.stream.Begin(10)
		r.stream.Over <- nil
		r.resume()

		began := time.Now()
		r.stream.Send(watchtest.Pong(r.stream.Ping(), 10, watchtest.Bound*7/8))
		r.waitClosed()
		if took := time.Since(began); took > 0 {
			r.t.Errorf("stream to a partitioned replica closed after %v, want immediately", took)
		}
	})
}

// TestMovedStreamsNeedANewProof checks that a rebalanced stream is kept only if the new replica can
// provide a new freshness proof. A recently partitioned replica can't.
func TestMovedStreamsNeedANewProof(t *testing.T) {
	for _, isPartitioned := range []bool{true, false} {
		inBubble(t, nil, func(r *fixture) {
			const bound = time.Minute
			answer := func(s *watchtest.Stream, provesAnew bool) {
				for {
					select {
					case ping := <-s.Pings:
						age := 5 * time.Second
						if ping.GetFull() && !provesAnew {
							continue
						} else if ping.GetFull() {
							age = 0
						}
						m := watchtest.Pong(ping, 10, age)
						m.GetPong().Bound = durationpb.New(bound)
						s.Send(m)
					case <-s.Gone:
						return
					}
				}
			}

			r.beginWithBound(bound)
			go answer(r.stream, true)
			r.calls.placement.Store(uint32(Misplaced))
			r.resume()
			r.calls.placement.Store(uint32(Best))
			go answer(r.stream, !isPartitioned)

			time.Sleep(time.Second + minReopenDelay)
			if hasLeft := r.Stats().Streams > 1; hasLeft != isPartitioned {
				r.t.Errorf("stream replaced = %t, want %t", hasLeft, isPartitioned)
			}
		})
	}
}

// TestFailedMovesAreRetried simulates a nearby replica that looks healthy but fails every stream.
func TestFailedMovesAreRetried(t *testing.T) {
	var r rebalancer
	now := time.Now()
	untilMove := func() time.Duration {
		began := now
		for !r.isDue(now, Misplaced) {
			now = now.Add(10 * time.Millisecond)
		}
		return now.Sub(began)
	}

	r.begin(now, false)
	for i := range 10 {
		want := moveRetryDelay
		if i == 0 {
			want = moveDelay
		}
		if got := untilMove(); got < want || got > 2*want {
			t.Fatalf("move %d was due after %v, want between %v and %v", i, got, want, 2*want)
		}
		r.begin(now, true)
		r.begin(now, false)
	}

	now = now.Add(moveRetryDelay)
	if got := untilMove(); got > 2*moveDelay {
		t.Errorf("move delay after the backoff expired = %v, want at most %v", got, 2*moveDelay)
	}
}

// TestLoweredBoundFailsNoCheck lowers the bound while the replica's proof is older than the new
// bound. Changes keep arriving, so there are no heartbeats.
func TestLoweredBoundFailsNoCheck(t *testing.T) {
	const high, low, roundTrip = 30 * time.Second, 2 * time.Second, 20 * time.Millisecond

	for name, ageAtChange := range map[string]time.Duration{"old proof": 3 * time.Second, "new": 0} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithBound(high)
				go func() {
					for age := ageAtChange; ; {
						select {
						case ping := <-r.stream.Pings:
							time.Sleep(roundTrip)
							if ping.GetFull() {
								age = 0
							}
							m := watchtest.Pong(ping, 10, age)
							m.GetPong().Bound = durationpb.New(low)
							r.stream.Send(m)
						case <-r.stream.Gone:
							return
						}
					}
				}()

				var view backend.View
				for i := range uint64(2000) {
					time.Sleep(5 * time.Millisecond)
					r.stream.Send(watchtest.Changes(11+i, nil))
					view, _ = r.View(r.t.Context(), consent.Consistency{})
					if age, isFresh := view.Age(time.Now()); !isFresh {
						r.t.Fatalf("View() has age %v and bound %v, want it fresh", age, view.Bound)
					}
				}
				if streams := r.Stats().Streams; view.Bound != low || streams != 1 {
					r.t.Errorf("got bound %v and %d streams, want %v and 1",
						view.Bound, streams, low)
				}

				r.Close()
				time.Sleep(roundTrip) // virtual time: lets the replica's goroutine end
			})
		})
	}
}
