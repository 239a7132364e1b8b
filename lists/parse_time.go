package lists

import (
	"errors"
	"time"

	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/rowerr"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// interval is the range of instants that a written time can mean, given its precision and possible
// time zones.
type interval struct {
	start     time.Time
	length    time.Duration
	restOfDay time.Duration // extends an opt-out at midnight: see dates.Range.OptOut
	undated   bool          // a fallback, because the event's real time is unknown
	// neverNew exempts the event from Options.NewConsents, which would date it at Options.At. It is
	// set if the row's own data contradicts that date.
	neverNew bool
}

// first returns the earliest possible instant. Consents with an imprecise time are dated at it.
func (i interval) first() *timestamppb.Timestamp {
	return timestamppb.New(i.start)
}

// last returns the latest possible instant.
func (i interval) last() *timestamppb.Timestamp {
	return timestamppb.New(i.start.Add(i.length - time.Millisecond))
}

// ofOptOut returns the instant for an opt-out, which a consent on the same day can't override.
func (i interval) ofOptOut() *timestamppb.Timestamp {
	return timestamppb.New(i.last().AsTime().Add(i.restOfDay))
}

func (i interval) isZero() bool { return i.start.IsZero() }

// timeColumn parses the timestamps in a column.
type timeColumn struct {
	*dates.Column
	zone dates.ColumnZone
}

// errNoTimes is returned when a time is read from a non-timestamp column (a nil timeColumn).
var errNoTimes = rowerr.New(reasonUnreadableTime, "not a timestamp column")

// read returns the time in a cell, which is a whole day if there is no time of day. An empty cell
// returns the zero interval. A placeholder such as 0000-00-00 is an error with the reason NO_TIME;
// all other errors have UNREADABLE_TIME.
func (c *timeColumn) read(cell string) (interval, error) {
	if c == nil {
		return interval{}, errNoTimes
	}
	text := textfile.Clean(cell)
	if text == "" {
		return interval{}, nil
	}
	read, err := c.Read(text)
	if err != nil {
		return interval{}, timeError(text, err)
	}
	at := c.zone.Range(read)
	if !isRecordable(at.Earliest) {
		return interval{}, rowerr.New(reasonUnreadableTime, "%s is outside the years 1970 to 2248",
			rowerr.Quote(text))
	}
	return interval{
		start:     at.Earliest.UTC(),
		length:    at.Latest.Sub(at.Earliest) + time.Millisecond, // both ends are inclusive
		restOfDay: at.OptOut.Sub(at.Latest),
	}, nil
}

// timeError annotates an error from package dates with the quoted input.
func timeError(text string, err error) error {
	var missing Option
	reason := reasonUnreadableTime
	switch {
	case errors.Is(err, dates.ErrNoDate):
		reason = reasonNoTime
	case errors.Is(err, dates.ErrUnknownOrder):
		missing = OptionDateOrder
	}
	return rowerr.Needs(missing, reason, "%s%w", rowerr.Quote(text), err)
}

// parseDay returns a date of birth as YYYY-MM-DD.
func parseDay(cell string) (string, error) {
	day, err := dates.ParseDay(cell)
	if err != nil {
		return "", rowerr.New(reasonUnusableValue, "%s%w", rowerr.Quote(cell), err)
	}
	return day, nil
}
