package cluster

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// errStopped answers entries after one that couldn't be applied. Continuing after that one would
// make this replica differ from the others.
var errStopped = errors.New("this replica has stopped applying the log")

// errRestoring refuses a snapshot while a backup is being restored through the log: after a crash,
// the restore is repeated from there.
var errRestoring = errors.New("a backup is being restored: take the snapshot after it")

// fsm applies the log to the store. Raft calls it from one goroutine.
type fsm struct {
	store    *store.Store
	failStop *failStop
	times    *entryProgress
	dir      *dataDir // has slowEntryFile; may be nil
	stopped  bool     // after an entry that couldn't be applied
}

// slowEntryFile describes the entry that is being applied, if that takes longer than slowEntry. So
// the next start can tell why the process was killed.
const slowEntryFile, slowEntry = "slow-entry", 250 * time.Millisecond

func (f *fsm) ApplyBatch(logs []*raft.Log) []any { return mapped(logs, f.Apply) }

// Apply returns the results of an entry's commands, or an error.
func (f *fsm) Apply(l *raft.Log) any {
	if f.stopped {
		return errStopped
	}
	f.times.commit(l.Index)
	if l.Type != raft.LogCommand {
		f.store.Advance(l.Index)
		return nil
	}
	if f.dir != nil {
		defer f.noteSlow(l.Index)()
	}
	results, err := f.store.Apply(l.Index, l.Data)
	if err != nil {
		return f.halt(err) // the error names the index
	}
	return results
}

// noteSlow writes slowEntryFile after slowEntry, unless applied is called before. Only a message
// depends on the file, so its errors are ignored.
func (f *fsm) noteSlow(index uint64) (applied func()) {
	noted := make(chan struct{})
	timer := time.AfterFunc(slowEntry, func() {
		defer close(noted)
		text := fmt.Sprintf("entry %d", index)
		if id := f.store.Reading(); id != nil {
			text += fmt.Sprintf(", for which it read the history of the pseudonym %s", id)
		}
		_ = f.dir.write(slowEntryFile, text)
	})
	return func() {
		if !timer.Stop() {
			<-noted
			_ = f.dir.fs.Remove(f.dir.join(slowEntryFile))
		}
	}
}

// halt stops applying entries for good. The log isn't truncated any more.
func (f *fsm) halt(err error) error {
	f.stopped = true
	f.failStop.report(err)
	return err
}

// Snapshot takes no time: the state is in the ledger already, and only has to be synced.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped {
		return nil, errStopped
	}
	if f.store.Restoring() {
		return nil, errRestoring
	}
	return snapshot.New(f.store), nil
}

// Restore reads the stream of another replica's snapshot.
func (f *fsm) Restore(stream io.ReadCloser) error {
	if err := snapshot.Restore(f.store, stream); err != nil {
		return f.halt(fmt.Errorf("restoring a snapshot: %w", err))
	}
	return nil
}
