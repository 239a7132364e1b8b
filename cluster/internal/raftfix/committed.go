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
// Raft doesn't notice this. It deletes applied entries, and takes new ones with the same indexes
// for applied ones. There is no report yet: AppendEntries should refuse to replace committed
// entries.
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
	// MayVote reports whether this replica may give its vote to another one, or ask for that one's.
	// Nil means always.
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
// contents of each one, because a term may be used twice: a majority of old copies may elect a
// leader of a term that another replica knows already. Requests with applied entries are rare.
func (f *requestFilter) checkAppend(a *raft.AppendEntriesRequest) error {
	if f.installed != nil {
		return nil
	}

	applied := f.applied()
	for _, entry := range a.Entries {
		if entry.Index > applied {
			break
		}
		if err := f.checkCommitted(entry.Index, entry.Term, a.RPCHeader, a.Term); err != nil {
			return err
		}
		var own raft.Log
		switch err := f.logs.GetLog(entry.Index, &own); {
		case errors.Is(err, raft.ErrLogNotFound): // truncated, or still to come
		case err != nil:
			return err
		case own.Type == raft.LogNoop && own.AppendedAt.IsZero(): // by resetLastEntry
		case own.Term == entry.Term &&
			(own.Type != entry.Type || !bytes.Equal(own.Data, entry.Data)):
			return f.reportLost(a.Term, "entry %d of term %d isn't the one of %s",
				entry.Index, entry.Term, a.ID)
		}
	}
	return nil
}

// checkCommitted returns an error if an entry of a leader differs from the one that is applied
// here. Entries before the newest snapshot may be gone. Their term is unknown then, but isn't newer
// than the snapshot's.
func (f *requestFilter) checkCommitted(
	index, term uint64, leader raft.RPCHeader, leads uint64,
) error {
	if index > f.applied() || f.installed != nil {
		return nil
	}
	ours, err := f.snapshot()
	if err != nil {
		return err
	}
	var own raft.Log
	switch err := f.logs.GetLog(index, &own); {
	case err == nil:
	case !errors.Is(err, raft.ErrLogNotFound):
		return err
	case index > ours.Index:
		return nil // covered by a stream, and still to come
	case index == ours.Index:
		own.Term = ours.Term
	default:
		own.Term = min(term, ours.Term)
	}
	if own.Term == term {
		return nil
	}
	return f.reportLost(leads, "entry %d was written in term %d, and %s has another one of "+
		"term %d", index, own.Term, leader.ID, term)
}

// reportLost reports and returns an ErrCommittedLost, unless the leader is a former one. That one
// may have other entries, and Raft refuses them.
func (f *requestFilter) reportLost(leads uint64, reason string, args ...any) error {
	// The term is read last, because this replica may have begun to lead meanwhile.
	if current, err := f.logs.GetUint64(raftlog.CurrentTermKey); err != nil || leads < current {
		return err
	}
	err := fmt.Errorf("%w: "+reason, append([]any{ErrCommittedLost}, args...)...)
	f.ledger.Lost(err)
	return err
}

// InstallSnapshot implements raft.Transport. It sends no snapshot in a term that has ended.
//
// The stream is built from the current state, so it may cover entries of the next leader by then.
// The follower would take those for applied, store this replica's delayed entries in their place,
// and report a loss when the next leader replaces them.
func (f *requestFilter) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if r := f.raft.Load(); r != nil && r.CurrentTerm() > request.Term {
		return raft.ErrLeadershipLost
	}
	return f.Network.InstallSnapshot(id, address, request, response, data)
}
