package serverstate

import (
	"sync/atomic"
	"time"
)

// sheddingTime is how long after a timeout a client may reject checks.
const sheddingTime = time.Second

// Progress tracks how far a server has worked through the checks of one client, and so tells the
// client when to shed load. Otherwise an overloaded server's queue would grow until the server
// answers only checks whose callers have given up.
//
// Progress is safe for concurrent use. Concurrent calls may overwrite each other's results, which
// the next answer corrects.
type Progress struct {
	// These times are in Unix nanoseconds.
	lastSent atomic.Int64 // the send time of the newest check
	reached  atomic.Int64 // the server has reached the checks that were sent at this time
	timedOut atomic.Int64 // when a check last timed out in the server's queue
	began    atomic.Int64 // when the shedding began

	waited  atomic.Int64 // the wait of the check that last timed out
	latency atomic.Int64 // of the answer that last advanced reached
	// fastest is the lowest latency of the checks that were sent since began, or 0. Shedding first
	// drains the queue, so this latency is mostly distance. A sidecar's round trip to its replica
	// shows nowhere else.
	fastest atomic.Int64
}

// Sent records a check.
func (p *Progress) Sent(now time.Time) {
	at := now.UnixNano()

	// The time in which the server had nothing to answer is no lag.
	if wasIdle := p.lastSent.Swap(at) <= p.reached.Load(); wasIdle {
		p.reached.Store(at - 1)
	}
}

// Answered records the answer to a check, even a late one.
func (p *Progress) Answered(sentAt, now time.Time) {
	at, latency := sentAt.UnixNano(), max(int64(now.Sub(sentAt)), 1)
	if at > p.reached.Load() {
		p.reached.Store(at)
		p.latency.Store(latency)
	}

	fastest := p.fastest.Load()
	if at > p.began.Load() && (fastest == 0 || latency < fastest) {
		p.fastest.Store(latency)
	}
}

// TimedOut records a check that had its caller's whole timeout, and wasn't answered.
func (p *Progress) TimedOut(sentAt, now time.Time) {
	at, waited := sentAt.UnixNano(), int64(now.Sub(sentAt))
	switch {
	case at < p.reached.Load():
		return // later checks have passed this one, as hits pass a slow cache miss
	case at >= p.lastSent.Load():
		return // no check waits behind it
	case p.latency.Load() < waited/2:
		return // a growing queue delays answers first, so this check or its server hangs
	case waited < p.fastest.Load():
		return // its timeout was too short even for an idle server
	case p.IsShedding(now) && isClearlyLonger(p.waited.Load(), waited):
		return // it must not prolong the shedding of checks with a longer timeout
	}

	if !p.IsShedding(now) {
		p.began.Store(now.UnixNano())
		p.fastest.Store(0)
	}
	p.waited.Store(waited)
	p.timedOut.Store(now.UnixNano())
}

// isClearlyLonger compares two timeouts. Those of one caller differ by less than a quarter.
func isClearlyLonger(timeout, other int64) bool { return timeout > other+other/4 }

// IsShedding reports whether a check has recently timed out in the server's queue.
func (p *Progress) IsShedding(now time.Time) bool {
	sinceTimeout := time.Duration(now.UnixNano() - p.timedOut.Load())
	return sinceTimeout.Abs() < sheddingTime // the clock may have been set back
}

// WasPrompt reports whether the newest answered check was far from timing out.
func (p *Progress) WasPrompt() bool { return p.latency.Load() < p.waited.Load()/8 }

// IsBehind reports whether the server's queue would take more than half of a check's spare time,
// which is the time that is left after the round trip. A check with clearly more time than those
// that timed out is never behind.
func (p *Progress) IsBehind(now time.Time, left, rtt time.Duration) bool {
	reached := p.reached.Load()
	isIdle := p.lastSent.Load() <= reached
	if isIdle || isClearlyLonger(int64(left), p.waited.Load()) {
		return false
	}

	distance := max(rtt, time.Duration(p.fastest.Load()))
	queueing := time.Duration(now.UnixNano()-reached) - distance
	return queueing > (left-distance)/2
}
