package serverstate

import (
	"sync/atomic"
	"time"
)

const (
	// checkTime is what a check may take if the machine is saturated.
	checkTime = 200 * time.Microsecond
	// starvation is how late after its deadline a caller must resume to prove that saturation.
	starvation = 10 * time.Millisecond
)

// Crowd counts a client's waiting checks. It covers the overload that Progress can't see: if the
// client's own CPU is saturated, no check is answered in time, and all latencies are meaningless.
//
// Crowd is safe for concurrent use.
type Crowd struct {
	checks   atomic.Int64
	timedOut atomic.Int64 // when a caller last starved in too large a crowd, in Unix nanoseconds
}

// Enter adds a check.
func (c *Crowd) Enter() { c.checks.Add(1) }

// Leave removes a check.
func (c *Crowd) Leave() { c.checks.Add(-1) }

// TimedOut records a check that had its caller's whole timeout, and wasn't answered. Its caller
// resumed after waiting that long. A slow server alone doesn't delay the caller beyond its timeout.
func (c *Crowd) TimedOut(now time.Time, timeout, waited time.Duration) {
	if waited-timeout > starvation && c.Exceeds(waited) {
		c.timedOut.Store(now.UnixNano())
	}
}

// IsShedding reports whether a caller has recently starved in too large a crowd.
func (c *Crowd) IsShedding(now time.Time) bool { return isRecent(c.timedOut.Load(), now) }

// Exceeds reports whether the waiting checks may take longer than a timeout.
func (c *Crowd) Exceeds(timeout time.Duration) bool {
	return time.Duration(c.checks.Load())*checkTime > timeout
}
