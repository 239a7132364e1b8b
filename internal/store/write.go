package store

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// applyWrite writes events, unless the same request has already written them.
func applyWrite(txn *entryTxn, command *decodedCommand) Result {
	write, payload := command.Write, command.payload
	first, found, err := firstOutcome(txn, write.RequestID, payload)
	if err != nil {
		return Result{Err: err}
	}
	if found {
		return writeResult(txn, first)
	}

	restore := txn.state.pendingRestore
	if err := restore.refusal(write); err != nil {
		return Result{Err: err}
	}

	recordRestores(txn)
	effects, err := txn.retention.writeNew(txn, write)
	if err != nil {
		return Result{Err: err}
	}
	written := txn.recordOutcome(write.RequestID, outcome{payload: payload, effects: effects})

	if restore != nil {
		restore.writes.accept(command, &written)
	}
	return writeResult(txn, written)
}

// writeResult returns the result of a write, given its outcome from this entry or an earlier one.
func writeResult(txn *entryTxn, o outcome) Result {
	revision := consent.Revision{Epoch: txn.meta.epoch, Index: o.index}
	return Result{Revision: revision, Stamp: o.stamp, Effects: o.effects}
}

// pendingWrite is a write that is being applied.
type pendingWrite struct {
	*WriteCommand

	// original is the stored event to copy, if this write carries an event over from the state that
	// a restore replaces. The write then contains only that event, which keeps its flags and its
	// undo metadata (storedEvent.recordings).
	original *storedEvent
}

// isRestored reports whether the write carries an existing event over into a restored state. An
// event with a zero recordedAt is treated as a new write, as in the releases that stored it.
func (w pendingWrite) isRestored() bool { return w.original != nil && w.original.recordedAt != 0 }

// writeEvents atomically folds a write's events into their subjects, and sets their timestamps. It
// returns the effect of each event, or the reason for rejecting the write.
func writeEvents(txn *entryTxn, write *WriteCommand) ([]event.Effect, error) {
	return pendingWrite{WriteCommand: write}.apply(txn)
}

// apply implements writeEvents for both new and restored events. All validation happens before the
// first event is folded.
func (w pendingWrite) apply(txn *entryTxn) (_ []event.Effect, err error) {
	if err := txn.retention.checkName(w.Tenant); err != nil {
		return nil, err
	}

	if w.WriteCommand, err = admitImported(txn, w.WriteCommand); err != nil {
		return nil, err
	}

	changesLinks := w.changesLinks()
	links := linkResolver{txn: txn, events: w.Events, isRestored: w.isRestored()}
	if changesLinks {
		if err := links.check(); err != nil {
			return nil, err
		}
	}

	tenant, err := tenantWithNames(txn, w.WriteCommand)
	if err != nil {
		return nil, err
	}

	// The write can't be rejected after this point.
	writer := eventWriter{
		txn:         txn,
		write:       w,
		tenant:      tenant,
		retractions: map[Key]*retractionRun{},
	}
	effects, deferred := writer.foldEvents(links.exists)
	if changesLinks {
		links.resolve(effects)
	}
	writer.foldEach(deferred, effects)
	return effects, nil
}

// admitImported checks a write against the state of its import. It returns the write to apply, or
// consent.ErrImportUndone.
func admitImported(txn *entryTxn, write *WriteCommand) (*WriteCommand, error) {
	if write.ImportNumber == 0 {
		return write, nil
	}

	switch imported := txn.importOf(write.ImportNumber); {
	case imported == nil:
		// A restore removed the import while it was running. Recreate it, so that it can be undone.
		txn.imports[write.ImportNumber] = &importState{tenant: write.Tenant, changed: true}
		return write, nil
	case imported.undoneAt == 0:
		return write, nil
	case !write.OnlyDenies():
		return nil, consent.ErrImportUndone
	default:
		// The import was undone, but blocking events are never rejected. Write them as ordinary
		// events, because the undo may already have processed their subjects.
		plain := *write
		plain.ImportNumber = 0
		plain.Rows = nil
		return &plain, nil
	}
}

// changesLinks reports whether any event of the write may change which ids are linked.
func (w *WriteCommand) changesLinks() bool {
	for i := range w.Events {
		if w.Events[i].Event.Kind.ChangesLinks() {
			return true
		}
	}
	return false
}
