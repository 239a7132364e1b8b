package backend

import (
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
)

// maxStampLead is how far a log timestamp may be ahead of the local clock and still be plausible.
// Beyond that, the clock that produced it is assumed to be wrong.
const maxStampLead = 24 * time.Hour

// Clocks is a measurement of the offsets between the local clock and other clocks. It is immutable.
type Clocks struct {
	At time.Time // local time of the measurement, with a monotonic reading
	// Earliest and Latest are the offsets from the local clock to the slowest and the fastest clock
	// that may be correct.
	Earliest, Latest time.Duration
	// Agreed is set if a majority of the replicas' clocks agree. If not, View.Interval also treats
	// the newest log entry's timestamp as a possible current time.
	Agreed bool
}

// interval returns bounds on the current time for a local clock reading. It also uses the monotonic
// clock, so a wall clock step after the measurement moves only one bound.
func (c *Clocks) interval(now time.Time) rules.Interval {
	monotonic := c.At.Add(now.Sub(c.At)).UnixMilli()
	wall := now.UnixMilli()
	return rules.Interval{
		Earliest: consent.Time(min(monotonic, wall) + c.Earliest.Milliseconds()),
		Latest:   consent.Time(max(monotonic, wall) + c.Latest.Milliseconds()),
	}
}

// Interval returns bounds on the current time for a local clock reading.
func (v View) Interval(now time.Time) rules.Interval {
	interval := rules.Instant(consent.TimeOf(now))
	if v.Clocks != nil {
		interval = v.Clocks.interval(now)
		if v.Clocks.Agreed {
			return interval
		}
	}
	if v.Head == nil {
		return interval
	}

	// No majority of clocks confirms the local time. If the newest log entry is dated in the
	// future, either its writer's clock was fast or ours is slow, so widen the interval to include
	// it.
	lead := v.Stamp - interval.Latest
	if lead > 0 && lead <= consent.Time(maxStampLead/time.Millisecond) {
		interval.Latest = v.Stamp
	}
	return interval
}
