package retention

import "github.com/consentd/consentd/consent"

const (
	// maxStep is the largest gap between two readings that isn't treated as a jump. The leader
	// advances the clock at least daily.
	maxStep = 2 * day
	// probation is how long the cluster's clock must run steadily before a jump is accepted.
	probation = 30 * day
)

// Clock is the time source for record expiry. Deletions are irreversible, and a single replica
// can't verify its clock. Clock therefore ignores a forward jump of the cluster time until the new
// time has been stable for 30 days.
//
// Trade-off: a long downtime or restoring an old backup looks like a jump, which delays deletions
// during those 30 days.
type Clock struct {
	Trusted     consent.Time // a lower bound on the true time
	LastReading consent.Time // cluster time at the last call to Advance
	SteadySince consent.Time // cluster time just after the most recent jump
}

// StartClock returns a clock that trusts the cluster's current time.
func StartClock(now consent.Time) Clock {
	return Clock{Trusted: now, LastReading: now, SteadySince: now}
}

// Advance returns a copy of c, updated with the current cluster time.
func (c Clock) Advance(now consent.Time) Clock {
	step := now - c.LastReading
	c.LastReading = now

	switch {
	case step.Abs() > maxStep:
		c.SteadySince = now
	case now-c.SteadySince >= probation:
		c.Trusted = now
	default:
		c.Trusted += step
	}

	// If the cluster time moved backward, assume that the earlier readings were ahead.
	c.Trusted = min(c.Trusted, now)
	return c
}

// Lag returns how far the trusted time is behind the cluster's clock.
func (c Clock) Lag() consent.Time { return c.LastReading - c.Trusted }
