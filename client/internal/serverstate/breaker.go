package serverstate

import (
	"sync/atomic"
	"time"
)

// A server or its proxy may answer probes while every check hangs. The circuit breaker opens after
// breakerCount consecutive timeouts that span at least breakerSilence.
//
// Concurrent timeouts count as one, because an application pause times out all checks in flight
// even if the server is healthy.
const (
	breakerCount   = 3
	breakerSilence = 500 * time.Millisecond // server pauses shorter than this are tolerated
	// trialInterval is the interval between trial checks while the breaker is open.
	trialInterval = time.Second
	// breakerExpiry is how long after the last timeout an open breaker becomes half-open. Without
	// it, a Stalled server would stay Stalled, because it receives no trial checks while other
	// servers respond.
	breakerExpiry = 10 * time.Second
	// answerResolution is the granularity of breaker.answeredAt. It lets most answers skip the
	// atomic store.
	answerResolution = 10 * time.Millisecond
)

// breaker is a server's circuit breaker. While it is open, the server is Stalled. The Machine's
// lock guards the non-atomic fields.
type breaker struct {
	timeouts   atomic.Int64 // number of consecutive checks that timed out
	answeredAt atomic.Int64 // time of the last answer, in nanoseconds of Unix time

	firstBegan  time.Time // start of the first check that timed out
	countedAt   time.Time // time of the last timeout that was counted
	lastTimeout time.Time
	lastLimit   time.Duration // time limit of the last check that timed out
	openedAt    time.Time     // zero while the breaker is closed
	nextTrial   time.Time
}

func (b *breaker) isOpen(now time.Time) bool {
	return !b.openedAt.IsZero() && now.Sub(b.lastTimeout) < breakerExpiry
}

func (b *breaker) close() {
	b.timeouts.Store(0)
	b.openedAt = time.Time{}
}

// noteAnswer records a response, and reports whether the breaker needs a reset. It needs no lock.
func (b *breaker) noteAnswer(now time.Time) bool {
	lag := time.Duration(now.UnixNano() - b.answeredAt.Load())
	if lag.Abs() > answerResolution {
		b.answeredAt.Store(now.UnixNano())
	}
	return b.timeouts.Load() > 0
}

// noteTimeout counts a check that timed out, and opens the breaker after too many.
func (b *breaker) noteTimeout(now, began time.Time, limit time.Duration) {
	if b.answeredAt.Load() > began.UnixNano() {
		return // the server answered another check while this one was in flight
	}

	if b.timeouts.Load() == 0 {
		b.firstBegan = began
		b.countedAt = time.Time{}
	}
	if !began.Before(b.countedAt) {
		b.timeouts.Add(1)
		b.countedAt = now
	}
	b.lastTimeout = now
	b.lastLimit = limit

	hangs := b.timeouts.Load() >= breakerCount && now.Sub(b.firstBegan) >= breakerSilence
	switch {
	case b.openedAt.IsZero() && hangs:
		b.openedAt = now
		b.nextTrial = now.Add(trialInterval)
	case began.After(b.openedAt):
		// A trial check failed, so postpone the next trial. Checks that began before the breaker
		// opened don't postpone it.
		b.nextTrial = now.Add(trialInterval)
	}
}

// admitTrial reports whether an open breaker lets a trial check with the given timeout through.
func (b *breaker) admitTrial(now time.Time, limit time.Duration) bool {
	// Admit a check with a much longer timeout than the failed ones, because it may still succeed.
	if limit > 2*b.lastLimit {
		return true
	}

	if now.Before(b.nextTrial) {
		return false
	}
	b.nextTrial = now.Add(trialInterval)
	return true
}
