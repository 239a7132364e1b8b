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
// Trade-off: a long downtime or the restore of an old backup looks like a jump, so records stay
// longer for that month.
type Clock struct {
	Trusted     consent.Time // a lower bound on the true time
	LastReading consent.Time // the cluster's clock at the last call of Advance
	SteadySince consent.Time // the cluster's clock after its last jump
}

// StartClock returns a clock that trusts the cluster's current time.
func StartClock(now consent.Time) Clock {
	return Clock{Trusted: now, LastReading: now, SteadySince: now}
}

// Advance returns c updated with the cluster time now.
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
