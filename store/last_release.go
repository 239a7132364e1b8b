package store

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
)

// This file stores events as the last release does, for as long as its replicas may be in the
// cluster. The next release deletes it: see "Correct a rule" in CONTRIBUTING.md. Where the last
// release only lacks a step, that step is skipped if isLastRelease.

// isLastRelease reports whether the current command folds a subject by the last release's rules.
func (txn *entryTxn) isLastRelease(s *pendingSubject) bool {
	return txn.rulesOf(s) == consent.SixthRules
}

// isOfLastRelease reports whether no rules newer than the last release's have folded the record.
func (s *pendingSubject) isOfLastRelease() bool { return s.record.FoldedBy() <= consent.SixthRules }

func (k *denialKeeper) isLastRelease() bool { return k.rules == consent.SixthRules }

// foldByLastRelease is fold after the decisions that the last release makes on arrival. It drops a
// link that exists, and repeated facts.
func (txn *entryTxn) foldByLastRelease(
	w *WriteCommand, at int, t *consent.Tenant, linkExists bool,
) consent.Effect {
	if linkExists {
		txn.linkAgain(w, at)
		return consent.Unchanged
	}

	event := &w.Events[at].Event
	sent := event.Attributes
	if txn.onlyRepeats(w.Events[at].Key, event, t.Names) {
		return consent.Superseded
	}
	effect := txn.fold(w, at, t)
	if event.Attributes != sent { // onlyRepeats has removed some repeated attributes
		return consent.Superseded
	}
	return effect
}

// linkAgain notes that a link that exists was recorded once more.
func (txn *entryTxn) linkAgain(w *WriteCommand, at int) {
	s, event := txn.subject(w.Events[at].Key), &w.Events[at].Event
	txn.setTime(event, s)
	for _, h := range txn.linkHistory(w.Events[at].Key) {
		if h.event.Kind == consent.Linked && slices.Equal(h.event.Linked, event.Linked) {
			s.summarizedChanges += txn.recordAgain(s, &h, txn.recordings(w, at)...)
		}
	}
}

// onlyRepeats compares an event without a date with what its source has said before, and reports
// whether nothing is new. It may change the event. In a very long history, everything but a country
// is treated as repeated.
func (txn *entryTxn) onlyRepeats(key Key, event *consent.Event, names *consent.Names) bool {
	s := txn.subject(key)
	kinds := event.RestatedKinds()

	// Each event of an outdated command is recorded: see old_formats.go. Some events can't be
	// repeats, and a new subject has nothing to repeat.
	if txn.isOutdated() || len(kinds) == 0 || len(s.record) == 0 {
		return false
	}

	// Only an event without a date of its own gets a new time whenever it is sent again.
	if hasOwnDate := event.OccurredAt != 0 && !event.Stamped && !event.Undated; hasOwnDate {
		return false
	}

	earlier, isTooLong := txn.earlierStatements(key, s, event, kinds)
	if event.Kind == consent.AttributesSet {
		*event = event.WithoutRepeated(earlier, s.record, names)
		return event.Attributes == (consent.Attributes{})
	}

	// A lifting is new unless the source's last word on the matter was such a lifting too.
	if len(earlier) == 0 || earlier[0].Kind != event.Kind {
		return false
	}

	// A repeated event that lifts an opt-out gets the time of its original. So it can't lift a
	// newer opt-out. In a very long history the original is unknown, and the event is dropped.
	event.OccurredAt, event.Undated = earlier[0].OccurredAt, earlier[0].Undated
	return isTooLong
}

// earlierStatements returns the events of some kinds from the event's source that it restates, the
// newest first. If the history is too long to read, the event itself stands in for it.
func (txn *entryTxn) earlierStatements(
	key Key, s *pendingSubject, event *consent.Event, kinds []consent.EventKind,
) (earlier []consent.Event, isTooLong bool) {
	retracted := map[consent.EventID]bool{}
	add := func(other *consent.Event) {
		if other.Kind == consent.Retracted {
			retracted[other.Retraction.Of] = true
		} else if other.Evidence.Source == event.Evidence.Source && event.Restates(other) {
			earlier = append(earlier, *other)
		}
	}

	left := MaxUntestedEvents
	txn.fail(scanEvents(txn.reader, subjectPrefix(nil, key), func(position, value []byte) error {
		left--
		if left == 0 {
			// A country is never taken for a repeat here, because its law may be stricter.
			earlier = []consent.Event{*event}
			earlier[0].Attributes.Country = nil
			return errStop
		}

		// Other kinds of events aren't decoded, which is cheaper.
		if isOfAnotherKind(value, kinds...) && isOfAnotherKind(value, consent.Retracted) {
			return txn.charge(costScanned)
		}

		stored, err := decodeEventValue(position, value)
		if err == nil {
			add(stored.event)
		}
		return cmp.Or(err, txn.charge(costScanned+costLoaded))
	}))
	for i := range s.changes {
		add(s.changes[i].event.event)
	}

	// A retracted event of another kind never applied. A retracted event of the same kind can still
	// be repeated, and is marked for consent.Event.WithoutRepeated.
	earlier = slices.DeleteFunc(earlier, func(other consent.Event) bool {
		return other.Kind != event.Kind && retracted[other.ID()]
	})
	for i := range earlier {
		if id := earlier[i].ID(); retracted[id] {
			earlier[i].Retraction.Of = id
		}
	}

	// At equal times, the event that arrived last comes first.
	slices.Reverse(earlier)
	slices.SortStableFunc(earlier, func(a, b consent.Event) int {
		return cmp.Compare(b.OccurredAt, a.OccurredAt)
	})
	return earlier, left == 0
}
