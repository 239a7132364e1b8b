package client

import (
	"context"
	"testing"
	"time"
)

// These tests have traffic that looks like an overload, but isn't one.

// newVisitor stands for any id that misses a sidecar's cache.
const newVisitor = "new-visitor"

// pausedContext ends later than its deadline, as in an application that is paused meanwhile.
type pausedContext struct {
	context.Context
	deadline time.Time
}

func (c pausedContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestPauseHarmsNoLaterFanOut(t *testing.T) {
	const fanOut, timeout, pause = 600, 50 * time.Millisecond, 70 * time.Millisecond
	server := &queueingServer{cost: 25 * time.Microsecond}
	withBacklog(t, server, func(b *backlogTest) {
		b.setSidecar(true)

		// The application reads no answer until its pause has ended.
		server.pause(pause)
		ctx, cancel := context.WithTimeout(b.Context(), pause)
		defer cancel()
		paused := pausedContext{ctx, time.Now().Add(timeout)}
		for range fanOut {
			b.callers.Go(func() {
				b.clients[0].Check(paused, Question{Subject: anna, Permission: newsletter})
			})
		}

		for range 3 {
			time.Sleep(100 * time.Millisecond)
			b.offer(anna, fanOut, time.Millisecond, timeout)
		}
		b.wantNoFailure()
	})
}

// TestSingleTimeoutsHarmNoOtherCheck has many checks in flight to an idle but distant sidecar. One
// other check is slow, and one has a nearly spent deadline.
func TestSingleTimeoutsHarmNoOtherCheck(t *testing.T) {
	const straggler, timeout = "straggler", 50 * time.Millisecond
	server := &queueingServer{delay: map[string]time.Duration{
		anna: 30 * time.Millisecond, straggler: 2 * timeout,
	}}
	withBacklog(t, server, func(b *backlogTest) {
		b.offer(anna, 20, timeout, timeout)

		others := b.another()
		others.offer(straggler, 1, time.Millisecond, timeout)
		others.offer(anna, 1, time.Millisecond, time.Millisecond)

		b.offer(anna, 20, 3*timeout, timeout)
		b.wantNoFailure()
	})
}

// TestShortDeadlineAtAPausingReplica has a replica under a CPU quota. Its pauses fail one caller's
// checks, but are short enough for those of the others.
func TestShortDeadlineAtAPausingReplica(t *testing.T) {
	const ms = time.Millisecond
	for _, short := range []time.Duration{10 * ms, 35 * ms} {
		server := &queueingServer{cost: 50 * time.Microsecond}
		withBacklog(t, server, func(b *backlogTest) {
			hasty := b.another()
			for range 3 {
				server.pause(40 * ms)
				hasty.callers.Go(func() { hasty.offer(anna, 1, 100*ms, short) })
				b.offer(anna, 3, 100*ms, 50*ms)
			}

			b.wantNoFailure()
			if hasty.failed.Load() == 0 {
				b.Errorf("the pauses failed no check with a deadline of %s", short)
			}
		})
	}
}

// TestRareHitsPassSlowMisses has thousands of checks per second that time out, because their ids
// are new. The hits are too rare to show that the sidecar is idle.
func TestRareHitsPassSlowMisses(t *testing.T) {
	const ms = time.Millisecond
	for signals, perMilli := range map[*Signals]int{bidRequest: 2, nil: 5} {
		server := &queueingServer{delay: map[string]time.Duration{newVisitor: 70 * ms}}
		withBacklog(t, server, func(b *backlogTest) {
			b.setSidecar(true)
			b.signals = signals
			misses := b.another()
			for range 5 {
				misses.offer(newVisitor, perMilli, 120*ms, 50*ms)
				b.offer(anna, 1, ms, 50*ms)
			}
			b.wantNoFailure()
		})
	}
}

// TestOneHitShowsThatSidecarIsIdle has so many slow misses that the client rejects some. After a
// prompt answer, it must not take the wait for the next one for a queue.
func TestOneHitShowsThatSidecarIsIdle(t *testing.T) {
	const ms = time.Millisecond
	server := &queueingServer{delay: map[string]time.Duration{newVisitor: 70 * ms}}
	withBacklog(t, server, func(b *backlogTest) {
		b.setSidecar(true)
		b.signals = bidRequest
		b.offer(anna, 1, ms, 50*ms)
		misses := b.another()
		misses.offer(newVisitor, 8, 150*ms, 50*ms)
		if misses.rejected.Load() == 0 {
			b.Fatal("the client rejected no miss")
		}

		b.offer(anna, 1, ms, time.Second)
		for range 8 {
			misses.offer(newVisitor, 8, 40*ms, 50*ms)
			b.offer(anna, 1, ms, 50*ms)
		}
		b.wantNoFailure()
	})
}

// TestHitsPassCanceledMisses cancels more misses than the window holds. A few are still awaited, so
// no stream can end.
func TestHitsPassCanceledMisses(t *testing.T) {
	const ms = time.Millisecond
	server := &queueingServer{delay: map[string]time.Duration{newVisitor: 1500 * ms}}
	withBacklog(t, server, func(b *backlogTest) {
		b.setSidecar(true)
		misses := b.another()
		for range 15 {
			misses.offer(newVisitor, 1, ms, defaultTimeout)
			misses.offerAndCancel(newVisitor, 20, 20*ms, 20*ms)
			b.offer(anna, 1, ms, 50*ms)
		}
		b.wantNoFailure()
		misses.wantNoFailure()
	})
}

// TestDistantSidecarIsNotOverloaded has an idle sidecar whose cache misses take most of their
// timeout. A pause then makes some of them time out, which must not cost a whole second.
func TestDistantSidecarIsNotOverloaded(t *testing.T) {
	const ms = time.Millisecond
	for latency, timeout := range map[time.Duration]time.Duration{
		150 * ms: 200 * ms, 30 * ms: 50 * ms,
	} {
		server := &queueingServer{delay: map[string]time.Duration{anna: latency}}
		withBacklog(t, server, func(b *backlogTest) {
			b.signals = bidRequest
			b.offer(anna, 2, 2*timeout, timeout)
			b.wantNoFailure()

			server.pause(timeout / 2)
			b.offer(anna, 2, 4*timeout, timeout)
			b.callers.Wait()
			if b.failed.Swap(0) == 0 {
				b.Fatal("the pause failed no check")
			}
			b.offer(anna, 2, 2*timeout, timeout)
			b.wantNoFailure()
		})
	}
}

// TestShortDeadlinesHarmNoOtherCheck has a distant sidecar, and a caller whose checks all time out.
func TestShortDeadlinesHarmNoOtherCheck(t *testing.T) {
	const latency, timeout = 30 * time.Millisecond, 50 * time.Millisecond
	server := &queueingServer{delay: map[string]time.Duration{anna: latency}}
	withBacklog(t, server, func(b *backlogTest) {
		b.offer(anna, 2, timeout, timeout)

		hasty := b.another()
		hasty.callers.Go(func() { hasty.offer(anna, 1, 4*timeout, latency*2/3) })
		b.offer(anna, 2, 4*timeout, timeout)
		b.wantNoFailure()
	})
}

// TestSlowMissesRejectNoHit has a hit after every twenty misses, which all time out.
func TestSlowMissesRejectNoHit(t *testing.T) {
	const timeout = 50 * time.Millisecond
	for name, tt := range map[string]struct {
		missTakes time.Duration
		isSidecar bool
	}{
		"hung misses":              {time.Hour, false},
		"late misses at a sidecar": {60 * time.Millisecond, true},
	} {
		server := &queueingServer{delay: map[string]time.Duration{newVisitor: tt.missTakes}}
		withBacklog(t, server, func(b *backlogTest) {
			b.setSidecar(tt.isSidecar)
			misses := b.another()

			for range 10 {
				b.offer(anna, 1, time.Millisecond, timeout)
				for range 20 {
					time.Sleep(5 * time.Millisecond)
					misses.offer(newVisitor, 1, time.Millisecond, timeout)
				}
			}
			b.offer(anna, 100, time.Millisecond, timeout)

			b.callers.Wait()
			if got := b.failed.Load(); got > 0 || misses.failed.Load() == 0 {
				b.Errorf("%s: %d hits failed, want only misses to fail", name, got)
			}
		})
	}
}

// TestFanOutsAfterOverload leaves the server idle between fan-outs, which is no lag.
func TestFanOutsAfterOverload(t *testing.T) {
	const timeout = 50 * time.Millisecond
	withBacklog(t, &queueingServer{cost: 100 * time.Microsecond}, func(b *backlogTest) {
		b.offer(anna, 30, timeout, timeout)
		b.callers.Wait()
		if b.failed.Swap(0) == 0 {
			b.Fatal("the overload failed no check")
		}

		for range 4 {
			time.Sleep(2 * timeout)
			b.offer(anna, 100, 2*time.Millisecond, timeout)
		}
		b.wantNoFailure()
	})
}

// TestHitsPassSlowMisses has misses that are answered late, and misses whose callers give up.
func TestHitsPassSlowMisses(t *testing.T) {
	const missTakes = 1500 * time.Millisecond
	for _, timeout := range []time.Duration{50 * time.Millisecond, defaultTimeout} {
		server := &queueingServer{delay: map[string]time.Duration{newVisitor: missTakes}}
		withBacklog(t, server, func(b *backlogTest) {
			for range 30 {
				b.offer(newVisitor, 10, 10*time.Millisecond, timeout)
				if took := b.check(Question{Subject: anna}, timeout); took > time.Millisecond {
					b.Fatalf("a hit with a timeout of %s took %s, want at most 1ms", timeout, took)
				}
			}
		})
	}
}
