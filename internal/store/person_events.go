package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// PersonEvents returns a consistent snapshot of a subject's events, including retained evidence,
// and of the events of currently or formerly linked ids that also apply to the subject. It returns
// the same errors as OwnRecord.
//
// newFilter is called once per id. The filter receives that id's events newest first, and must not
// retain or modify them. A history with retractions or retained evidence is returned unfiltered,
// because the filter can't tell which events apply.
func (s *Store) PersonEvents(
	t *policy.Tenant, key Key, newFilter func() func(*event.Event) bool,
) (backend.PersonEvents, error) {
	txn, head, err := s.beginPreview(s.Head().Now)
	if err != nil {
		return backend.PersonEvents{}, err
	}
	defer txn.endPreview()
	if t.Epoch != head.Revision.Epoch {
		return backend.PersonEvents{}, errRestored
	}

	own := txn.shownEvents(key, head.DueBy)
	person := backend.PersonEvents{IDs: [][]backend.RecordedEvent{filtered(own, newFilter())}}

	subject := txn.subject(key)
	if subject.links == nil {
		return person, txn.err
	}

	reassignedAt := func(other Key) consent.Time { return txn.subject(other).record.ReassignedAt() }
	for _, l := range withReassigned(linkGraph(txn, nil), key, subject.links.others, reassignedAt) {
		// Skip the former owner's links, which ended before the id was reassigned.
		if l.Until <= subject.record.ReassignedAt() {
			continue
		}
		if txn.isVeryLong(l.Key) {
			person.IDs, person.LacksLinked = person.IDs[:1], true
			return person, txn.err
		}

		other := txn.subject(l.Key).record
		isUnshared := func(stored storedEvent) bool {
			return stored.retainedUntil != 0 || !other.SharesUntil(l.Until, stored.event)
		}
		events := txn.shownEvents(l.Key, head.DueBy)
		if slices.ContainsFunc(events, isUnshared) {
			events = slices.DeleteFunc(slices.Clone(events), isUnshared)
		}
		person.IDs = append(person.IDs, filtered(events, newFilter()))
	}
	return person, txn.err
}

// shownEvents returns a subject's events, including retained evidence that hasn't expired by dueBy.
// The result must not be modified.
func (r *eventReader) shownEvents(key Key, dueBy consent.Time) (events []storedEvent) {
	r.fail(scanEvents(r.reader, subjectPrefix(nil, key), func(position, value []byte) error {
		stored, err := decodeEventValue(position, value)
		if err == nil && stored.isShown(true, dueBy) {
			events = append(events, stored)
		}
		return err
	}))
	return events
}

// filtered applies a PersonEvents filter to a history.
func filtered(history []storedEvent, isWanted func(*event.Event) bool) []backend.RecordedEvent {
	wantsAll := slices.ContainsFunc(history, func(stored storedEvent) bool {
		return stored.retainedUntil != 0 || stored.event.Kind == event.Retracted
	})

	var events []backend.RecordedEvent
	for i := len(history) - 1; i >= 0; i-- {
		if wantsAll || isWanted(history[i].event) {
			events = append(events, history[i].recorded())
		}
	}
	slices.Reverse(events)
	return events
}
