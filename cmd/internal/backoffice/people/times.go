package people

import (
	"fmt"
	"slices"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// An event that comes with only a day is stored with a time all the same: a blocking event at the
// day's last millisecond, and any other event at its first. A document must not present that time
// as a fact.

// A day starts first in eastmost, and ends last in westmost. An import uses these zones if a list's
// zone is unknown.
var (
	eastmost = time.FixedZone("UTC+14", 14*60*60)
	westmost = time.FixedZone("UTC-12", -12*60*60)
)

// moment is the stored time of an event, with the facts that tell how precise it may be.
type moment struct {
	at         time.Time // zero if there is no event
	isBlocking bool
	isUndated  bool // at is the time of a list, and the event may be much older
	isExact    bool // at was asked about or read from a clock, so it never stands for a day
}

func momentOf(e *consentv1.Event) moment {
	if e.GetOccurredAt() == nil {
		return moment{}
	}
	return moment{
		at:         e.GetOccurredAt().AsTime(),
		isBlocking: EventOf(e).IsDenial(),
		isUndated:  e.GetUndated(),
	}
}

// startsDay reports whether t is midnight in its zone.
func startsDay(t time.Time) bool {
	return t.Equal(time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, t.Location()))
}

// endsDay reports whether t is the last millisecond of a day in its zone.
func endsDay(t time.Time) bool { return startsDay(t.Add(time.Millisecond)) }

// dateIn returns the start of t's calendar day, read as a day in another zone.
func dateIn(t time.Time, zone *time.Location) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, zone)
}

// statedDay returns the start of the day that an event may have come with instead of a time. The
// day is in the renderer's zone, or in a zone that commands and imports use by default. The stored
// time may be real all the same.
func (w *Renderer) statedDay(m moment) (start time.Time, found bool) {
	isBoundary, farthest := startsDay, eastmost
	if m.isBlocking {
		isBoundary, farthest = endsDay, westmost
	}

	for _, zone := range []*time.Location{w.zone, time.UTC, farthest} {
		if at := m.at.In(zone); isBoundary(at) && !m.isExact {
			return dateIn(at, zone), true
		}
	}
	return time.Time{}, false
}

// days returns the earlier and the later of an event's stated day and the day of its stored time,
// both as midnight in the renderer's zone.
func (w *Renderer) days(m moment) (first, last time.Time) {
	stored := dateIn(m.at.In(w.zone), w.zone)
	start, found := w.statedDay(m)
	if !found {
		return stored, stored
	}

	stated := dateIn(start, w.zone)
	if stated.Before(stored) {
		return stated, stored
	}
	return stored, stated
}

// mayPrecede reports whether a blocking event may have happened by the time of another event.
func (w *Renderer) mayPrecede(blocking, other moment) bool {
	earliest := []time.Time{blocking.at}
	if start, found := w.statedDay(blocking); found {
		earliest = append(earliest, start, dateIn(start, w.zone))
	}

	latest := []time.Time{other.at}
	if start, found := w.statedDay(other); found {
		next := start.AddDate(0, 0, 1)
		latest = append(latest, next.Add(-time.Millisecond),
			dateIn(next, w.zone).Add(-time.Millisecond))
	}

	first := slices.MinFunc(earliest, time.Time.Compare)
	return blocking.isUndated || !first.After(slices.MaxFunc(latest, time.Time.Compare))
}

// eventDay formats the day of an event so that it is true of a stated day and of a real time.
func (w *Renderer) eventDay(m moment) string {
	first, last := w.days(m)
	if first.Equal(last) {
		return w.day(first)
	}
	return w.day(first) + w.say(words{" or shortly after", " oder kurz danach"})
}

// onDay formats the day of an event for a sentence, such as "on 3 March 2026".
func (w *Renderer) onDay(m moment) string {
	switch {
	case m.at.IsZero():
		return ""
	case m.isUndated:
		return w.say(words{"on ", ""}) + w.eventTime(m)
	}
	return w.say(words{"on ", "am "}) + w.eventDay(m)
}

// eventTime formats the time of an event, and claims no more precision than the event has.
func (w *Renderer) eventTime(m moment) string {
	_, hasDay := w.statedDay(m)
	first, last := w.days(m)
	next := m.at.Add(time.Millisecond)

	switch {
	case m.at.IsZero():
		return ""
	case m.isUndated:
		return fmt.Sprintf(w.say(words{"%s at the latest", "spätestens am %s"}), w.day(last))
	case hasDay && (m.isBlocking || first.Equal(last)):
		return w.eventDay(m)
	case hasDay:
		return w.Time(m.at) + w.say(words{" or later", " oder später"})
	case next.Equal(next.Truncate(time.Hour)): // the end of a day in yet another zone
		return w.Time(m.at) + w.say(words{" or earlier", " oder früher"})
	}
	return w.Time(m.at)
}

// before formats the interval between an event and a later time, such as "3 days before". Days are
// calendar days. If the interval is uncertain, it formats the event's day instead.
func (w *Renderer) before(earlier, later moment) string {
	firstDay, firstDayAtMost := w.days(earlier)
	laterDay, laterDayAtMost := w.days(later)
	if earlier.isUndated || !firstDay.Equal(firstDayAtMost) || !laterDay.Equal(laterDayAtMost) {
		return w.onDay(earlier)
	}

	first, then := earlier.at, later.at
	days := int(dateIn(laterDay, time.UTC).Sub(dateIn(firstDay, time.UTC)).Hours() / 24)
	_, lacksTime := w.statedDay(earlier)
	_, laterLacksTime := w.statedDay(later)
	hasTime := !lacksTime && !laterLacksTime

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

// moment returns the report's time. It is that of the use, if one is recorded at that time.
func (r *DecisionReport) moment() moment {
	for _, recorded := range effectiveEvents(r.Events) {
		use := recorded.GetEvent()
		isUse := use.GetKind() == consentv1.EventKind_EVENT_KIND_USED
		if isUse && use.GetOccurredAt().AsTime().Equal(r.At) {
			return momentOf(use)
		}
	}
	return moment{at: r.At, isExact: true}
}

// decidingMoment returns the time of the deciding event, which is either a ground or a consent.
func decidingMoment(since time.Time, g ground, given *consentv1.RecordedEvent) moment {
	if g.exists() {
		return momentOf(g.event())
	}
	if m := momentOf(given.GetEvent()); m.at.Equal(since) {
		return m
	}
	return moment{at: since}
}
