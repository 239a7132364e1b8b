package raftfix

import (
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// overlappingLog lets a leader replicate entries while it syncs them (Raft thesis, section 10.2.1).
// Raft replicates only after StoreLogs has returned, so a write would wait for two disks in
// sequence.
//
// StoreLogs therefore returns before a leader's sync has ended, and Raft counts the leader toward
// the quorum too early. Three rules keep an unsynced entry from being committed or acknowledged:
//
//  1. Raft gets a follower's acknowledgment only once the leader has synced the same entries. With
//     two or more voters, every commit needs such an acknowledgment.
//  2. A sole voter syncs before StoreLogs returns. So does a leader that changes the voters.
//  3. Every other write waits for the sync. Raft stores a new term before it votes or accepts
//     another leader's entries, so a former leader never vouches for an unsynced entry.
//
// A committed entry is thus on the disks of a quorum that includes the leader. The thesis also lets
// the followers commit without the leader, but the leader's ledger could then be ahead of its log.
type overlappingLog struct {
	Log
	raft   *raftRef
	failed func(error) // see Ledger.Failed

	// unsynced is the write in progress, or nil. A failed write stays here forever, because Raft
	// assumes that the log has its entries.
	unsynced atomic.Pointer[backgroundWrite]
}

// backgroundWrite is a write of consecutive entries that outlives its call of StoreLogs.
type backgroundWrite struct {
	entries []*raft.Log
	done    chan struct{}
	err     error // set before done is closed
}

// StoreLogs implements raft.LogStore. Only Raft's main loop calls it.
func (l *overlappingLog) StoreLogs(entries []*raft.Log) error {
	if err := l.waitAllSynced(); err != nil {
		return err
	}
	if !l.mayOverlap(entries) {
		return l.Log.StoreLogs(entries)
	}

	write := &backgroundWrite{entries: entries, done: make(chan struct{})}
	l.unsynced.Store(write)
	go l.sync(write)
	return nil
}

// StoreLog implements raft.LogStore.
func (l *overlappingLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// mayOverlap reports whether the entries are a leader's commands, which can't be committed without
// a follower.
func (l *overlappingLog) mayOverlap(entries []*raft.Log) bool {
	isNoCommand := func(entry *raft.Log) bool { return entry.Type != raft.LogCommand }
	if !l.raft.is(raft.Leader) || len(entries) == 0 || slices.ContainsFunc(entries, isNoCommand) {
		return false
	}

	voters := 0
	for _, member := range l.raft.Load().GetConfiguration().Configuration().Servers {
		if member.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters > 1
}

// sync stores the entries of a write. A failure is fatal, because Raft can no longer be told.
func (l *overlappingLog) sync(write *backgroundWrite) {
	defer close(write.done)

	if err := l.Log.StoreLogs(write.entries); err != nil {
		write.err = fmt.Errorf("writing the leader's log: %w", err)
		l.failed(write.err)
		return
	}
	l.unsynced.Store(nil)
}

// unsyncedUpTo returns the write that has yet to store an entry at or below index, or nil.
func (l *overlappingLog) unsyncedUpTo(index uint64) *backgroundWrite {
	if write := l.unsynced.Load(); write != nil && write.entries[0].Index <= index {
		return write
	}
	return nil
}

// waitSynced waits until the entries up to index are on disk.
func (l *overlappingLog) waitSynced(index uint64) error {
	write := l.unsyncedUpTo(index)
	if write == nil {
		return nil
	}
	<-write.done
	return write.err
}

func (l *overlappingLog) waitAllSynced() error { return l.waitSynced(math.MaxUint64) }

// GetLog implements raft.LogStore. It includes unsynced entries, so that Raft can replicate them.
func (l *overlappingLog) GetLog(index uint64, entry *raft.Log) error {
	if write := l.unsyncedUpTo(index); write != nil {
		if offset := index - write.entries[0].Index; offset < uint64(len(write.entries)) {
			*entry = *write.entries[offset]
			return nil
		}
	}
	return l.Log.GetLog(index, entry)
}

// LastIndex implements raft.LogStore. It includes unsynced entries, like GetLog.
func (l *overlappingLog) LastIndex() (uint64, error) {
	if write := l.unsynced.Load(); write != nil {
		return write.entries[len(write.entries)-1].Index, nil
	}
	return l.Log.LastIndex()
}

// DeleteRange implements raft.LogStore.
func (l *overlappingLog) DeleteRange(lowest, highest uint64) error {
	if err := l.waitAllSynced(); err != nil {
		return err
	}
	return l.Log.DeleteRange(lowest, highest)
}

// Set implements raft.StableStore.
func (l *overlappingLog) Set(key, value []byte) error {
	if err := l.waitAllSynced(); err != nil {
		return err
	}
	return l.Log.Set(key, value)
}

// SetUint64 implements raft.StableStore.
func (l *overlappingLog) SetUint64(key []byte, value uint64) error {
	if err := l.waitAllSynced(); err != nil {
		return err
	}
	return l.Log.SetUint64(key, value)
}
