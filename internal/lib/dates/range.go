package dates

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// Range is the range of instants that a written time can mean. It covers more than one instant if
// the text gives only a minute or a day, or falls in the repeated hour at the end of daylight
// saving time.
type Range struct {
	// Earliest is the instant to use for a consent.
	Earliest time.Time

	// Latest is the last instant that the text's precision allows.
	Latest time.Time

	// OptOut is the instant to use for an opt-out. Exports write a date as midnight, so it is the
	// end of the day for that time too. A consent on the same day then doesn't override it.
	OptOut time.Time

	// Start is the instant to use for the start of a period.
	Start time.Time

	HasZone bool // the text includes a time zone
	IsDate  bool // the text has no time of day
}

// ParseRange reads a typed time: 2019-05-25T10:11:12+02:00, 2019-05-25 10:11:12, 25.05.2019 10:11
// or 25.05.2019. The zone applies to times that don't name one; nil means UTC. 1/2/2019 is
// rejected, because the order of day and month is ambiguous.
func ParseRange(text string, zone *time.Location) (Range, error) {
	text = textfile.Clean(text)
	read, err := Parse(text)
	if hasOnlyDigits(text) {
		err = ErrNoTime
	}
	if errors.Is(err, ErrUnknownOrder) {
		err = fmt.Errorf("%w: write the date as YYYY-MM-DD", err)
	}
	if err != nil {
		return Range{}, fmt.Errorf("%q%w", text, err)
	}
	return read.Range(cmp.Or(zone, time.UTC)), nil
}

// ParseDay parses a date such as 1984-05-25 or 25.05.1984, and returns it in the first form. It
// accepts dates before 1970, for dates of birth. Any error is of type [Error].
func ParseDay(text string) (string, error) {
	for _, layout := range []string{"2006-1-2", "2.1.2006"} {
		if day, err := time.Parse(layout, text); err == nil {
			return day.Format(time.DateOnly), nil
		}
	}
	return "", Error(" isn't a valid date: use YYYY-MM-DD or DD.MM.YYYY")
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

	const day = 24 * time.Hour
	switch {
	case t.Clock.Equal(t.Clock.Truncate(day)):
		_, last = instants(t.Clock.AddDate(0, 0, 1), zone)
		at.OptOut = last.Add(-time.Millisecond)
	case zone != nil && first.Equal(first.Truncate(day)): // midnight UTC, as in the API
		at.OptOut = first.Add(day - time.Millisecond)
	default:
		at.OptOut = OffMidnight(at.Latest) // noon in the last zone is no date
	}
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

// OffMidnight adds a millisecond to midnight UTC, which the API would read as a date. Use it for a
// time that is known to be exact, such as that of a scheduled export.
func OffMidnight(at time.Time) time.Time {
	if at.Truncate(time.Millisecond).Equal(at.Truncate(24 * time.Hour)) {
		return at.Add(time.Millisecond)
	}
	return at
}
