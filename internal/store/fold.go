package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// eventWriter folds the events of one write into their subjects, and adds them to the transaction.
type eventWriter struct {
	txn    *entryTxn
	write  pendingWrite
	tenant policy.Tenant // all names in the write are interned

	retractions map[Key]*retractionRun
	optOuts     map[Key][]*event.Event // see optOutsOf
}

// eventFold holds the state for folding one event into its subject.
type eventFold struct {
	write    pendingWrite
	position int          // the event's index in the write
	sentAt   consent.Time // the caller's timestamp, or 0
	key      Key
	ordinal  uint32 // the event's number within the entry

	// backdatesReplays is set if a linked id received the same event earlier. Duplicates of the
	// event in this subject's history then take effect at that earlier time.
	backdatesReplays bool
}

func (f *eventFold) event() *event.Event { return &f.write.Events[f.position].Event }

// foldOutcome is the result of folding one event into a record.
type foldOutcome struct {
	effect      event.Effect
	keep        bool // store the event; false if it was dropped as a replay or as erased
	fromSummary bool // folded from the history's cached summary, without a full refold
}

// fold sets an event's timestamp and folds it into its subject's record. If the history can't be
// loaded, it sets the transaction's error and returns 0.
func (w *eventWriter) fold(f *eventFold) event.Effect {
	txn, tenant := w.txn, &w.tenant
	key, ev := f.key, f.event()
	s := txn.subject(key)

	if w.isSuspectCopy(f, s) {
		return event.Superseded
	}

	run := w.retractions[key]
	if run != nil && !run.continuesWith(ev, s) {
		delete(w.retractions, key)
	}
	w.prepareEvent(f, s)
	foldCtx := txn.foldContext(key, s, tenant)

	// Record in a Used event which consents had already lapsed through disuse. That depends on the
	// policy, which the fold can't access.
	if ev.Kind == event.Used {
		*ev = rules.WithDormant(*ev, tenant.Policy, s.record)
	}

	// A record computed under an older rules version must be rebuilt from its history before the
	// event is applied. refoldLong does that here for a long history, by streaming it.
	// foldIntoRecord does it for a short one.
	hasOlderRules := len(s.record) > 0 && s.record.FoldedBy() < foldCtx.Rules
	needsRefold := hasOlderRules && !refoldLong(txn, key, s, foldCtx)

	// Save these values before the fold changes them.
	hadSummary := s.hasSummary()
	erasedAt := s.record.ErasedAt()

	outcome, err := w.foldIntoRecord(f, s, foldCtx, needsRefold)
	if err != nil {
		return 0
	}
	if outcome.keep || foldOldReplay(txn, key, s, ev, foldCtx) {
		added := w.addToLedger(f, s)

		// Drop earlier duplicates that the event makes redundant. Skip this in a restore, which
		// must leave ev.Replaces unchanged.
		if !f.write.isRestored() {
			pruner := replayPruner{txn: txn, key: key, subject: s, added: added}
			pruner.prune(foldCtx)
		}
		w.removeErased(f, s, &foldCtx, erasedAt)
	} else {
		w.dropEvent(f, s, foldCtx, outcome)
	}

	if ev.Kind != event.Retracted && w.shouldSummarize(key, s, ev, hadSummary) {
		summarizer{txn: txn, key: key, subject: s}.summarizeLoaded(txn.foldContext(key, s, tenant))
	}
	return outcome.effect
}

// prepareEvent sets the event's store-assigned fields, including its timestamp.
func (w *eventWriter) prepareEvent(f *eventFold, s *pendingSubject) {
	txn, ev := w.txn, f.event()
	ev.Recorded = event.Recording{
		Index:  txn.index,
		At:     txn.recordedAt,
		Import: f.write.ImportNumber,
	}

	corrected := w.correct(f, s)
	dater := eventDater{
		txn:        txn,
		key:        f.key,
		subject:    s,
		event:      ev,
		sentAt:     ev.OccurredAt,
		isImported: f.write.Import,
		keepsTime:  f.write.Import || corrected.at != 0,
	}
	dater.date(w.tenant.Names)
	w.annotate(f, s, corrected)

	if ev.Kind == event.Retracted && w.retractions[f.key] == nil {
		eraser{txn: txn, key: f.key, subject: s, policy: w.tenant.Policy}.finish()
	}

	// A blocking event is never backdated here, because it would then deny less.
	if !ev.IsDenial() {
		f.backdatesReplays = dater.dateReplay()
	}

	// Flag the event as having the current semantics: earlier releases set neither Verbatim nor
	// Timed. Clear ev.Replaces on non-blocking events; replayPruner sets it for links later.
	// Events that a restore carries over from the replaced state keep these fields as they are.
	if !f.write.isRestored() {
		ev.Verbatim = ev.Kind == event.AttributesSet && (ev.Stamped || ev.Undated)
		ev.Timed = ev.Kind == event.Unlinked
		if !ev.IsDenial() {
			ev.Replaces = 0
		}

		// Imports are excluded: their rows aren't in time order, and they may be undone.
		if !f.write.Import {
			rules.NoteLinkArrival(ev, s.record, txn.now)
		}
	}
}

// foldIntoRecord applies the event to the subject's record, using the record alone, the cached
// summary of a long history, or the whole history. All must give the same result, because replicas
// may have different summaries cached.
func (w *eventWriter) foldIntoRecord(
	f *eventFold, s *pendingSubject, foldCtx rules.FoldContext, needsRefold bool,
) (foldOutcome, error) {
	ev := f.event()
	if ev.Kind == event.Retracted {
		return w.foldRetraction(f, s, foldCtx)
	}
	if needsRefold {
		return w.foldFromHistory(f, s, foldCtx)
	}

	needsHistory := rules.DependsOnHistory(ev, s.record) && !w.isPlainUse(f.key, s, ev) &&
		!w.isPlainRenewal(s, ev)

	// If this event moved stored replays to an earlier time, the history's summary has outdated
	// timestamps and can't be used.
	maySummarize := !f.backdatesReplays
	summaries := summarizer{txn: w.txn, key: f.key, subject: s}
	if maySummarize && needsHistory {
		summaries.loadOrSummarize(ev, foldCtx)
	}
	if maySummarize && s.hasSummary() {
		if outcome := summaries.foldWithSummary(f, foldCtx); outcome.fromSummary {
			return outcome, nil
		}
	}
	if needsHistory {
		return w.foldFromHistory(f, s, foldCtx)
	}

	outcome := foldOutcome{keep: true}
	s.record, outcome.effect = rules.Fold(s.record, *ev, foldCtx)
	return outcome, nil
}

// foldFromHistory loads the subject's history, and refolds it with the event.
func (w *eventWriter) foldFromHistory(
	f *eventFold, s *pendingSubject, foldCtx rules.FoldContext,
) (foldOutcome, error) {
	txn, ev := w.txn, f.event()

	isLate := ev.OccurredAt < s.record.Newest()
	if err := txn.loadToFold(f.key, s, isLate); err != nil {
		return foldOutcome{}, err
	}
	txn.loadSkippedRepeats(f.key, s, ev, foldCtx)
	history := txn.plainEvents(s.history)

	// Make sure that a new blocking event isn't mistaken for an identical retracted one. If Anna's
	// opt-out is retracted and she opts out again, the store may assign both the same time, but the
	// second must apply.
	//
	// renewIfRetracted handles events with an explicit timestamp, except under outdated rules.
	// Non-blocking events stay retracted, because no opt-out is lost that way.
	isNewEvent := !f.write.Import && (f.sentAt == 0 || txn.isOutdated())
	if isNewEvent && ev.IsDenial() {
		makeDistinctFromRetracted(ev, history)
	}
	if w.renewIfRetracted(f, retractionTargetsOf(history)) {
		txn.loadSkippedRepeats(f.key, s, ev, foldCtx)
		history = txn.plainEvents(s.history)
	}

	var outcome foldOutcome
	s.record, outcome.effect, outcome.keep = rules.FoldLate(s.record, history, *ev, foldCtx)
	s.summary = nil // the summary is now stale
	return outcome, nil
}

// addToLedger adds the event to the entry's changes, and returns it as it is stored.
func (w *eventWriter) addToLedger(f *eventFold, s *pendingSubject) storedEvent {
	ev := f.event()
	added := storedEvent{
		eventPosition: eventPosition{ev.OccurredAt, w.txn.index, f.ordinal},
		recordedAt:    w.txn.recordedAt,
		caller:        f.write.Caller,
		event:         ev,
	}

	// Track which write sent the event only if it is an import, because only imports can be undone.
	// An event that a restore carries over keeps its list of writes from the replaced state.
	if f.write.ImportNumber != 0 {
		added.recordings = f.write.recordings(f.position, w.txn.now)
	} else if f.write.original != nil {
		added.recordings = f.write.original.recordings
	}

	s.changes = append(s.changes, eventChange{event: added})
	if s.loaded {
		s.history = append(s.history, added)
	}
	return added
}

// removeErased starts or extends an erasure if the newly added event requires it. erasedBefore is
// the record's ErasedAt before that event.
func (w *eventWriter) removeErased(
	f *eventFold, s *pendingSubject, foldCtx *rules.FoldContext, erasedBefore consent.Time,
) {
	erasure := eraser{txn: w.txn, key: f.key, subject: s, policy: w.tenant.Policy}
	switch ev := f.event(); {
	case ev.Kind == event.Erased:
		if f.sentAt == 0 && f.write.ImportNumber == 0 {
			erasure.storeSaleHashes(foldCtx, erasedBefore)
		}
		erasure.begin(erasedBefore)
	case ev.Kind == event.Retracted:
		// Retracting the retraction of an erasure reinstates the erasure.
		w.eraseAfterRetraction(erasure)
	case mayExtendErasure(ev, s.record):
		erasure.extend()
	}
}

// mayExtendErasure reports whether folding event into record may have left more data to erase from
// the history.
func mayExtendErasure(ev *event.Event, record rules.Record) bool {
	switch ev.Kind {
	case event.Erased:
		return true
	case event.AttributesSet:
		// An attribute event dated before an erasure is kept if it holds a guardian's decision, the
		// only attribute that survives erasure. Its other attributes must still be erased.
		return ev.OccurredAt <= record.ErasedAt()
	default:
		// Any other event that an erasure covers is dropped by the fold, and never gets here.
		return false
	}
}

// dropEvent handles an event that isn't stored: a redundant replay, or an event that an erasure
// covers. It may still store a hash of the evidence, or record that this write sent the event too.
func (w *eventWriter) dropEvent(
	f *eventFold, s *pendingSubject, foldCtx rules.FoldContext, outcome foldOutcome,
) {
	txn, ev := w.txn, f.event()

	// The event isn't stored, but it may have moved stored replays to an earlier time. If so,
	// rebuild the record.
	if f.backdatesReplays {
		s.refold(txn.plainEvents(s.history), foldCtx)
	}

	// Store the erased event's evidence hash, so that a replay isn't mistaken for a new consent.
	if ev.OccurredAt <= s.record.ErasedAt() {
		eraseEvidence(txn, f.key, s, ev, nil)
	}

	// Record on the stored duplicate that this write sent it too, so that it survives an undo of
	// the import that first stored it. The folds without a full refold have already done so.
	if outcome.fromSummary || ev.Kind == event.Retracted {
		return
	}
	if original := foldCtx.IndexOfOriginal(txn.plainEvents(s.history), *ev); original >= 0 {
		s.addRecordings(&s.history[original], f.write.recordings(f.position, txn.now)...)
	}
}

// shouldSummarize reports whether to keep a summary of the history that is loaded now, so that the
// subject's next event needn't load it.
func (w *eventWriter) shouldSummarize(
	key Key, s *pendingSubject, ev *event.Event, hadSummary bool,
) bool {
	isUse := ev.Kind == event.Used
	switch {
	case !s.loaded || s.summary != nil:
		return false
	case !isUse && w.txn.hasHashes(key, s):
		// If hashes of the subject's erased evidence are stored, only Used events can be folded
		// from a summary.
		return false
	case ev.OccurredAt >= newestNonLink(s.history):
		// The event is in time order, not counting Linked events. Most such events can be folded
		// from a summary.
		return true
	default:
		// The event is out of order, so a summary helps only if it is a Used or blocking event. If
		// there already was a summary, it couldn't handle this event, so don't rebuild it.
		return !hadSummary && (isUse || ev.IsDenial())
	}
}

// newestNonLink returns the time of a history's newest event other than a link, or zero.
func newestNonLink(history []storedEvent) (newest consent.Time) {
	for i := range history {
		if history[i].event.Kind != event.Linked {
			newest = max(newest, history[i].at)
		}
	}
	return newest
}

// isPlainUse reports whether an event is a new Used event that references no consent, and so needs
// no history. This is a hot path: each person has hundreds of Used events, and one call covers many
// people.
func (w *eventWriter) isPlainUse(key Key, s *pendingSubject, use *event.Event) bool {
	switch {
	case use.Kind != event.Used || use.Undated || use.OccurredAt <= s.record.Newest():
		// The history is required for an undated Used event, which may replay an earlier import,
		// and for an out-of-order one, which must be folded among the earlier events.
		return false
	case s.hasSummary():
		// Applying the event directly to the record would leave the history's summary stale.
		return false
	case len(s.newHashes) > 0 || w.txn.hasHashes(key, s):
		// The event may reference a removed consent, of which only a hash remains.
		return false
	}

	if s.consents == nil {
		isConsent := func(kind event.Kind) bool { return kind == event.Granted }
		s.consents = new(w.txn.eventsOfKind(key, isConsent))
	}
	isNamed := func(stored storedEvent) bool {
		return stored.event.Evidence.Reference == use.Evidence.Reference
	}
	return !slices.ContainsFunc(*s.consents, isNamed) &&
		!slices.ContainsFunc(s.changes, func(c eventChange) bool { return isNamed(c.event) })
}

// isPlainRenewal reports whether an event renews an objection, and is out of order only because the
// signal's other objections have the same time. Their order doesn't matter, so it needs no history.
// This is a hot path: a browser sends Global Privacy Control with every page view.
func (w *eventWriter) isPlainRenewal(s *pendingSubject, ev *event.Event) bool {
	if w.txn.predatesCorrections() || !isRenewedObjection(ev) {
		return false
	}

	isLast := ev.OccurredAt == s.record.Newest() && ev.OccurredAt > s.before.Newest()
	if !isLast || s.hasSummary() {
		return false
	}

	return !slices.ContainsFunc(s.changes, func(c eventChange) bool {
		other := c.event.event
		isSibling := isRenewedObjection(other) && (other.Objection != ev.Objection ||
			!slices.Equal(other.Scope.Permissions, ev.Scope.Permissions))
		return other.OccurredAt == ev.OccurredAt && !isSibling
	})
}

func isRenewedObjection(ev *event.Event) bool {
	return ev.Kind == event.Objected && ev.Replaces != 0 && !ev.Undated
}

// foldContext returns the context for folding a subject's events.
func (txn *entryTxn) foldContext(
	key Key, s *pendingSubject, t *policy.Tenant,
) rules.FoldContext {
	return rules.FoldContext{
		Tenant:            t.Number,
		Names:             t.Names,
		Index:             txn.index,
		Rules:             txn.rulesOf(s),
		StoredTime:        txn.erasedAt(key, s),
		ErasedSubmissions: txn.erasedForms(key, s),
	}
}
