package consent

import "time"

// Time is an instant in milliseconds since 1970-01-01 UTC. Zero means none.
type Time int64

// The range of event times. Other times don't fit into a record.
const (
	MinTime Time = 1
	MaxTime Time = 1<<43 - 1 // in the year 2248
)

// TimeOf returns t rounded down to milliseconds, and zero for the zero time.
func TimeOf(t time.Time) Time {
	if t.IsZero() {
		return 0
	}
	return Time(t.UnixMilli())
}

// Std converts t to a time.Time in UTC. Zero maps to the zero time.Time.
func (t Time) Std() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t)).UTC()
}

// Abs returns the absolute value of a difference between times.
func (t Time) Abs() Time { return max(t, -t) }

// String returns t in RFC 3339, and "none" for zero.
func (t Time) String() string {
	if t == 0 {
		return "none"
	}
	return t.Std().Format("2006-01-02T15:04:05.999Z07:00")
}

// Interval bounds the current time, given the uncertainty between clocks. Decisions use the bound
// that fails closed: end times are compared with Latest, and start times with Earliest. Latest is
// never before Earliest.
type Interval struct{ Earliest, Latest Time }

// Instant returns an Interval without uncertainty.
func Instant(now Time) Interval { return Interval{now, now} }

// Clamp limits a local clock reading to the interval.
func (i Interval) Clamp(now Time) Time { return min(max(now, i.Earliest), i.Latest) }

// AtLatest converts a local clock reading to the time on the fastest clock: i.Latest plus the
// reading's sub-millisecond part. Cache lifetimes are measured from the result.
func (i Interval) AtLatest(now time.Time) time.Time {
	return now.Add(time.Duration(i.Latest-TimeOf(now)) * time.Millisecond)
}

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

// Interval returns bounds on the current time for a local clock reading. It also uses the monotonic
// clock, so a wall clock step after the measurement moves only one bound.
func (c *Clocks) Interval(now time.Time) Interval {
	monotonic := c.At.Add(now.Sub(c.At)).UnixMilli()
	wall := now.UnixMilli()
	return Interval{
		Earliest: Time(min(monotonic, wall) + c.Earliest.Milliseconds()),
		Latest:   Time(max(monotonic, wall) + c.Latest.Milliseconds()),
	}
}

// Interval returns bounds on the current time for a local clock reading.
func (v View) Interval(now time.Time) Interval {
	interval := Instant(TimeOf(now))
	if v.Clocks != nil {
		interval = v.Clocks.Interval(now)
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
	if lead > 0 && lead <= Time(maxStampLead/time.Millisecond) {
		interval.Latest = v.Stamp
	}
	return interval
}
