package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// A record doesn't depend on the order in which the events of a write are folded, but the cost
// does. An event is cheap if the timeline has it after all others, and may take the whole history
// otherwise. This file chooses the order. The ledger numbers the events as they were sent.

// foldEvents folds all events of the write, and returns their effects. linkExists is
// linkResolver.exists, or nil.
func (w *eventWriter) foldEvents(linkExists []bool) []consent.Effect {
	txn, events := w.txn, w.write.Events
	txn.loadShort(w.write.WriteCommand)
	effects := make([]consent.Effect, len(events))

	folds := make([]eventFold, len(events))
	for i := range events {
		keyed := &events[i]
		completeEvent(txn, keyed, w.write.isRestored())
		folds[i] = eventFold{
			write: w.write, position: i, ordinal: txn.ordinal, sentAt: keyed.Event.OccurredAt,
			key: keyed.Key,
		}

		// A link that exists is stored again, because a late unlink or a retraction may change its
		// meaning. That can't happen to the link of an id with itself.
		if i < len(linkExists) && linkExists[i] && linksNobody(&keyed.Event) {
			effects[i] = consent.Unchanged
			continue
		}
		txn.ordinal++
	}

	// A restore writes each event again as it was recorded. The events of an outdated command need
	// their order to get the times that their release gave them, and foldOldReplay has to see each.
	if !txn.isOutdated() && !w.write.isRestored() {
		w.foldOldEvents(folds, effects)
		putConsentsFirst(folds)
	}
	for i := 0; i < len(folds) && txn.err == nil; i++ {
		if f := &folds[i]; effects[f.position] == 0 {
			txn.loop.Pace()
			effects[f.position] = w.fold(f)
		}
	}

	for i, exists := range linkExists {
		if exists {
			effects[i] = consent.Unchanged
		}
	}
	return effects
}

// linksNobody reports whether the event is a link of an id with itself alone.
func linksNobody(event *consent.Event) bool {
	return event.Kind == consent.Linked && len(event.Linked) < 2
}

// maxSwitches is the number of events that putConsentsFirst sorts at once.
const maxSwitches = 256

// putConsentsFirst moves consents before the opt-outs that the same id has sent with them. A page
// of switches sends both with one time. The timeline has the opt-outs last, so a consent that is
// folded after them would be late. No consent passes an opt-out of its own permission, so no effect
// changes.
func putConsentsFirst(folds []eventFold) {
	for start := 0; start < len(folds); {
		end, limit := start+1, min(len(folds), start+maxSwitches)
		for end < limit && joinsSwitches(folds[start:end], &folds[end]) {
			end++
		}

		slices.SortStableFunc(folds[start:end], func(a, b eventFold) int {
			return switchRank(a.event()) - switchRank(b.event())
		})
		start = end
	}
}

// joinsSwitches reports whether an event may be sorted together with the events before it.
func joinsSwitches(earlier []eventFold, next *eventFold) bool {
	first, event := &earlier[0], next.event()
	isSamePage := first.key == next.key && first.sentAt == next.sentAt
	if !isSamePage || switchRank(first.event()) == 0 || switchRank(event) == 0 {
		return false
	}

	return event.IsDenial() || !slices.ContainsFunc(earlier, func(f eventFold) bool {
		optOut := f.event()
		return optOut.IsDenial() && slices.ContainsFunc(event.Scope.Permissions, optOut.Covers)
	})
}

// switchRank is 1 for a valid consent, 2 for a refusal or a withdrawal, and 0 for any other event.
func switchRank(event *consent.Event) int {
	switch {
	case event.Kind == consent.Granted && !event.IsDenial():
		return 1
	case event.Kind == consent.Refused, event.Kind == consent.Withdrawn:
		return 2
	default:
		return 0
	}
}
