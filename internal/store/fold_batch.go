package store

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// An out-of-order event forces a refold: the id's record is rebuilt from its whole history. A
// three-year backfill would cause a thousand refolds. Instead, a write adds all backdated events of
// such an id, and refolds once. The write's other events are then applied individually, because
// their times may depend on the record, as in clock skew correction.
//
// Small batches and short histories are also folded event by event, because only that shows exactly
// which event changed the record. The choice depends only on the write and the ledger, so it is the
// same on all replicas.

const (
	// minLateEventsToBatch is the number of out-of-order events for one id at which a write applies
	// them as a batch. In-order events don't count, because a summary of the history, if there is
	// one, is enough to apply them.
	minLateEventsToBatch = 3
	// maxUnbatchedEvents is the number of backdated events above which even in-order events are
	// batched.
	maxUnbatchedEvents = 8
	// maxUnbatchedChoices is the number of choices above which even a recent form is batched.
	maxUnbatchedChoices = 16
	// maxShortHistory is the maximum length of a history that is cheap enough to refold per event.
	maxShortHistory = 64
	// maxBatchedHistory is the length at which a history of consents is too long to fold even once.
	maxBatchedHistory = maxHistoryCost / (costLoaded + costConsent)
)

// isOldEvent reports whether an event can be applied as part of a batch. It must be too old for
// clock skew correction, which would make its timestamp depend on the record.
func isOldEvent(ev *event.Event, now consent.Time) bool {
	hasOldTime := ev.OccurredAt >= event.MinTime &&
		ev.OccurredAt < now-2*event.MaxClockSkew
	return hasOldTime && rules.FoldsTogether(ev) && !isSelfLink(ev)
}

// batchableEvents returns the indexes of the events that may be folded as a batch, grouped by
// subject. They satisfy isOldEvent, or are the choices of a wide form.
func (w *WriteCommand) batchableEvents(now consent.Time, by version.Rules) map[Key][]int {
	if len(w.Events) < minLateEventsToBatch {
		return nil
	}

	isWideForm := by >= version.SyncCopyRules && w.isWideForm()
	positions := map[Key][]int{}
	for i := range w.Events {
		keyed := &w.Events[i]
		if isWideForm || (isOldEvent(&keyed.Event, now) && !w.isUntimedCopy(i)) {
			positions[keyed.Key] = append(positions[keyed.Key], i)
		}
	}
	return positions
}

// isWideForm reports whether the write consists of many consents and opt-outs of one id with one
// time, such as a choice for each partner. No clock skew correction of one choice depends on
// another, however recent they are.
func (w *WriteCommand) isWideForm() bool {
	first, sent := &w.Events[0], len(w.Events)-w.Request.Copies
	if sent <= maxUnbatchedChoices || first.Event.OccurredAt < event.MinTime {
		return false
	}

	for i := range w.Events {
		ev := &w.Events[i].Event
		isOfPerson := i >= sent || w.Events[i].Key == first.Key
		hasSameTime := ev.OccurredAt == first.Event.OccurredAt && !ev.LacksTime()
		isChoice := reorderRank(ev) != 0 && ev.Replaces == 0 // a batch prunes no renewals
		if !isOfPerson || !hasSameTime || !isChoice {
			return false
		}
	}
	return true
}

// foldOldEvents applies the events from batchableEvents of each subject that has enough of
// them for a batch, along with that subject's retractions. It stores event i's result in
// effects[i], and leaves the other elements zero.
func (w *eventWriter) foldOldEvents(folds []eventFold, effects []event.Effect) {
	txn, events := w.txn, w.write.Events
	bySubject := w.write.batchableEvents(txn.now, txn.rules)
	for i := 0; i < len(events) && txn.err == nil; i++ {
		positions := bySubject[events[i].Key]
		isFirst := len(positions) > 0 && positions[0] == i
		if !isFirst || !w.isBackfill(positions) {
			continue
		}

		// Apply retractions first, because they may undo an erasure that would discard the
		// backdated events.
		for j := range folds {
			if f := &folds[j]; f.key == events[i].Key && f.event().Kind == event.Retracted {
				effects[j] = w.fold(f)
			}
		}

		txn.loop.Pace()
		batch := backfill{writer: w, key: events[i].Key}
		for _, position := range positions {
			batch.folds = append(batch.folds, &folds[position])
		}
		batch.fold(effects)
	}
}

// isBackfill reports whether a subject's backdated events should be folded as one batch.
func (w *eventWriter) isBackfill(positions []int) bool {
	txn, key := w.txn, w.write.Events[positions[0]].Key
	s := txn.subject(key)
	isFew := len(positions) <= maxUnbatchedEvents
	if isFew && w.write.countLate(positions, s.record.Newest()) < minLateEventsToBatch {
		return false
	}

	// A batch would fail, so don't count this history again for each part of a bisected import.
	if txn.isKnownTooLong(key, s) {
		return false
	}

	length := s.run.read
	if !s.loaded && len(s.before) > 0 {
		length = txn.batchedLength(key, s)
	}
	switch {
	case length+len(s.changes)+len(positions) <= maxShortHistory:
		return false
	case length >= MaxUntestedEvents:
		// The summary of a long history applies most events faster than a batch would, but each
		// late consent needs a refold.
		isOther := func(i int) bool { return w.write.Events[i].Event.Kind != event.Granted }
		consents := slices.DeleteFunc(slices.Clone(positions), isOther)
		return length < maxBatchedHistory && !txn.predatesCorrections() &&
			w.write.countLate(consents, s.record.Newest()) >= minLateEventsToBatch
	case !isFew:
		return true
	}

	// Count again, ignoring the history's link events. An event that is out of order only relative
	// to a link can be applied from the history's summary. Stored events from before the batch make
	// none of its events late.
	from := event.MaxTime
	for _, i := range positions {
		from = min(from, w.write.Events[i].Event.OccurredAt)
	}

	hasEnough := w.write.countLate(positions, 0) >= minLateEventsToBatch
	isOther := func(kind event.Kind) bool { return kind != event.Linked }
	txn.eachEventAfterChanges(key, from, isOther, func(stored *storedEvent) bool {
		hasEnough = hasEnough || w.write.countLate(positions, stored.at) >= minLateEventsToBatch
		return !hasEnough
	})
	return hasEnough
}

// batchedLength counts a subject's stored events, up to maxBatchedHistory. It reads them only once.
func (txn *entryTxn) batchedLength(key Key, s *pendingSubject) int {
	if !s.isCounted {
		s.counted, s.isCounted = txn.countEvents(key, maxBatchedHistory), true
	}
	return s.counted
}

// countLate counts the out-of-order events among the given indexes of w.Events. An event is out of
// order if OccurredAt <= newest, or if it is older than one listed before it.
func (w *WriteCommand) countLate(positions []int, newest consent.Time) (late int) {
	inOrderFrom := newest + 1
	for _, i := range positions {
		at := w.Events[i].Event.OccurredAt
		if at < inOrderFrom {
			late++
		}
		inOrderFrom = max(inOrderFrom, at)
	}
	return late
}

// backfill holds the backdated events that a write applies to one subject as a batch.
type backfill struct {
	writer *eventWriter
	key    Key
	folds  []*eventFold
}

// fold adds the events to the subject's history, folds it, and sets their effects.
func (b *backfill) fold(effects []event.Effect) {
	txn, key, folds := b.writer.txn, b.key, b.folds
	s := txn.subject(key)
	if txn.loadWhole(key, s) != nil {
		return
	}
	for _, f := range folds {
		b.writer.prepareEvent(f, s)
	}

	foldCtx := txn.foldContext(key, s, &b.writer.tenant)
	history := txn.plainEvents(s.history)
	b.markDormantUses(history, foldCtx)

	retracted := retractionTargetsOf(history)
	events := make([]event.Event, len(folds))
	for i := range folds {
		b.writer.renewIfRetracted(folds[i], retracted)
		events[i] = *folds[i].event()
	}
	hadOlderRules := len(s.record) > 0 && s.record.FoldedBy() < foldCtx.Rules

	var outcomes []rules.LateOutcome
	s.record, outcomes = rules.FoldTogether(s.record, history, events, foldCtx)
	s.summary = nil // the summary is now stale
	for i := range folds {
		effects[folds[i].position] = outcomes[i].Effect
	}

	// Store the events. Then rebuild the record if it was built under older rules, or if evidence
	// hashes were added: even the hash of a dropped event can reveal other events as replays, which
	// backdates them.
	b.record(s, outcomes)
	if hadOlderRules || len(s.newHashes) > 0 {
		s.refold(txn.plainEvents(s.history), foldCtx)
	}
}

// record stores the events whose outcome has Keep set. The others are redundant replays or covered
// by an erasure, and are handled as in dropEvent.
func (b *backfill) record(s *pendingSubject, outcomes []rules.LateOutcome) {
	txn, key, folds := b.writer.txn, b.key, b.folds

	// FoldTogether numbers the old history first, and then the new events. inHistory maps those
	// numbers to indexes in s.history, or to -1 for an event that isn't stored.
	inHistory := make([]int, len(s.history), len(s.history)+len(folds))
	for i := range inHistory {
		inHistory[i] = i
	}
	extendsErasure := false
	for i := range folds {
		inHistory = append(inHistory, -1)
		if outcomes[i].Keep {
			inHistory[len(inHistory)-1] = len(s.history)
			b.writer.addToLedger(folds[i], s)
			extendsErasure = extendsErasure || mayExtendErasure(folds[i].event(), s.record)
		}
	}

	for i := range folds {
		if outcomes[i].Keep {
			continue
		}
		if ev := folds[i].event(); ev.OccurredAt <= s.record.ErasedAt() {
			eraseEvidence(txn, key, s, ev, nil)
		}
		if first := outcomes[i].ReplayOf; first >= 0 && inHistory[first] >= 0 {
			recordings := folds[i].write.recordings(folds[i].position, txn.now)
			s.addRecordings(&s.history[inHistory[first]], recordings...)
		}
	}

	if extendsErasure {
		eraser{txn: txn, key: key, subject: s, policy: b.writer.tenant.Policy}.extend()
	}
}

// markDormantUses annotates each new Used event with the consents that had already lapsed from
// disuse (DormantAfter) when it occurred. That requires the record as of that time, so the history
// and the new events are applied in time order.
func (b *backfill) markDormantUses(history []event.Event, foldCtx rules.FoldContext) {
	policy := b.writer.tenant.Policy
	canBeDormant := func(name string) bool {
		permission := policy.Permission(name)
		return permission != nil && permission.DormantAfter != 0
	}

	var timeline []*event.Event
	isNewUse := map[*event.Event]bool{}
	for _, f := range b.folds {
		ev := f.event()
		timeline = append(timeline, ev)
		isUse := ev.Kind == event.Used && policy != nil
		if isUse && slices.ContainsFunc(ev.Scope.Permissions, canBeDormant) {
			isNewUse[ev] = true
		}
	}
	if len(isNewUse) == 0 {
		return
	}

	retractedBy := rules.Retractions(history)
	for i := range history {
		isRetracted := i < len(retractedBy) && retractedBy[i] >= 0
		if history[i].Kind != event.Retracted && !isRetracted {
			timeline = append(timeline, &history[i])
		}
	}
	slices.SortStableFunc(timeline, func(a, b *event.Event) int {
		return cmp.Compare(a.OccurredAt, b.OccurredAt)
	})

	var record rules.Record
	isSent := map[[2]string]bool{}
	for _, ev := range timeline {
		if isNewUse[ev] {
			*ev = rules.WithDormant(*ev, policy, record)
		}
		for _, part := range ev.SplitByPermission() {
			// Skip a replayed consent. It counts from when it was first sent, so it doesn't
			// reactivate a dormant consent.
			if part.Kind == event.Granted {
				form := [2]string{part.FirstPermission(), part.Evidence.Reference}
				if isSent[form] && part.MayBeReplay() {
					continue
				}
				isSent[form] = true
			}
			record, _ = rules.Fold(record, part, foldCtx)
		}
	}
}
