package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// summaryBuilder summarizes a history event by event, so that a long history takes little memory.
type summaryBuilder struct {
	historySummary
	key       Key
	record    rules.Record  // the fold of the events so far
	newest    []event.Event // events with the latest timestamp folded so far
	next      []byte        // ledger key at which reading resumes
	retracted map[event.ID]bool
}

// newSummaryBuilder returns a builder at the start of a history. It reads the retractions first,
// because they follow their targets.
func newSummaryBuilder(events *eventReader, key Key) *summaryBuilder {
	b := &summaryBuilder{
		historySummary: historySummary{entries: map[Key]rules.SummaryEntry{}},
		key:            key,
		next:           subjectPrefix(nil, key),
		retracted:      map[event.ID]bool{},
	}

	retractions := events.plainEvents(events.eventsOfKind(key, isRetraction))
	retractedBy := rules.Retractions(retractions)
	for i := range retractions {
		// A retracted retraction has no effect.
		if retractedBy[i] < 0 {
			b.retracted[retractions[i].Retraction.Of] = true
		}
	}
	return b
}

// loadOrSummarize prepares a subject for an event that needs the history. It loads a short history,
// and summarizes a long one.
func (z summarizer) loadOrSummarize(ev *event.Event, foldCtx rules.FoldContext) {
	txn, key, s := z.txn, z.key, z.subject

	// An out-of-order event that may grant a permission can't be folded from a summary.
	mayAllow := ev.Kind != event.Used && !ev.IsDenial()
	isLate := ev.OccurredAt < s.record.Newest()
	if s.loaded || s.summary != nil || (isLate && mayAllow) {
		return
	}

	// If the history is too long for a dry run's budget but is queued for BuildSummaries, report
	// errSummaryPending instead: a retry may succeed once the summary exists.
	cache := &txn.state.histories
	defer func() {
		isTooLong := errors.Is(txn.err, consent.ErrLongHistory)
		if isTooLong && slices.Contains(cache.pendingSummaries(), key) {
			txn.err = errSummaryPending
		}
	}()

	// Load the history if it is short. Otherwise summarize it, which is impossible if the subject
	// has evidence hashes (kept to detect replays of removed events).
	txn.loadHistories(4*txn.minSummarized, key)
	if s.loaded || len(s.newHashes) > 0 || txn.hasHashes(key, s) {
		return
	}

	// A summary that the event can't use would take the budget that the refold needs.
	if isLate && ev.IsDenial() && z.isNewBeforeConsent(ev.OccurredAt) {
		return
	}

	// If BuildSummaries is partway through this subject, continue its work. A preview must start
	// afresh, because it doesn't hold the apply lock.
	var builder *summaryBuilder
	if !txn.isPreview && cache.building != nil && cache.building.key == key {
		builder = cache.building
		cache.building = nil
	} else {
		builder = newSummaryBuilder(&txn.eventReader, key)
	}

	// Use the summary only if it reproduces the subject's record.
	ok, _ := builder.read(txn, s, foldCtx, unlimited)
	if ok && builder.record.EqualExceptRevision(s.record) {
		s.setSummary(&builder.historySummary)
	}
}

// isNewBeforeConsent reports whether the ledger has a consent after the given time, and no event at
// that time. A blocking event with that time then needs the history: it isn't an exact replay, and
// must not cancel that consent.
func (z summarizer) isNewBeforeConsent(at consent.Time) (found bool) {
	// The search has its own budget, so that it never gets a write rejected. Its errors are
	// ignored, because the summary or the refold reads the same events.
	events := eventReader{reader: z.txn.reader, budget: costBudget{isLimited: true}}
	if len(events.eventsAt(z.key, z.subject.changes, at)) > 0 {
		return false
	}

	isConsent := func(kind event.Kind) bool { return kind == event.Granted }
	events.eachEventFrom(z.key, at, isConsent, func(storedEvent) error {
		found = true
		return errStop
	})
	return found
}

// read adds up to limit events from the ledger to the summary, and then the subject's uncommitted
// events in txn. ok is false if the history can't be summarized, as after an erasure. more is true
// if events remain.
func (b *summaryBuilder) read(
	txn *entryTxn, s *pendingSubject, foldCtx rules.FoldContext, limit int,
) (ok, more bool) {
	ok = true
	entryChanges := s.changes // saved now, because markStamped below may append to it
	txn.eachEvent(b.next, nil, func(stored storedEvent) error {
		limit--
		if limit < 0 || !ok {
			return errStop
		}
		b.next = append(eventKey(nil, b.key, stored.eventPosition), 0)

		s.markStamped(&stored)
		if stored.event.Kind.ChangesLinks() {
			b.links = append(b.links, stored)
		}
		ok = b.add(txn, nil, new(stored.recorded().ToFold()), foldCtx)
		return txn.charge(costSummarized * max(1, len(stored.event.Scope.Permissions)))
	})

	// A summary supports only appended events, not changes to existing ones.
	for i := range entryChanges {
		change := &entryChanges[i]
		isNew := !change.removed && change.event.index == txn.index
		ok = ok && isNew && b.add(txn, s.changes, change.event.event, foldCtx)
	}
	return ok && txn.err == nil, limit < 0
}

// add adds the next event to the summary, and reports whether it succeeded. changes holds earlier
// events that aren't in the ledger yet.
func (b *summaryBuilder) add(
	txn *entryTxn, changes []eventChange, ev *event.Event, foldCtx rules.FoldContext,
) bool {
	// Events must be in time order, and the rules must not change during the build.
	wasRefolded := len(b.record) > 0 && b.record.FoldedBy() != foldCtx.Rules
	if ev.OccurredAt < b.record.Newest() || wasRefolded {
		return false
	}
	if ev.OccurredAt > b.record.Newest() {
		b.newest = b.newest[:0]
	}

	// Give up on a retraction that newSummaryBuilder didn't account for, because its target may
	// already be folded.
	retracts := ev.Kind == event.Retracted
	if retracts && !b.retracted[ev.Retraction.Of] {
		return false
	}

	pseudonyms := txn.state.pseudonyms
	entries := pseudonyms.entriesOf(ev, b.entries)

	// A retraction and its target cancel out, so fold both as no-ops.
	if retracts || (len(b.retracted) > 0 && b.retracted[ev.ID()]) {
		// Retracting a link may restore the one it replaced. Detecting that needs the full history:
		// see internal/rules/fold_links.go.
		if ev.Replaces != 0 {
			return false
		}

		b.record = rules.FoldRetracted(b.record, *ev, foldCtx, entries)
		b.newest = append(b.newest, *ev)
		pseudonyms.putEntries(b.entries, entries)
		return true
	}

	eventsAt := func(at consent.Time) []event.Event {
		if at == ev.OccurredAt {
			return b.newest // the ledger would also return events that b hasn't reached yet
		}
		return txn.plainEvents(txn.eventsAt(b.key, changes, at))
	}
	record, _, originalAt, ok := rules.FoldWithSummary(
		b.record, *ev, foldCtx, entries, eventsAt)
	b.record = record
	b.newest = append(b.newest, *ev)
	pseudonyms.putEntries(b.entries, entries)

	// Give up if FoldWithSummary dropped the event as an exact replay. The event is in the history,
	// so the summary would be incomplete.
	return ok && originalAt == 0
}

// BuildSummaries summarizes long histories concurrently with checks and writes, so that no write
// has to do it. The first call reads the whole ledger to find them, and may compact it. Later calls
// summarize the histories that have grown or changed since.
func (s *Store) BuildSummaries(ctx context.Context) error {
	return s.withState(func(st *state) error {
		if st.histories.isScanned {
			return s.buildPendingSummaries(ctx, st)
		}

		// Compact first if more than a third of the data is in level 0, whose many overwritten
		// values would slow down the scan.
		metrics := st.ledger.db.Metrics()
		if 3*metrics.Levels[0].TablesSize > metrics.Total().TablesSize {
			if err := st.ledger.compact(ctx); err != nil {
				return err
			}
		}

		err := s.scanHistories(ctx, st)
		return cmp.Or(err, s.buildPendingSummaries(ctx, st))
	})
}

// scanHistories counts each subject's events in the ledger. This finds the histories that need a
// summary.
func (s *Store) scanHistories(ctx context.Context, st *state) error {
	loop := s.options.Pacer.Loop()
	var subject Key
	var length, scanned int
	err := scanPrefix(st.ledger.db, []byte{prefixEvent}, func(key, _ []byte) error {
		if next := decodeKey(key[1:]); next != subject {
			subject = next
			length = 0
		}
		length++
		if length == MaxUntestedEvents {
			st.histories.setLength(subject, historyLength{events: length})
		}

		// Build pending summaries periodically during the scan, because a write may be waiting for
		// one.
		loop.Pace()
		scanned++
		if scanned%maxLateHistory == 0 {
			return s.buildPendingSummaries(ctx, st)
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	st.histories.endScan()
	return nil
}

// buildPendingSummaries summarizes the long histories that were found so far.
func (s *Store) buildPendingSummaries(ctx context.Context, st *state) (err error) {
	for _, key := range st.histories.takeSampled() {
		st.lengthOf(key) // caches the length
	}
	for _, key := range st.histories.pendingSummaries() {
		err = cmp.Or(err, s.buildSummary(ctx, st, key))
	}
	return err
}

// buildSummary summarizes a history incrementally, so that log entries can be applied between
// steps.
func (s *Store) buildSummary(ctx context.Context, st *state, key Key) error {
	builder := newSummaryBuilder(&eventReader{reader: st.ledger.db}, key)
	for isFirst := true; ctx.Err() == nil; isFirst = false {
		began := time.Now()
		if more, err := s.buildStep(st, builder, isFirst); !more {
			return err
		}
		time.Sleep(min(time.Since(began), time.Millisecond)) // let entries take the lock
	}
	return ctx.Err()
}

// summarizedAtOnce is the number of events in one step, which takes about a millisecond.
const summarizedAtOnce = 200

// buildStep adds the next batch of events to a summary, and publishes it once it is complete.
func (s *Store) buildStep(st *state, builder *summaryBuilder, isFirst bool) (more bool, err error) {
	s.applying.Lock()
	defer s.applying.Unlock()

	if isFirst {
		st.histories.building = builder
	} else if st.histories.building != builder {
		// Stop: a log entry has taken over the build, or invalidated it by changing earlier events.
		return false, nil
	}

	// Read the subject through a throwaway transaction, to see the same state as the next log entry
	// would.
	key := builder.key
	txn := newEntryTxn(st, s.applied.get()+1, EntryTimes{}, false, 0)
	subject := txn.subject(key)
	tenant := txn.tenantsByNumber()[subject.record.Tenant()]

	// Skip the subject if a write has built its summary in the meantime. It also can't be
	// summarized if it has evidence hashes (kept to detect replays of removed events), or was
	// folded under a rules version that is no longer supported.
	ok := false
	needsSummary := tenant != nil && subject.summary == nil
	hasKnownRules := subject.record.FoldedBy() >= version.OldestFold
	if needsSummary && hasKnownRules && !txn.hasHashes(key, subject) {
		foldCtx := txn.foldContext(key, subject, tenant)
		ok, more = builder.read(txn, subject, foldCtx, summarizedAtOnce)
	}
	if ok && more {
		return true, nil
	}

	// Use the summary only if it reproduces the subject's record. Record the attempt either way, so
	// that a failed build isn't repeated for the same history.
	if ok && builder.record.EqualExceptRevision(subject.record) {
		subject.setSummary(&builder.historySummary)
		st.histories.publish(s.applied.get(), txn.subjects)
	}
	st.histories.building = nil
	st.histories.setLength(key, historyLength{isAttempted: true})
	return false, txn.err
}
