package raftfix

import (
	"bytes"
	"errors"
	"fmt"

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
	// MayVote reports whether this replica may vote for a candidate whose log ends with this entry.
	// The candidate may be the replica itself. Nil means always.
	MayVote func(term, index uint64) bool
}

// forbids reports whether a request asks for a vote that this replica may not give.
func (l *Ledger) forbids(request any) bool {
	switch r := request.(type) {
	case *raft.RequestVoteRequest:
		return l.MayVote != nil && !l.MayVote(r.LastLogTerm, r.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		return l.MayVote != nil && !l.MayVote(r.LastLogTerm, r.LastLogIndex)
	}
	return false
}

var errMayNotVote = errors.New("this replica doesn't take part in elections yet")

// checkAppend returns an error if a request replaces an applied entry. It compares the term and the
// contents of each one, because a term may be used twice: a majority of old copies may elect a
// leader of a term that another replica knows already. Requests with applied entries are rare.
func (f *requestFilter) checkAppend(a *raft.AppendEntriesRequest) error {
	if len(a.Entries) == 0 || a.Entries[0].Index > f.ledger.Applied() || f.installed != nil {
		return nil
	}
	applied := a.Entries[:min(f.ledger.Applied()-a.Entries[0].Index+1, uint64(len(a.Entries)))]
	for _, entry := range applied {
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
	if index > f.ledger.Applied() || f.installed != nil {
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
