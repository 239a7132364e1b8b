package lists

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/lib/dates"
)

// interval is the range of instants that a written time can mean, given its precision and possible
// time zones.
type interval struct {
	start   time.Time
	length  time.Duration
	undated bool // a fallback, because the event's real time is unknown
	// neverNew exempts the event from Options.NewConsents, which would date it at Options.At. It is
	// set if the row's own data contradicts that date.
	neverNew bool
}

// first returns the earliest possible instant. Consents with an imprecise time are dated at it.
func (i interval) first() *timestamppb.Timestamp {
	return timestamppb.New(i.start)
}

// last returns the latest possible instant. Opt-outs use it, so that a consent on the same day
// can't override them.
func (i interval) last() *timestamppb.Timestamp {
	return timestamppb.New(i.start.Add(i.length - time.Millisecond))
}

func (i interval) isZero() bool { return i.start.IsZero() }

// quoteValue quotes a cell for a message, unless it may be personal data. A cell in the wrong
// column can contain anything.
func quoteValue(value string) string {
	const longest = 40
	if strings.Contains(value, "@") || utf8.RuneCountInString(value) > longest ||
		!utf8.ValidString(value) {
		return "(redacted)"
	}
	return fmt.Sprintf("%q", value)
}

// ParseDate parses a date such as 1984-05-25 or 25.05.1984, and returns it in the first form. It
// accepts dates before 1970, for dates of birth.
func ParseDate(value string) (string, error) {
	for _, layout := range []string{"2006-1-2", "2.1.2006"} {
		if day, err := time.Parse(layout, value); err == nil {
			return day.Format(time.DateOnly), nil
		}
	}
	return "", rowError(reasonUnusableValue, "invalid date %s: use YYYY-MM-DD or DD.MM.YYYY",
		quoteValue(value))
}

// TimeRange is the range of instants that a written time can mean. It covers more than one instant
// if the text gives only a minute or a day, or falls in the repeated hour at the end of daylight
// saving time.
type TimeRange struct {
	// Earliest is the instant to use for a consent.
	Earliest time.Time
	// Latest is the instant to use for an opt-out, so that a consent on the same day doesn't
	// override it.
	Latest time.Time
	// Start is the instant to use for the start of a period.
	Start   time.Time
	HasZone bool // the text includes a time zone
	IsDate  bool // the text has no time of day
}

// ParseTime reads a time in the usual formats: 2019-05-25T10:11:12+02:00, 2019-05-25 10:11:12,
// 25.05.2019 10:11, 25.05.2019. The zone applies to times that don't name one; nil means UTC.
// 1/2/2019 is rejected, because the order of day and month is ambiguous. The error is a *RowError.
func ParseTime(text string, zone *time.Location) (TimeRange, error) {
	text = cleanText(text)
	read, err := dates.Parse(text)
	if isNumber(text) {
		err = dates.ErrNoTime
	}
	if errors.Is(err, dates.ErrUnknownOrder) {
		err = fmt.Errorf("%w: write the date as YYYY-MM-DD", err)
	}
	if err != nil {
		return TimeRange{}, timeError(text, err)
	}
	return TimeRange(read.Range(cmp.Or(zone, time.UTC))), nil
}

// timeColumn parses the timestamps in a column.
type timeColumn struct {
	*dates.Column
	zone dates.ColumnZone
}

// errNoTimes is returned when a time is read from a non-timestamp column (a nil timeColumn).
var errNoTimes = rowError(reasonUnreadableTime, "not a timestamp column")

// read returns the time in a cell, which is a whole day if there is no time of day. An empty cell
// returns the zero interval. A placeholder such as 0000-00-00 is an error with the reason NO_TIME;
// all other errors have UNREADABLE_TIME.
func (c *timeColumn) read(cell string) (interval, error) {
	if c == nil {
		return interval{}, errNoTimes
	}
	text := cleanText(cell)
	if text == "" {
		return interval{}, nil
	}
	read, err := c.Read(text)
	if err != nil {
		return interval{}, timeError(text, err)
	}
	earliest, latest := c.zone.Bounds(read)
	if !isRecordable(earliest) {
		return interval{}, rowError(reasonUnreadableTime, "%s is outside the years 1970 to 2248",
			quoteValue(text))
	}
	length := latest.Sub(earliest) + time.Millisecond // both ends are inclusive
	return interval{start: earliest.UTC(), length: length}, nil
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
	return optionError(missing, reason, "%s%w", quoteValue(text), err)
}
