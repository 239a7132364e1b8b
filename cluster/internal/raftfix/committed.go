package raftfix

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

// ErrCommittedLost is returned when the leader's log conflicts with an entry that this replica has
// applied. A quorum had stored that entry, so some replica must have lost part of its log, for
// example because its disk was restored from an old image.
//
// Raft doesn't notice this. It deletes applied entries, and treats new entries with the same
// indexes as applied. Not reported upstream yet: AppendEntries should refuse to replace committed
// entries.
//
// The text must not change. It is stored on disk and sent to other versions in stop notices, and
// peerstate.IsLoss matches it to decide whether checks fail closed.
var ErrCommittedLost = errors.New("the cluster has lost acknowledged writes")

// Ledger is the state that Raft's log is applied to.
type Ledger struct {
	// Applied returns the index of the last applied entry, including entries applied before a
	// restart.
	Applied func() uint64
	// Lost is called with an error that wraps ErrCommittedLost. It must stop the replica, which can
	// no longer follow the leader.
	Lost func(error)
	// Failed is called if a received snapshot was stored but couldn't be installed, or if a leader
	// couldn't store entries that it has begun to replicate. It must stop the replica, because only
	// a restart makes Raft's state match the disk again.
	Failed func(error)
	// MayVote reports whether this replica may vote for the given replica, or request its vote. If
	// nil, voting is always allowed.
	MayVote func(with raft.ServerID) bool
}

// applied returns the index of the last entry that is applied, or committed and queued to be
// applied.
func (f *requestFilter) applied() uint64 {
	applied := f.ledger.Applied()
	if r := f.raft.Load(); r != nil {
		applied = max(applied, r.AppliedIndex())
	}
	return applied
}

// checkAppend returns an error if a request would overwrite an applied entry with a different one.
//
// It compares contents as well as terms. If a majority of the replicas was restored from old disk
// images, they can elect a second leader for a past term, so equal terms don't imply equal entries.
// The cost is low, because requests rarely contain applied entries.
func (f *requestFilter) checkAppend(request *raft.AppendEntriesRequest) error {
	// Installing a snapshot has just emptied the log, so there is nothing to overwrite. Raft will
	// reject this request anyway: f.installed is still set only because Raft has just rejected the
	// request that resetLastEntry made with the same term.
	if f.installed != nil {
		return nil
	}

	applied := f.applied()
	for _, entry := range request.Entries {
		if entry.Index > applied {
			break
		}
		err := f.checkCommitted(entry.Index, entry.Term, request.RPCHeader, request.Term)
		if err != nil {
			return err
		}
		if err := f.checkContents(entry, request); err != nil {
			return err
		}
	}
	return nil
}

// checkContents returns an error if the local log has an entry with the same index and term as
// entry, but different contents.
func (f *requestFilter) checkContents(entry *raft.Log, request *raft.AppendEntriesRequest) error {
	var own raft.Log
	err := f.logs.GetLog(entry.Index, &own)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		// The entry was truncated or hasn't been received yet.
		return nil
	case err != nil:
		return err
	case own.Type == raft.LogNoop && own.AppendedAt.IsZero():
		// This is a placeholder written by resetLastEntry, so there are no contents to compare.
		return nil
	case own.Term != entry.Term:
		// checkCommitted passed, so the request is from a deposed leader, and Raft will reject it.
		return nil
	case own.Type != entry.Type || !bytes.Equal(own.Data, entry.Data):
		return f.reportLost(request.Term, "entry %d of term %d differs from the entry on %s",
			entry.Index, entry.Term, request.ID)
	default:
		return nil
	}
}

// checkCommitted returns an error if the leader's entry at index has a different term than the
// entry that this replica has applied.
func (f *requestFilter) checkCommitted(
	index, term uint64, leader raft.RPCHeader, leaderTerm uint64,
) error {
	// Raft may replace an entry that isn't committed.
	if index > f.applied() {
		return nil
	}

	// Skip the check while Raft's cached last entry is stale after a snapshot: see resetLastEntry.
	// This affects only InstallSnapshot requests, because checkAppend returns earlier. At worst it
	// delays detecting lost writes: a redundant snapshot isn't installed, and the leader's next
	// AppendEntries completes the reset.
	if f.installed != nil {
		return nil
	}

	snapshot, err := f.snapshot()
	if err != nil {
		return err
	}

	var own raft.Log
	var ownTerm uint64
	switch err := f.logs.GetLog(index, &own); {
	case err == nil:
		ownTerm = own.Term
	case !errors.Is(err, raft.ErrLogNotFound):
		return err
	case index > snapshot.Index:
		// There is nothing to compare: the entry was applied via a snapshot, and isn't in the log
		// yet.
		return nil
	case index == snapshot.Index:
		ownTerm = snapshot.Term
	default:
		// The entry was truncated. All that is known is that its term is at most the snapshot's.
		ownTerm = min(term, snapshot.Term)
	}

	if ownTerm == term {
		return nil
	}
	return f.reportLost(leaderTerm, "entry %d was written in term %d, but %s has a different "+
		"entry from term %d", index, ownTerm, leader.ID, term)
}

// reportLost reports and returns an ErrCommittedLost. It returns nil for a request from a deposed
// leader, whose log may legitimately conflict, and which Raft rejects anyway.
func (f *requestFilter) reportLost(leaderTerm uint64, reason string, args ...any) error {
	// Read the term after comparing the entries, because this replica may have just been elected.
	currentTerm, err := f.logs.GetUint64(raftlog.CurrentTermKey)
	if err != nil {
		return err
	}
	if leaderTerm < currentTerm {
		return nil
	}

	err = fmt.Errorf("%w: "+reason, append([]any{ErrCommittedLost}, args...)...)
	f.ledger.Lost(err)
	return err
}

// InstallSnapshot implements raft.Transport. It refuses to send a snapshot for a stale term.
//
// Snapshots are built from the current state, so a deposed leader's snapshot may include its
// successor's entries. The follower would treat those indexes as applied, store the old leader's
// delayed entries at them, and falsely report lost writes when the new leader overwrites them.
func (f *requestFilter) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if r := f.raft.Load(); r != nil && r.CurrentTerm() > request.Term {
		return raft.ErrLeadershipLost
	}
	return f.Network.InstallSnapshot(id, address, request, response, data)
}
