package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// A lifting or a proof may repeat what another id of the person got before. consent/fold_person.go
// has the rule. This file decides when it is applied, and keeps its results.

// changesSharedTimes reports whether the entry's changes of a linked subject may give an event in
// its group another time.
func (txn *entryTxn) changesSharedTimes(s *pendingSubject) bool {
	return slices.ContainsFunc(s.changes[s.erasedChanges:], func(c eventChange) bool {
		event := c.event.event
		switch {
		case !event.Kind.DecidesSharedTimes():
			return false
		case event.Kind != consent.Granted && !event.IsDenial(), c.removed:
			// A lifting or a proof may need a shared time itself. A retraction or a removal may
			// take away the event that gave another event its time.
			return true
		}

		// A consent or a blocking event matters only to later events. So it changes nothing if it
		// is the newest event of the whole group.
		isLate := func(id *pendingSubject) bool { return event.OccurredAt <= id.before.Newest() }
		return isLate(s) || slices.ContainsFunc(txn.others(s), isLate)
	})
}

// updateSharedTimes computes the shared times of a linked subject's events, and reports whether any
// has changed.
func (txn *entryTxn) updateSharedTimes(key Key, s *pendingSubject) (isChanged bool) {
	if !txn.mayHaveSharedTimes(key, s) || txn.isTooLongToShare(key) {
		return false
	}
	own := txn.eventsInLedger(key, consent.EventKind.DecidesSharedTimes)
	if !slices.ContainsFunc(own, func(e consent.Event) bool { return e.HasSharedTime() }) {
		return false
	}

	ids := []Key{key}
	var others []consent.Event
	for _, l := range s.links.others {
		// A link that ended before the id passed to another person belongs to the former owner.
		if l.until <= s.record.ReassignedAt() {
			continue
		}

		ids = append(ids, l.key)
		for _, event := range txn.eventsOfOtherID(l.key) {
			if txn.subject(l.key).record.SharesUntil(l.until, &event) {
				others = append(others, event)
			}
		}
	}

	erasedUnderAny := func(event *consent.Event) (first consent.Time) {
		for _, id := range ids {
			first = earliest(first, txn.erasedAt(id, txn.subject(id))(event))
		}
		return first
	}
	for _, shared := range consent.SharedTimes(own, others, erasedUnderAny) {
		known := earliest(shared.Key.OccurredAt, txn.erasedAt(key, s)(&shared.Key))

		// The fold finds the time under the hash of its key. Only a changed time is written.
		if shared.At != known {
			hash := txn.state.pseudonyms.hashForm(key, &shared.Key)
			s.keepEvidence(hash, shared.At, txn.recordedAt())
			isChanged = true
		}
	}
	return isChanged
}

// mayHaveSharedTimes reports whether an event of a subject may have a shared time, judged without
// its history. Most people have neither liftings nor opt-outs, and their histories needn't be read.
func (txn *entryTxn) mayHaveSharedTimes(key Key, s *pendingSubject) bool {
	hasOptOut := func(l link) bool { return txn.subject(l.key).record.HasOptOut() }

	// The opt-out may be under any id of the person. The record before the entry is asked too,
	// because the entry may have taken out the opt-out that gave an event its time. An erased event
	// has left only hashes.
	return s.record.HasLiftings() || s.record.HasOptOut() || s.before.HasOptOut() ||
		slices.ContainsFunc(s.links.others, hasOptOut) || txn.hasEvidence(key, s)
}

// isTooLongToShare reports whether a history is too long to be read at each link.
func (txn *entryTxn) isTooLongToShare(key Key) bool {
	return txn.countEvents(key, MaxUntestedEvents) == MaxUntestedEvents
}

// eventsOfOtherID returns the events by which a linked id dates the events of other ids. A very
// long history gives only its liftings. That errs towards a denial: without its blocking events,
// fewer liftings look new.
func (txn *entryTxn) eventsOfOtherID(key Key) []consent.Event {
	switch {
	case !txn.isTooLongToShare(key):
		return txn.eventsInLedger(key, consent.EventKind.DecidesSharedTimes)
	case txn.subject(key).record.HasLiftings():
		isLifting := func(kind consent.EventKind) bool {
			return slices.Contains(sharedLiftings, kind)
		}
		return txn.eventsInLedger(key, isLifting)
	default:
		return nil
	}
}

// eventsInLedger returns a subject's events of some kinds, with those of the entry. It reads the
// ledger, because a loaded history may lack repeated blocking events, and only on some replicas.
func (txn *entryTxn) eventsInLedger(
	key Key, isWanted func(consent.EventKind) bool,
) (events []consent.Event) {
	for _, h := range withChanges(txn.eventsOfKind(key, isWanted), txn.subject(key).changes) {
		if isWanted(h.event.Kind) {
			events = append(events, h.recorded().ToFold())
		}
	}
	return events
}
