package store

import "github.com/consentd/consentd/consent"

// A write's late events can't always be folded as a batch (see fold_batch.go): the history may be
// too long, or the events too recent. They then share a consent.IncrementalFold, which has the same
// results as refolding the history for each event.

// incrementalFactor times minSummarized is the minimum length of a history that is folded
// incrementally. A shorter history gets a summary instead: see summarizeLoaded.
const incrementalFactor = 40

// incrementalFolds holds the incremental folds of one write. A nil value marks a subject whose
// remaining events must be folded in another way.
type incrementalFolds map[Key]*consent.IncrementalFold

// begin starts an incremental fold of a subject's loaded history, if that is possible.
func (folds incrementalFolds) begin(
	txn *entryTxn, key Key, history []consent.Event, foldCtx consent.FoldContext,
) {
	s := txn.subject(key)
	_, wasTried := folds[key]
	switch {
	case wasTried, len(history) < incrementalFactor*txn.minSummarized:
	case len(history) > maxLateHistory:
		// The intermediate records would take too much memory.
	case s.run.leftOut, txn.isOutdated():
		// loadSkippedRepeats or foldOldReplay may add events to the history.
	case len(s.newHashes) > 0, txn.hasHashes(key, s):
		// An event may replay a removed one.
	default:
		folds[key] = consent.NewIncrementalFold(s.record, history, foldCtx)
	}
}

// add applies an event to its subject's record. It returns the zero outcome if the subject has no
// incremental fold that supports the event.
func (folds incrementalFolds) add(txn *entryTxn, f *eventFold, s *pendingSubject) foldOutcome {
	fold, event := folds[f.key], f.event()
	if fold == nil {
		return foldOutcome{}
	}

	refoldedBefore := fold.Refolded()
	record, outcome, ok := fold.Add(s.record, *event)
	txn.budget.refolded += fold.Refolded() - refoldedBefore
	_ = txn.charge(0) // the error is stored in txn.err

	// A renewed opt-out removes an event from the history, and a new hash may backdate one.
	if !ok || event.Replaces != 0 || len(s.newHashes) > 0 {
		folds[f.key] = nil
		return foldOutcome{}
	}

	s.record = record
	s.summary = nil // the summary is now stale
	if !outcome.Keep {
		s.addRecordings(&s.history[outcome.ReplayOf], f.write.recordings(f.position, txn.now)...)
	}
	return foldOutcome{effect: outcome.Effect, keep: outcome.Keep, isIncremental: true}
}
