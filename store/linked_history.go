package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// This file implements consent.LinkedHistory, through which a merge reads the histories of linked
// ids.

// canReferenceForm reports whether events of this kind may share a reference with a consent under
// another id. A confirmation is excluded, because it matters only with a consent under the same id.
func canReferenceForm(kind consent.EventKind) bool {
	return kind == consent.Granted || kind == consent.EvidenceAdded || kind == consent.Used
}

// sharedHistory is the part of a subject's history that a link shares, including the entry's
// uncommitted changes.
type sharedHistory struct {
	txn     *entryTxn
	subject *pendingSubject
	link
}

func (h *sharedHistory) EventsAt(at consent.Time) []*consent.Event {
	return h.shared(h.txn.eventsAt(h.Key, h.subject.changes, at), nil)
}

func (h *sharedHistory) EventsOfKind(kind consent.EventKind) []*consent.Event {
	return h.shared(h.txn.historyOf(h.Key, h.subject, kind), nil)
}

func (h *sharedHistory) EventsWith(references []string) []*consent.Event {
	events := withChanges(h.txn.eventsWith(h.Key, references), h.subject.changes)
	return h.shared(events, func(e *consent.Event) bool {
		return hasReference(e, references) && !isOfFormerOwner(e, h.link, h.subject.record)
	})
}

func (h *sharedHistory) Erased(event *consent.Event) consent.Time {
	return h.txn.erasedAt(h.Key, h.subject)(event)
}

// shared returns the events in history that also apply to the id at the other end of the link.
// isWanted, if not nil, filters them further.
func (h *sharedHistory) shared(
	history []storedEvent, isWanted func(*consent.Event) bool,
) (events []*consent.Event) {
	for i := range history {
		event := history[i].event
		if h.subject.record.SharesUntil(h.Until, event) && (isWanted == nil || isWanted(event)) {
			events = append(events, event)
		}
	}
	return events
}

// isOfFormerOwner reports whether an event belongs to a reassigned id's former owner, while link l
// belongs to its new owner. The reassignment time comes from the id's own record.
func isOfFormerOwner(event *consent.Event, l link, own consent.Record) bool {
	return event.OccurredAt <= own.ReassignedAt() && l.Until > own.ReassignedAt()
}

// hasReference reports whether an event's form reference is in the sorted list.
func hasReference(event *consent.Event, references []string) bool {
	if !canReferenceForm(event.Kind) {
		return false
	}
	_, found := slices.BinarySearch(references, event.Evidence.Reference)
	return found
}

// loadedHistory is a consent.LinkedHistory of events in memory.
type loadedHistory struct {
	events []consent.RecordedEvent
	erased func(*consent.Event) consent.Time // may be nil

	// The events belong to a linked id. These fields hold the link to that id, and its record
	// before merging with other ids.
	link link
	own  consent.Record
}

func (h loadedHistory) EventsAt(at consent.Time) []*consent.Event {
	return h.filter(func(e *consent.Event) bool { return e.OccurredAt == at })
}

func (h loadedHistory) EventsOfKind(kind consent.EventKind) []*consent.Event {
	return h.filter(func(e *consent.Event) bool { return e.Kind == kind })
}

func (h loadedHistory) EventsWith(references []string) []*consent.Event {
	return h.filter(func(e *consent.Event) bool {
		return hasReference(e, references) && !isOfFormerOwner(e, h.link, h.own)
	})
}

func (h loadedHistory) Erased(event *consent.Event) consent.Time {
	if h.erased == nil {
		return 0
	}
	return h.erased(event)
}

func (h loadedHistory) filter(isWanted func(*consent.Event) bool) (events []*consent.Event) {
	for i := range h.events {
		if event := &h.events[i].Event; isWanted(event) {
			events = append(events, event)
		}
	}
	return events
}
