package store

import (
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
)

// This file chooses the order in which a write's events are folded. That mostly affects the cost:
// an event that sorts last is cheap, and any other may need the whole history. Ordinals in the
// ledger still follow the request order.

// foldEvents folds the events of the write, and returns their effects. It leaves out the deferred
// ones, which the caller must fold once it has resolved the write's links. The optional linkExists
// marks the events that repeat an existing link.
func (w *eventWriter) foldEvents(linkExists []bool) (effects []event.Effect, deferred []eventFold) {
	txn, events := w.txn, w.write.Events
	txn.loadShort(w.write.WriteCommand)
	effects = make([]event.Effect, len(events))

	folds := make([]eventFold, len(events))
	for i := range events {
		keyed := &events[i]
		completeEvent(txn, keyed, w.write.isRestored())
		folds[i] = eventFold{
			write:    w.write,
			position: i,
			ordinal:  txn.ordinal,
			sentAt:   keyed.Event.OccurredAt,
			key:      keyed.Key,
		}

		// Skip duplicate self-links. Other duplicate links are stored again, because a late unlink
		// or a retraction may change their meaning.
		if i < len(linkExists) && linkExists[i] && isSelfLink(&keyed.Event) {
			effects[i] = event.Unchanged
			continue
		}
		txn.ordinal++
	}

	// Two kinds of writes aren't reordered. A restore must reproduce each event as recorded. A
	// command with rules older than version.OldestFold must get the timestamps that the old
	// release assigned, and foldOldReplay has to see each of its events.
	if !txn.isOutdated() && !w.write.isRestored() {
		w.foldOldEvents(folds, effects)
		folds, deferred = w.deferUntimed(folds)
		w.putConsentsFirst(folds)
	}
	w.foldEach(folds, effects)

	for i, exists := range linkExists {
		if exists {
			effects[i] = event.Unchanged
		}
	}
	return effects, deferred
}

// foldEach folds the events that have no effect yet, in order.
func (w *eventWriter) foldEach(folds []eventFold, effects []event.Effect) {
	for i := 0; i < len(folds) && w.txn.err == nil; i++ {
		if f := &folds[i]; effects[f.position] == 0 {
			w.txn.loop.Pace()
			effects[f.position] = w.fold(f)
		}
	}
}

// deferUntimed splits off the events that allow something and have no time, if the write also has a
// link or a blocking event with a time. The correction of such an event depends on the person's
// opt-outs, and a sync may send Anna's consent before the link to her opt-out.
func (w *eventWriter) deferUntimed(folds []eventFold) (first, deferred []eventFold) {
	revealsOptOut := func(f eventFold) bool {
		return f.event().Kind == event.Linked || (f.event().IsDenial() && f.sentAt != 0)
	}
	if !w.correctsEvents() || !slices.ContainsFunc(folds, revealsOptOut) {
		return folds, nil
	}

	// An opt-out that may have a slow clock cancels the events before it, so those keep their
	// place.
	hasRecentOptOut, isErased := false, map[Key]bool{}
	for _, f := range folds {
		if !w.write.Import && f.event().MayHaveSlowClock(w.txn.now) {
			hasRecentOptOut = true
			isErased[f.key] = isErased[f.key] || f.event().Kind == event.Erased
		}
	}

	first = folds[:0]
	for _, f := range folds {
		ev := f.event()
		isDeferred := false
		switch lacksTime := f.sentAt == 0 || ev.Stamped; {
		case !lacksTime, ev.IsDenial(), isErased[f.key]:
		case ev.Kind == event.AttributesSet:
			isDeferred = true
		case ev.Kind == event.Granted:
			// Such a consent can't override the recent opt-out, even if it follows it.
			isBlockedAnyway := ev.Evidence.Reference == "" ||
				(f.sentAt == 0 && w.write.Request.IsUntimed) || w.write.isUntimedCopy(f.position)
			isDeferred = isBlockedAnyway || !hasRecentOptOut
		}

		if isDeferred {
			deferred = append(deferred, f)
		} else {
			first = append(first, f)
		}
	}
	return first, deferred
}

// isSelfLink reports whether the event links an id only to itself.
func isSelfLink(ev *event.Event) bool {
	return ev.Kind == event.Linked && len(ev.Linked) < 2
}

// putConsentsFirst moves consents ahead of opt-outs with the same id and timestamp, such as those
// from one preference page. Opt-outs sort last on ties, so a consent folded after them would count
// as out of order. The effects don't change, because no consent moves past an opt-out of the same
// permission.
func (w *eventWriter) putConsentsFirst(folds []eventFold) {
	maxSorted := 1024 // more than a form's choices, and few enough for canReorderWith
	if w.txn.predatesSyncCopies() {
		maxSorted = 256
	}

	for start := 0; start < len(folds); {
		end, limit := start+1, min(len(folds), start+maxSorted)
		for end < limit && canReorderWith(folds[start:end], &folds[end]) {
			end++
		}

		slices.SortStableFunc(folds[start:end], func(a, b eventFold) int {
			return reorderRank(a.event()) - reorderRank(b.event())
		})
		start = end
	}
}

// canReorderWith reports whether putConsentsFirst may reorder next with the earlier events.
func canReorderWith(earlier []eventFold, next *eventFold) bool {
	first, ev := &earlier[0], next.event()
	isSamePage := first.key == next.key && first.sentAt == next.sentAt
	if !isSamePage || reorderRank(first.event()) == 0 || reorderRank(ev) == 0 {
		return false
	}

	return ev.IsDenial() || !slices.ContainsFunc(earlier, func(f eventFold) bool {
		optOut := f.event()
		return optOut.IsDenial() && slices.ContainsFunc(ev.Scope.Permissions, optOut.Covers)
	})
}

// reorderRank returns the sort key for putConsentsFirst: 1 for a valid consent, 2 for a refusal or
// a withdrawal, and 0 for any other event.
func reorderRank(ev *event.Event) int {
	switch {
	case ev.Kind == event.Granted && !ev.IsDenial():
		return 1
	case ev.Kind == event.Refused, ev.Kind == event.Withdrawn:
		return 2
	default:
		return 0
	}
}
