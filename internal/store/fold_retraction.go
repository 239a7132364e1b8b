package store

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// retractionRun holds what the consecutive retractions of a subject in one write share, so that
// only the first one reads the whole history. Any other change to that history ends the run.
type retractionRun struct {
	fold *rules.RetractionFold
	// erasedAt is the time of the erasure that has nothing left to remove, or zero.
	erasedAt consent.Time
}

// continuesWith reports whether the subject's next event can join the run.
func (r *retractionRun) continuesWith(ev *event.Event, s *pendingSubject) bool {
	return ev.Kind == event.Retracted && r.erasedAt == s.record.ErasedAt()
}

// foldRetraction applies a retraction to the subject's record.
func (w *eventWriter) foldRetraction(
	f *eventFold, s *pendingSubject, foldCtx rules.FoldContext,
) (foldOutcome, error) {
	txn, ev := w.txn, f.event()

	// The loaded history may be about to change: see foldOldReplay and loadSkippedRepeats.
	run := w.retractions[f.key]
	isFirst := run == nil || txn.isOutdated() || s.run.covers(ev.OccurredAt)
	if isFirst {
		// Treat a retraction as out of order, because it cancels an earlier event.
		if err := txn.loadToFold(f.key, s, true); err != nil {
			return foldOutcome{}, err
		}
		txn.loadSkippedRepeats(f.key, s, ev, foldCtx)

		foldCtx.StoredTime = memoized(foldCtx.StoredTime)
		run = &retractionRun{fold: rules.NewRetractionFold(txn.plainEvents(s.history), foldCtx)}
		w.retractions[f.key] = run
	}

	refoldedBefore := run.fold.Refolded()
	record, outcome := run.fold.Add(s.record, *ev)
	if !isFirst { // loadToFold has charged the first fold
		txn.budget.refolded += run.fold.Refolded() - refoldedBefore
	}

	s.record = record
	s.summary = nil // the summary is now stale
	if !outcome.Keep {
		s.addRecordings(&s.history[outcome.ReplayOf], f.write.recordings(f.position, txn.now)...)
	}
	return foldOutcome{effect: outcome.Effect, keep: outcome.Keep}, txn.checkBudget()
}

// memoized returns a storedTime that reads each key from the ledger only once. A run refolds some
// events many times, and the stored times don't change meanwhile.
func memoized(storedTime func(rules.LookupKey) consent.Time) func(rules.LookupKey) consent.Time {
	known := map[rules.LookupKey]consent.Time{}
	return func(key rules.LookupKey) consent.Time {
		at, isKnown := known[key]
		if !isKnown {
			at = storedTime(key)
			known[key] = at
		}
		return at
	}
}

// eraseAfterRetraction removes the events that the subject's erasure covers, unless an earlier
// retraction of the run has found none.
func (w *eventWriter) eraseAfterRetraction(e eraser) {
	run, s := w.retractions[e.key], e.subject
	if run.erasedAt == s.record.ErasedAt() {
		return
	}

	changesBefore := len(s.changes)
	e.extend()
	run.erasedAt = s.record.ErasedAt()
	if len(s.changes) > changesBefore {
		delete(w.retractions, e.key)
	}
}
