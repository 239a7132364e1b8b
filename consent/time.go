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

// Std returns t as a time of the standard library in UTC, and the zero time for zero.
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

// Interval is the range of times that it may be now, by all clocks that may be right. A decision
// uses the end that denies: a period has ended if Latest is past its end, and has begun if Earliest
// is past its beginning. Latest is never before Earliest.
type Interval struct{ Earliest, Latest Time }

// Instant returns the interval of a clock that is certainly right.
func Instant(now Time) Interval { return Interval{now, now} }

// Clamp returns a reading of the local clock if it lies within the interval, or else the nearer
// end.
func (i Interval) Clamp(now Time) Time { return min(max(now, i.Earliest), i.Latest) }

// AtLatest returns the latest possible time at a reading of the local clock, with the precision of
// the reading. The lifetimes of cached answers are measured by it.
func (i Interval) AtLatest(now time.Time) time.Time {
	return now.Add(time.Duration(i.Latest-TimeOf(now)) * time.Millisecond)
}

// maxStampLead is the maximum lead of a stamp over the local clock at which it is still a possible
// time. With a larger lead, the clock that made the stamp was certainly wrong.
const maxStampLead = 24 * time.Hour

// Clocks compares the local clock with other clocks at one moment. It is immutable.
type Clocks struct {
	At time.Time // the local clock at that moment, with its monotonic reading
	// Earliest and Latest are the leads over the local clock of the earliest and the latest clock
	// that may be right.
	Earliest, Latest time.Duration
	// Agreed means that most replicas' clocks agree. The newest stamp then gives no further
	// information.
	Agreed bool
}

// Interval returns the possible times at a reading of the local clock. It uses the monotonic clock
// too, so that setting the clock after the comparison moves only one end of the interval.
func (c *Clocks) Interval(now time.Time) Interval {
	monotonic := c.At.Add(now.Sub(c.At)).UnixMilli()
	wall := now.UnixMilli()
	return Interval{
		Earliest: Time(min(monotonic, wall) + c.Earliest.Milliseconds()),
		Latest:   Time(max(monotonic, wall) + c.Latest.Milliseconds()),
	}
}

// Interval returns the possible times at a reading of the local clock.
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

	// Without a majority of clocks, a later stamp is a possible time. Either the clock that made
	// the stamp was ahead, or the local clock is behind.
	lead := v.Stamp - interval.Latest
	if lead > 0 && lead <= Time(maxStampLead/time.Millisecond) {
		interval.Latest = v.Stamp
	}
	return interval
}
