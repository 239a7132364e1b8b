package dates

import (
	"cmp"
	"time"
)

// Range is the interval that an imprecise timestamp may refer to. See lists.TimeRange.
type Range struct {
	Earliest, Latest, Start time.Time
	HasZone, IsDate         bool
}

// Range returns the interval that t may refer to. zone is used if t has no time zone.
func (t Time) Range(zone *time.Location) Range {
	zone = cmp.Or(t.Zone, zone)
	first, last := instants(t.Clock, zone)
	at := Range{Earliest: first, Start: last, HasZone: t.Zone != nil}
	if at.IsDate = t.Precision == 0; at.IsDate {
		_, last = instants(t.Clock.AddDate(0, 0, 1), zone)
	}
	at.Latest = last.Add(t.Precision - time.Millisecond)
	return at
}

// instants returns the earliest and latest instants that match a wall-clock time in zone. They
// differ during daylight saving transitions: a repeated hour is ambiguous, and a time in a skipped
// hour may use either offset. If the zone is unknown, the most extreme UTC offsets are used.
func instants(clock time.Time, zone *time.Location) (earliest, latest time.Time) {
	switch zone {
	case nil:
		return clock.Add(-14 * time.Hour), clock.Add(12 * time.Hour)
	case time.UTC:
		return clock, clock
	}

	byOffsetOf := func(day time.Time) (at time.Time, exists bool) {
		_, offset := day.In(zone).Zone()
		at = clock.Add(-time.Duration(offset) * time.Second).In(zone)
		_, actual := at.Zone()
		return at, actual == offset
	}
	before, existsBefore := byOffsetOf(clock.AddDate(0, 0, -1))
	after, existsAfter := byOffsetOf(clock.AddDate(0, 0, 1))
	switch {
	case existsBefore && !existsAfter:
		return before, before
	case existsAfter && !existsBefore:
		return after, after
	case after.Before(before):
		return after, before
	}
	return before, after
}
