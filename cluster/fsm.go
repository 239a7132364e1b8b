package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// errStopped is returned for all entries after one that couldn't be applied. Applying them would
// make this replica diverge.
var errStopped = errors.New("this replica has stopped applying the log")

// errRestoring rejects snapshots during a restore. A snapshot would truncate log entries that are
// needed to replay the restore after a crash.
var errRestoring = errors.New("a backup is being restored: take the snapshot when the restore " +
	"has finished")

// fsm applies the log to the store. Raft calls it from one goroutine.
type fsm struct {
	store    *store.Store
	failStop *failstop.Guard
	progress *proposal.Progress // may be nil
	timer    *applyTimer        // may be nil
	dir      *datadir.Dir       // the directory for slowEntryFile; may be nil
	applied  appliedRange
	stopped  bool // set once an entry fails to apply
}

// If applying an entry takes longer than slowEntry, a description of the entry is written to
// slowEntryFile. If the process is killed, the next start reports the entry as the likely cause.
const (
	slowEntryFile = "slow-entry"
	slowEntry     = 250 * time.Millisecond
)

// ApplyBatch calls Apply for each entry in order, and returns the responses.
func (f *fsm) ApplyBatch(entries []*raft.Log) []any { return mapped(entries, f.Apply) }

// Apply returns the results of an entry's commands, or an error.
func (f *fsm) Apply(entry *raft.Log) any {
	if f.stopped {
		return errStopped
	}
	f.progress.NoteCommitted(entry.Index)
	f.applied.extend(entry.Index)

	// A membership change has no commands, but it can be a read index, so the store's applied index
	// must advance past it.
	if entry.Type != raft.LogCommand {
		f.store.Advance(entry.Index)
		return nil
	}

	if f.dir != nil {
		applied := f.noteSlow(entry.Index)
		defer applied()
	}
	f.timer.begin()
	results, err := f.store.Apply(entry.Index, entry.Data)
	f.timer.end()
	if err != nil {
		return f.halt(err) // the error names the index
	}
	return results
}

// noteSlow starts a timer that writes slowEntryFile. The returned function cancels the timer or
// removes the file. Errors are ignored, because the file is only used for diagnostics.
func (f *fsm) noteSlow(index uint64) (applied func()) {
	written := make(chan struct{})
	timer := time.AfterFunc(slowEntry, func() {
		defer close(written)

		text := fmt.Sprintf("entry %d", index)
		if id := f.store.LastHistoryRead(); id != nil {
			text += fmt.Sprintf(", for which it read the history of the pseudonym %s", id)
		}
		_ = f.dir.Write(slowEntryFile, text)
	})

	return func() {
		wasInTime := timer.Stop()
		if !wasInTime {
			<-written
			_ = f.dir.Remove(slowEntryFile)
		}
	}
}

// halt permanently stops applying entries and truncating the log.
func (f *fsm) halt(err error) error {
	f.stopped = true
	f.failStop.Report(err)
	return err
}

// Snapshot implements raft.FSM. It is cheap, because the ledger already contains the state and only
// needs to be synced.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	switch {
	case f.stopped:
		// Refuse the snapshot, which would let Raft truncate the entry that failed to apply.
		return nil, errStopped
	case f.store.Restoring():
		return nil, errRestoring
	default:
		return snapshot.New(f.store), nil
	}
}

// Restore installs a snapshot streamed from another replica.
func (f *fsm) Restore(stream io.ReadCloser) error {
	f.applied.clear()
	err := snapshot.Restore(f.store, stream)
	switch {
	case errors.Is(err, context.Canceled):
		// A shutdown isn't a failure. The next start installs the snapshot.
		f.stopped = true
		return err
	case err != nil:
		return f.halt(fmt.Errorf("restoring a snapshot: %w", err))
	default:
		return nil
	}
}
