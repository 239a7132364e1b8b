package raftfix

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

// ErrCommittedLost is returned when another replica's log differs from this replica's at an entry
// that is applied here. A majority had stored that entry, so a replica has lost a part of its log,
// as after an old copy of its disk was put back.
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
	// Applied returns the index of the last entry that is applied, or was before the last start.
	Applied func() uint64
	// Lost receives an error that wraps ErrCommittedLost. The replica has to stop: requests of that
	// leader are refused.
	Lost func(error)
	// Failed receives the error of a received snapshot that is stored, but wasn't restored. The
	// replica has to stop, and to restore it at the next start: no more requests are answered.
	Failed func(error)
	// MayVote reports whether this replica may give its vote to another replica, or ask for that
	// replica's vote. Nil means always.
	MayVote func(with raft.ServerID) bool
}

// applied returns the index of the last entry that is applied, or is committed and waits in Raft's
// queue for the ledger.
func (f *requestFilter) applied() uint64 {
	applied := f.ledger.Applied()
	if r := f.raft.Load(); r != nil {
		applied = max(applied, r.AppliedIndex())
	}
	return applied
}

// checkAppend returns an error if a request replaces an applied entry. It compares the term and the
// contents of each entry, because a term may be used twice: a majority of old copies may elect a
// leader of a term that another replica knows already. Requests with applied entries are rare.
func (f *requestFilter) checkAppend(request *raft.AppendEntriesRequest) error {
	// filterAppend has just tried resetLastEntry in the term of this request. If the reset is still
	// pending, Raft has refused that term, and will refuse this request too. Nor is there an entry
	// to replace: the installation has emptied the log.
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

// checkContents returns an error if this replica's log has an entry with the index and term of an
// entry of a request, but with other contents.
func (f *requestFilter) checkContents(entry *raft.Log, request *raft.AppendEntriesRequest) error {
	var own raft.Log
	err := f.logs.GetLog(entry.Index, &own)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		// The entry was truncated, or is still to come.
		return nil
	case err != nil:
		return err
	case own.Type == raft.LogNoop && own.AppendedAt.IsZero():
		// resetLastEntry has stored this entry, without the real contents.
		return nil
	case own.Term != entry.Term:
		// checkCommitted accepted the mismatch, so this is a former leader, which Raft rejects.
		return nil
	case own.Type != entry.Type || !bytes.Equal(own.Data, entry.Data):
		return f.reportLost(request.Term, "entry %d of term %d differs from the entry on %s",
			entry.Index, entry.Term, request.ID)
	default:
		return nil
	}
}

// checkCommitted returns an error if a leader's entry has another term than the entry that is
// applied here at its index.
func (f *requestFilter) checkCommitted(
	index, term uint64, leader raft.RPCHeader, leaderTerm uint64,
) error {
	// Raft may replace an entry that isn't committed.
	if index > f.applied() {
		return nil
	}

	// While a reset is pending, only the requests of snapshots come here: see checkAppend. The skip
	// isn't needed for them, and only delays the report of a loss. A snapshot that this replica's
	// snapshot covers isn't installed, and its leader's next AppendEntries completes the reset.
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
		// The installed state is ahead of its snapshot's index, and the entry hasn't arrived yet.
		return nil
	case index == snapshot.Index:
		ownTerm = snapshot.Term
	default:
		// The entry is gone. Its term is unknown, but isn't newer than the snapshot's.
		ownTerm = min(term, snapshot.Term)
	}

	if ownTerm == term {
		return nil
	}
	return f.reportLost(leaderTerm, "entry %d was written in term %d, but %s has a different "+
		"entry from term %d", index, ownTerm, leader.ID, term)
}

// reportLost reports and returns an ErrCommittedLost, unless the request comes from a former
// leader. A former leader may have other entries, and Raft refuses them.
func (f *requestFilter) reportLost(leaderTerm uint64, reason string, args ...any) error {
	// The term is read last, because this replica may have begun to lead meanwhile.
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

// InstallSnapshot implements raft.Transport. It sends no snapshot in a term that has ended.
//
// The stream is built from the current state, so it may cover entries of the next leader by then.
// The follower would treat these entries as applied, store this replica's delayed entries in their
// place, and report a loss when the next leader replaces them.
func (f *requestFilter) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if r := f.raft.Load(); r != nil && r.CurrentTerm() > request.Term {
		return raft.ErrLeadershipLost
	}
	return f.Network.InstallSnapshot(id, address, request, response, data)
}
