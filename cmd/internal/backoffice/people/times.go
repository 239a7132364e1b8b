package people

import (
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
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
	isImported bool
	isUndated  bool // at is the time of a list, and the event may be much older
}

func momentOf(recorded *consentv1.RecordedEvent) moment {
	e := recorded.GetEvent()
	if e.GetOccurredAt() == nil {
		return moment{}
	}
	return moment{
		at:         e.GetOccurredAt().AsTime(),
		isBlocking: EventOf(e).IsDenial(),
		isImported: recorded.GetImportNumber() != 0,
		isUndated:  e.GetUndated(),
	}
}

func (e *entry) moment() moment { return momentOf(e.recorded) }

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
// day is in the document's zone, or in a zone that commands and imports use by default. The stored
// time may be real all the same.
func (m moment) statedDay(own *time.Location) (start time.Time, found bool) {
	isBoundary, zones := startsDay, []*time.Location{own, time.UTC}
	switch {
	case m.isBlocking:
		isBoundary, zones = endsDay, append(zones, westmost)
	case m.isImported:
		// Outside an import, that time is real: it is 11:00 in Berlin, when many campaigns are sent.
		zones = append(zones, eastmost)
	}

	for _, zone := range zones {
		if at := m.at.In(zone); isBoundary(at) {
			return dateIn(at, zone), true
		}
	}
	return time.Time{}, false
}

// days returns the earlier and the later of an event's stated day and the day of its stored time,
// both as midnight in the renderer's zone.
func (w *Renderer) days(m moment) (first, last time.Time) {
	stored := dateIn(m.at.In(w.zone), w.zone)
	start, found := m.statedDay(w.zone)
	if !found {
		return stored, stored
	}

	stated := dateIn(start, w.zone)
	if stated.Before(stored) {
		return stated, stored
	}
	return stored, stated
}

// ends reports whether the stored time is the last millisecond of an hour or a minute.
func (m moment) ends(unit time.Duration) bool {
	next := m.at.Add(time.Millisecond)
	return next.Equal(next.Truncate(unit))
}

// span holds the earliest and the latest time that an event may have had.
type span struct{ first, last consent.Time }

func (s span) contains(at consent.Time) bool { return s.first <= at && at <= s.last }

// span returns the times that an event may have had. A stated day may be meant in its own zone or
// in the document's.
func (m moment) span(zone *time.Location) span {
	stored := consent.TimeOf(m.at)
	dayFrom := func(start time.Time) span {
		return span{consent.TimeOf(start), consent.TimeOf(start.AddDate(0, 0, 1)) - 1}
	}

	switch start, hasDay := m.statedDay(zone); {
	case m.isUndated:
		return span{event.MinTime, stored}
	case hasDay:
		stated, local := dayFrom(start), dayFrom(dateIn(start, zone))
		return span{min(stated.first, local.first), max(stated.last, local.last)}
	case m.isBlocking && m.ends(time.Hour):
		return span{consent.TimeOf(m.at.AddDate(0, 0, -1)) + 1, stored}
	case m.isBlocking && m.ends(time.Minute):
		return span{consent.TimeOf(m.at.Truncate(time.Minute)), stored}
	}
	return span{stored, stored}
}

// eventDay formats the day of an event so that it is true of a stated day and of a real time.
func (w *Renderer) eventDay(m moment) string {
	first, last := w.days(m)
	if first.Equal(last) {
		return w.day(first)
	}
	return w.day(first) + w.say(words{" or shortly after", " oder kurz danach"})
}

// eventTime formats the time of an event, and claims no more precision than the event has.
func (w *Renderer) eventTime(m moment) string {
	_, hasDay := m.statedDay(w.zone)
	first, last := w.days(m)

	switch {
	case m.at.IsZero():
		return ""
	case m.isUndated:
		return fmt.Sprintf(w.say(words{"%s at the latest", "spätestens am %s"}), w.day(last))
	case hasDay && (m.isBlocking || first.Equal(last)):
		return w.eventDay(m)
	case hasDay:
		return w.Time(m.at) + w.say(words{" or later", " oder später"})
	case m.ends(time.Hour): // the end of a day in yet another zone
		return w.Time(m.at) + w.say(words{" or earlier", " oder früher"})
	}
	return w.Time(m.at)
}
