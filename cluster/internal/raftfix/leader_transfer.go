package raftfix

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// LeaderTransfer transfers this replica's leadership to another voter (Raft thesis, section 3.10).
// It stops accepting entries, waits for the target to catch up, and tells the target to start an
// election immediately.
//
// Raft's built-in transfer can deadlock. A transfer to an unresponsive voter leaves an unread
// message in a channel, and the next attempt blocks on that channel while Raft rejects all entries
// (https://github.com/hashicorp/raft/issues/696). This implementation takes at most two election
// timeouts, unless the local disk is slow.
type LeaderTransfer struct {
	raft     *raft.Raft
	notifier *commitNotifier
	timeout  time.Duration // the election timeout
	// syncTime returns the current sync latency of the local log.
	syncTime func() time.Duration
	running  atomic.Bool  // a transfer is running
	pending  atomic.Int64 // the number of entries in flight in Raft
}

// transferPoll is the polling interval during a transfer.
const transferPoll = 2 * time.Millisecond

// Apply passes an entry to Raft, unless leadership is being transferred. The caller has to wait for
// the future.
func (l *LeaderTransfer) Apply(entry []byte) raft.ApplyFuture {
	// Increment pending before checking running, so that a concurrent transfer can't miss this
	// entry.
	l.pending.Add(1)
	future := &pendingEntry{transfer: l}
	if !l.running.Load() {
		future.ApplyFuture = l.raft.Apply(entry, 0)
	}
	return future
}

// pendingEntry is the raft.ApplyFuture of an entry.
type pendingEntry struct {
	raft.ApplyFuture // nil if the entry was refused during a leadership transfer
	transfer         *LeaderTransfer
	done             atomic.Bool
}

// Error waits for the entry's outcome. The first call decrements the pending count.
func (e *pendingEntry) Error() error {
	err := raft.ErrLeadershipTransferInProgress
	if e.ApplyFuture != nil {
		err = e.ApplyFuture.Error()
	}
	if !e.done.Swap(true) {
		e.transfer.pending.Add(-1)
	}
	return err
}

// To transfers leadership to another voter. It returns nil as soon as this replica is no longer the
// leader, whoever wins the election.
//
// It also works if the local disk is slow or hung. Entries that are queued behind a sync haven't
// been replicated, so the next leader doesn't need them. Their futures fail once the sync ends, and
// the caller retries their commands.
func (l *LeaderTransfer) To(target, address string) error {
	if !l.running.CompareAndSwap(false, true) {
		return raft.ErrLeadershipTransferInProgress
	}
	defer l.running.Store(false)
	if l.raft.State() != raft.Leader {
		return raft.ErrNotLeader
	}

	// Wait for pending entries to complete. If they don't, because the local disk is hung, proceed
	// as long as the target has every entry that Raft has begun to replicate.
	id := raft.ServerID(target)
	term := l.raft.CurrentTerm()
	hasStored := func() bool {
		progress, progressTerm := l.notifier.progressOf(id)
		return progressTerm == term && progress.match >= l.raft.LastIndex()
	}
	settled := l.wait(0, func() bool { return l.pending.Load() == 0 && hasStored() })
	if !settled && !hasStored() {
		return fmt.Errorf("%s didn't catch up with the log within %s", target, l.timeout)
	}

	if l.raft.State() != raft.Leader {
		return nil
	}
	return l.handOver(id, raft.ServerAddress(address))
}

// handOver tells target to start an election, and waits for this replica to step down.
func (l *LeaderTransfer) handOver(target raft.ServerID, address raft.ServerAddress) error {
	result := l.notifier.timeoutNow(target, address)

	// Stop waiting if the TimeoutNow request fails.
	var refused error
	elected := l.wait(syncsBeforeVote, func() bool {
		select {
		case refused = <-result:
		default:
		}
		return refused != nil
	})

	switch {
	case refused != nil:
		return fmt.Errorf("failed to start an election on %s: %w", target, refused)
	case !elected:
		return fmt.Errorf("%s wasn't elected within %s", target, l.timeout)
	}
	return nil
}

// syncsBeforeVote is the number of log syncs that can delay Raft's handling of a vote request: one
// in progress, and one for entries that are already queued.
const syncsBeforeVote = 2

// wait blocks until condition holds or this replica loses leadership. It returns false after an
// election timeout plus the time for the given number of syncs.
func (l *LeaderTransfer) wait(syncs int, condition func() bool) bool {
	began := time.Now()
	poll := time.Tick(transferPoll)
	for l.raft.State() == raft.Leader && !condition() {
		// Recompute the limit on each iteration, because the disk may be slowing down.
		if time.Since(began) > l.timeout+time.Duration(syncs)*l.syncTime() {
			return false
		}
		<-poll
	}
	return true
}
