package people

import (
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// An event that comes with only a day is stored with a time all the same: a blocking event at the
// day's last millisecond, and any other event at its first. A document must not present that time
// as a fact.

// westmost is the zone in which a day ends last. An import uses it if a list's zone is unknown.
var westmost = time.FixedZone("UTC-12", -12*60*60)

// startsDay reports whether t is midnight in its zone.
func startsDay(t time.Time) bool {
	return t.Equal(time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, t.Location()))
}

// endsDay reports whether t is the last millisecond of a day in its zone.
func endsDay(t time.Time) bool { return startsDay(t.Add(time.Millisecond)) }

// isLastMillisecond reports whether t is the last millisecond of a minute or an hour.
func isLastMillisecond(t time.Time, of time.Duration) bool {
	next := t.Add(time.Millisecond)
	return next.Equal(next.Truncate(of))
}

// mayPrecede reports whether a blocking event that is stored at the end of a day may have happened
// before an earlier time. The day is that of the renderer's zone, or of a zone that commands use by
// default.
func (w *Renderer) mayPrecede(stored consent.Time, earlier time.Time) bool {
	return slices.ContainsFunc([]*time.Location{w.zone, time.UTC, westmost},
		func(zone *time.Location) bool {
			end := stored.Std().In(zone)
			return endsDay(end) && w.day(end) == w.day(earlier.In(zone))
		})
}

// eventTime formats the time of an event, and claims no more precision than the event has.
func (w *Renderer) eventTime(t *timestamppb.Timestamp) string {
	switch at := t.AsTime().In(w.zone); {
	case t == nil:
		return ""
	case startsDay(at) || endsDay(at):
		return w.day(at)
	case isLastMillisecond(at, time.Hour): // the end of a day in another zone
		return w.time(t) + w.say(words{" or earlier", " oder früher"})
	}
	return w.time(t)
}

// before formats the interval between an event and a later time, such as "3 days before". Days are
// calendar days.
func (w *Renderer) before(first, then time.Time) string {
	day := func(t time.Time) time.Time {
		year, month, day := t.In(w.zone).Date()
		return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
	}
	days := int(day(then).Sub(day(first)).Hours() / 24)
	hasTime := !startsDay(first.In(w.zone)) && !endsDay(first.In(w.zone))

	n, one, many := days, words{"day", "Tag"}, words{"days", "Tage"}
	switch {
	case days == 0 && !hasTime:
		return w.say(words{"on the same day", "am selben Tag"})
	case hasTime && then.Sub(first) < time.Minute:
		return w.say(words{"just before", "kurz vorher"})
	case hasTime && then.Sub(first) < time.Hour:
		n, one, many = int(then.Sub(first).Minutes()), words{"minute", "Minute"},
			words{"minutes", "Minuten"}
	case days == 0:
		n, one, many = int(then.Sub(first).Hours()), words{"hour", "Stunde"},
			words{"hours", "Stunden"}
	case days >= 730:
		n, many = days/365, words{"years", "Jahre"}
	case days >= 60:
		n, many = days/30, words{"months", "Monate"}
	}
	if n == 1 {
		many = one
	}
	return fmt.Sprint(n, " ", w.say(many), w.say(words{" before", " vorher"}))
}
