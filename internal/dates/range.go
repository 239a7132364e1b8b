package dates

import (
	"cmp"
	"time"
)

// Range is the range of instants that a written time may mean: see lists.TimeRange.
type Range struct {
	Earliest, Latest, Start time.Time
	HasZone, IsDate         bool
}

// Range returns the instants that a time may mean. The zone applies if the time names none.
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

// instants returns the earliest and the latest instant at which a clock in a zone may have shown a
// time. They differ for the hour that is repeated when clocks are set back, and for the hour that
// is skipped when clocks are set forward: a time in the skipped hour comes from a clock that was
// wrong before or after the change. If the zone is unknown, they are those of the farthest zones.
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
