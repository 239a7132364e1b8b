package store

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
)

// What the last release stores, for as long as its replicas may be in the cluster. The next release
// deletes this file: see "Correct a rule" in CONTRIBUTING.md. Where the last release only lacks a
// step, that step is skipped if isLastRelease.

func (txn *entryTxn) isLastRelease(s *pendingSubject) bool {
	return txn.rulesOf(s) == consent.SixthRules
}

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
	if event.Attributes != sent { // some of them were known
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
// whether nothing is new. Attributes lose what is known: see consent.Event.WithoutRepeated. What
// lifts an opt-out gets the time of the earlier event, so it lifts none that came since. In a very
// long history, all but a country is treated as repeated.
func (txn *entryTxn) onlyRepeats(key Key, event *consent.Event, names *consent.Names) bool {
	s, kinds := txn.subject(key), event.RestatedKinds()
	if txn.isOutdated() || len(kinds) == 0 || len(s.record) == 0 ||
		event.OccurredAt != 0 && !event.Stamped && !event.Undated {
		return false
	}
	var before []consent.Event
	retracted := map[consent.EventID]bool{}
	add := func(h *consent.Event) {
		if h.Kind == consent.Retracted {
			retracted[h.Retraction.Of] = true
		} else if h.Evidence.Source == event.Evidence.Source && event.Restates(h) {
			before = append(before, *h)
		}
	}
	left := LongHistory
	txn.fail(scanEvents(txn.reader, subjectPrefix(nil, key), func(at, value []byte) error {
		if left--; left == 0 {
			before = []consent.Event{*event}
			before[0].Attributes.Country = nil // its law may be stricter
			return errStop
		}
		if isOfAnotherKind(value, kinds...) && isOfAnotherKind(value, consent.Retracted) {
			return txn.charge(costScanned)
		}
		h, err := decodeEventValue(at, value)
		if err == nil {
			add(h.event)
		}
		return cmp.Or(err, txn.charge(costScanned+costLoaded))
	}))
	for i := range s.changes {
		add(s.changes[i].event.event)
	}
	before = slices.DeleteFunc(before, func(h consent.Event) bool { // it never applied
		return h.Kind != event.Kind && retracted[h.ID()]
	})
	for i := range before {
		if id := before[i].ID(); retracted[id] {
			before[i].Retraction.Of = id
		}
	}
	slices.Reverse(before)
	slices.SortStableFunc(before, func(a, b consent.Event) int {
		return cmp.Compare(b.OccurredAt, a.OccurredAt)
	})
	switch {
	case event.Kind == consent.AttributesSet:
		*event = event.WithoutRepeated(before, s.record, names)
		return event.Attributes == (consent.Attributes{})
	case len(before) == 0 || before[0].Kind != event.Kind:
		return false
	}
	event.OccurredAt, event.Undated = before[0].OccurredAt, before[0].Undated
	return left == 0
}
