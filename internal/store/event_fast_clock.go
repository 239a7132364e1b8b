package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// firstArrivalOfOptOut returns the time for an opt-out from a fast clock that is resent, or zero.
//
// Anna's phone is six seconds ahead. She opts out, and consents again two seconds later. Both
// events are dated on arrival. When a sync resends the opt-out with the phone's time, it would
// cancel the consent. So it gets the time of its first copy, provided that everything that she has
// allowed since is later by the sender's times too.
func (c *eventCorrector) firstArrivalOfOptOut() (first consent.Time) {
	ev := c.event
	sentAt := ev.SentAt()
	if ev.OccurredAt == 0 || ev.Undated || ev.Kind == event.Erased {
		return 0
	}

	// Only events from shortly before the sender's time can have been moved back from it.
	from := max(sentAt-event.MaxClockSkew, event.MinTime)
	if len(c.subject.changes) > maxRecentEvents || !c.hasConsentAfter(from) {
		return 0
	}
	recent := c.eventsBetween(c.key, from, sentAt)
	if len(recent) > maxRecentEvents {
		return 0
	}
	for _, known := range recent {
		hasSameTime := known.Lead != 0 && known.OccurredAt+known.Lead == sentAt
		if hasSameTime && isSameChoice(known, ev) {
			first = max(first, known.OccurredAt)
		}
	}
	if first == 0 {
		return 0
	}

	for _, key := range c.ids()[1:] {
		recent = append(recent, c.eventsBetween(key, first, sentAt)...)
	}
	isIncomplete := len(recent) > maxRecentEvents
	allowedSince := slices.DeleteFunc(recent, func(e *event.Event) bool {
		return e.OccurredAt <= first || !e.MayAllow()
	})
	isOlder := func(e *event.Event) bool { return e.OccurredAt+e.Lead <= sentAt }
	if len(allowedSince) == 0 || isIncomplete || slices.ContainsFunc(allowedSince, isOlder) {
		return 0
	}
	return first
}

// isSameChoice reports whether two opt-outs are of the same kind. A form records a refusal, which a
// sync may resend as a withdrawal.
func isSameChoice(a, b *event.Event) bool {
	endsConsent := func(e *event.Event) bool {
		return e.Kind == event.Refused || e.Kind == event.Withdrawn
	}
	return (a.Kind == b.Kind && a.Objection == b.Objection) || (endsConsent(a) && endsConsent(b))
}

// hasConsentAfter reports whether one of the person's ids has a consent that would override the
// opt-out if that had the given time.
func (c *eventCorrector) hasConsentAfter(at consent.Time) bool {
	earlier := *c.event
	earlier.OccurredAt = at
	return slices.ContainsFunc(c.ids(), func(key Key) bool {
		record := c.txn.subject(key).record
		return record.Newest() > at && len(record.LaterConsents(earlier, c.tenant.Names)) > 0
	})
}

// maxRecentEvents limits the events that firstArrivalOfOptOut reads, so that a busy id doesn't slow
// the log down. With more, the opt-out keeps its later time, which can only deny.
const maxRecentEvents = 32

// eventsBetween returns an id's events in a time range, including the entry's. It stops once they
// exceed maxRecentEvents.
func (c *eventCorrector) eventsBetween(key Key, from, until consent.Time) (events []*event.Event) {
	anyKind := func(event.Kind) bool { return true }
	c.txn.eachEventAfterChanges(key, from, anyKind, func(stored *storedEvent) bool {
		if stored.at <= until {
			events = append(events, stored.event)
		}
		return stored.at <= until && len(events) <= maxRecentEvents
	})
	return events
}
