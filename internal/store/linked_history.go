package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file implements rules.LinkedHistory, through which a merge reads the histories of linked
// ids.

// canReferenceForm reports whether events of this kind may share a reference with a consent under
// another id. A confirmation is excluded, because it matters only with a consent under the same id.
func canReferenceForm(kind event.Kind) bool {
	return kind == event.Granted || kind == event.EvidenceAdded || kind == event.Used
}

// sharedHistory is the part of a subject's history that a link shares, including the entry's
// uncommitted changes.
type sharedHistory struct {
	txn     *entryTxn
	subject *pendingSubject
	link
}

func (h *sharedHistory) EventsAt(at consent.Time) []*event.Event {
	return h.shared(h.txn.eventsAt(h.Key, h.subject.changes, at), nil)
}

func (h *sharedHistory) EventsOfKind(kind event.Kind) []*event.Event {
	return h.shared(h.txn.historyOf(h.Key, h.subject, kind), nil)
}

func (h *sharedHistory) EventsWith(references []string) []*event.Event {
	events := withChanges(h.txn.eventsWith(h.Key, references), h.subject.changes)
	return h.shared(events, func(e *event.Event) bool {
		return hasReference(e, references) && !isOfFormerOwner(e, h.link, h.subject.record)
	})
}

func (h *sharedHistory) StoredTime(key rules.LookupKey) consent.Time {
	return h.txn.erasedAt(h.Key, h.subject)(key)
}

// shared returns the events in history that also apply to the id at the other end of the link.
// isWanted, if not nil, filters them further.
func (h *sharedHistory) shared(
	history []storedEvent, isWanted func(*event.Event) bool,
) (events []*event.Event) {
	for i := range history {
		ev := history[i].event
		if h.subject.record.SharesUntil(h.Until, ev) && (isWanted == nil || isWanted(ev)) {
			events = append(events, ev)
		}
	}
	return events
}

// isOfFormerOwner reports whether an event belongs to a reassigned id's former owner, while link l
// belongs to its new owner. The reassignment time comes from the id's own record.
func isOfFormerOwner(ev *event.Event, l link, own rules.Record) bool {
	return ev.OccurredAt <= own.ReassignedAt() && l.Until > own.ReassignedAt()
}

// hasReference reports whether an event's form reference is in the sorted list.
func hasReference(ev *event.Event, references []string) bool {
	if !canReferenceForm(ev.Kind) {
		return false
	}
	_, found := slices.BinarySearch(references, ev.Evidence.Reference)
	return found
}

// loadedHistory is a rules.LinkedHistory of events in memory.
type loadedHistory struct {
	events []backend.RecordedEvent
	erased func(rules.LookupKey) consent.Time // may be nil

	// The events belong to a linked id. These fields hold the link to that id, and its record
	// before merging with other ids.
	link link
	own  rules.Record
}

func (h loadedHistory) EventsAt(at consent.Time) []*event.Event {
	return h.filter(func(e *event.Event) bool { return e.OccurredAt == at })
}

func (h loadedHistory) EventsOfKind(kind event.Kind) []*event.Event {
	return h.filter(func(e *event.Event) bool { return e.Kind == kind })
}

func (h loadedHistory) EventsWith(references []string) []*event.Event {
	return h.filter(func(e *event.Event) bool {
		return hasReference(e, references) && !isOfFormerOwner(e, h.link, h.own)
	})
}

func (h loadedHistory) StoredTime(key rules.LookupKey) consent.Time {
	if h.erased == nil {
		return 0
	}
	return h.erased(key)
}

func (h loadedHistory) filter(isWanted func(*event.Event) bool) (events []*event.Event) {
	for i := range h.events {
		if ev := &h.events[i].Event; isWanted(ev) {
			events = append(events, ev)
		}
	}
	return events
}
