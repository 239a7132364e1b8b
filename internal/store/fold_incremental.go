package store

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// A write's late events can't always be folded as a batch (see fold_batch.go): the history may be
// too long, or the events too recent. They then share a rules.IncrementalFold, which has the same
// results as refolding the history for each event.

// incrementalFactor times minSummarized is the minimum length of a history that is folded
// incrementally. A shorter history gets a summary instead: see summarizeLoaded.
const incrementalFactor = 40

// incrementalFolds holds the incremental folds of one write. A nil value marks a subject whose
// remaining events must be folded in another way.
type incrementalFolds map[Key]*rules.IncrementalFold

// begin starts an incremental fold of a subject's loaded history, if that is possible.
func (folds incrementalFolds) begin(
	txn *entryTxn, key Key, history []event.Event, foldCtx rules.FoldContext,
) {
	_, wasTried := folds[key]
	if !wasTried && canFoldIncrementally(txn, key) {
		folds[key] = rules.NewIncrementalFold(txn.subject(key).record, history, foldCtx)
	}
}

// canFoldIncrementally reports whether a subject's loaded history qualifies for an incremental
// fold. rules.NewIncrementalFold checks its events.
func canFoldIncrementally(txn *entryTxn, key Key) bool {
	switch s := txn.subject(key); {
	case len(s.history) < incrementalFactor*txn.minSummarized:
		return false
	case len(s.history) > maxLateHistory:
		// The intermediate records would take too much memory.
		return false
	case txn.isOutdated():
		// foldOldReplay may add events to the history.
		return false
	default:
		mayReplayRemoved := len(s.newHashes) > 0 || txn.hasHashes(key, s)
		return !mayReplayRemoved
	}
}

// add applies an event to its subject's record. It returns the zero outcome if the subject has no
// incremental fold that supports the event.
func (folds incrementalFolds) add(txn *entryTxn, f *eventFold, s *pendingSubject) foldOutcome {
	fold, ev := folds[f.key], f.event()
	if fold == nil {
		return foldOutcome{}
	}

	refoldedBefore := fold.Refolded()
	record, outcome, ok := fold.Add(s.record, *ev)
	txn.budget.refolded += fold.Refolded() - refoldedBefore
	_ = txn.checkBudget() // the error is stored in txn.err

	if !ok || altersLoadedHistory(ev, s) {
		folds[f.key] = nil
		return foldOutcome{}
	}
	return s.setIncremental(record, outcome, f, txn.now)
}

// setIncremental stores the result of a fold whose events are those of the loaded history.
func (s *pendingSubject) setIncremental(
	record rules.Record, outcome rules.LateOutcome, f *eventFold, now consent.Time,
) foldOutcome {
	s.record = record
	s.summary = nil // the summary is now stale
	if !outcome.Keep {
		s.addRecordings(&s.history[outcome.ReplayOf], f.write.recordings(f.position, now)...)
	}
	return foldOutcome{effect: outcome.Effect, keep: outcome.Keep, isIncremental: true}
}

// altersLoadedHistory reports whether folding an event may change the loaded history other than by
// adding that event. An incremental fold would miss such a change.
func altersLoadedHistory(ev *event.Event, s *pendingSubject) bool {
	mayRemoveReplay := ev.Replaces != 0 || ev.CanBeReplaced()
	mayBackdate := len(s.newHashes) > 0
	needsSkippedRepeats := s.run.covers(ev.OccurredAt)
	return mayRemoveReplay || mayBackdate || needsSkippedRepeats
}
