package raftfix

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// hashicorp/raft has four bugs at the boundary between log and snapshot. They affect followers with
// conflicting entries, such as a partitioned former leader. The first two keep such a follower from
// catching up, while the leader sends it snapshots endlessly.
//
//  1. Raft's consistency check consults only the log, although entries up to the snapshot's index
//     may have been truncated: https://github.com/hashicorp/raft/issues/205.
//  2. After an installed snapshot empties the log, Raft still checks new entries against its cached
//     last entry: https://github.com/hashicorp/raft/issues/697.
//  3. A follower caps the leader's commit index at the end of its own log. The Raft paper (figure
//     2) caps it at the last entry that the request verified, because another leader may have
//     replaced later entries. Not reported upstream: appendEntries should limit the commit index
//     to PrevLogEntry + len(Entries).
//  4. Raft skips the consistency check for a request that starts at entry 1, and stores it even if
//     a snapshot has emptied the log. Appending after the snapshot then leaves a gap. Not reported
//     upstream: appendEntries should skip the entries that its snapshot covers.

// adjustAppend rewrites an AppendEntries request to avoid the Raft bugs above. It drops entries
// covered by the local snapshot, if the leader has committed them too.
func (f *requestFilter) adjustAppend(
	request *raft.AppendEntriesRequest,
) *raft.AppendEntriesRequest {
	// Cap the commit index at the last entry that this request verifies (bug 3 above).
	adjusted := *request
	entries := uint64(len(request.Entries))
	adjusted.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry+entries)

	// Raft's own consistency check works for entries after the snapshot.
	snapshot, err := f.snapshot()
	if err != nil || request.PrevLogEntry > snapshot.Index {
		return &adjusted
	}

	// Skip entries only if the leader's commit index has reached the snapshot. Otherwise the leader
	// may have lost writes, and acknowledging its entries unchecked could commit conflicting ones.
	if request.PrevLogEntry < snapshot.Index && request.LeaderCommitIndex < snapshot.Index {
		return &adjusted
	}

	// Do Raft's consistency check here, on the last entry that request and snapshot share.
	covered := min(snapshot.Index-request.PrevLogEntry, entries)
	lastIndex := request.PrevLogEntry + covered
	lastTerm := request.PrevLogTerm
	if covered > 0 {
		lastTerm = request.Entries[covered-1].Term
	}
	if fitsSnapshot(lastIndex, lastTerm, &snapshot) {
		adjusted.PrevLogEntry, adjusted.PrevLogTerm = 0, 0 // makes Raft skip its own check
		adjusted.Entries = request.Entries[covered:]
	}
	return &adjusted
}

// fitsSnapshot reports whether an entry at or below the snapshot's index is consistent with the
// snapshot. At that index the terms must match. Earlier entries may also have a lower term.
func fitsSnapshot(index, term uint64, snapshot *raft.SnapshotMeta) bool {
	return term == snapshot.Term || (term < snapshot.Term && index < snapshot.Index)
}

// checkGap rejects a request that would make Raft store entries already covered by the snapshot,
// leaving a gap in the log (bug 4 above). Only delayed requests do this.
func (f *requestFilter) checkGap(adjusted *raft.AppendEntriesRequest) error {
	// A gap can only result from a request that has entries but no previous entry to check.
	if adjusted.PrevLogEntry > 0 || len(adjusted.Entries) == 0 {
		return nil
	}

	snapshot, err := f.snapshot()
	if err != nil {
		return err
	}
	if first := adjusted.Entries[0].Index; first <= snapshot.Index {
		return fmt.Errorf("stale request: entry %d is already covered by the snapshot at index %d",
			first, snapshot.Index)
	}
	return nil
}

// snapshot returns this replica's newest snapshot, or the zero value if there is none.
func (f *requestFilter) snapshot() (raft.SnapshotMeta, error) {
	all, err := f.snapshots.List()
	if len(all) == 0 {
		return raft.SnapshotMeta{}, err
	}
	return *all[0], err
}

// resetLastEntry fixes Raft's cached last log entry, which is stale after a snapshot is installed
// (bug 2 above). It sends Raft a synthetic AppendEntries with a placeholder at the snapshot's index
// and term. SetPhantomEntry makes Raft see a conflict at that index and store the placeholder. The
// placeholder is never replicated, because a follower that far behind needs a snapshot.
//
// Raft rejects the synthetic request if the term has changed in the meantime, so filterAppend calls
// resetLastEntry before each AppendEntries until it succeeds.
func (f *requestFilter) resetLastEntry(leader raft.RPCHeader, term uint64) {
	if f.installed == nil {
		return
	}

	f.logs.SetPhantomEntry(f.installed.LastLogIndex)
	defer f.logs.SetPhantomEntry(0)
	answer, _ := f.callRaft(raft.RPC{Command: &raft.AppendEntriesRequest{
		RPCHeader: leader,
		Term:      term,
		Entries: []*raft.Log{
			{Index: f.installed.LastLogIndex, Term: f.installed.LastLogTerm, Type: raft.LogNoop},
		},
	}})
	if response, ok := answer.Response.(*raft.AppendEntriesResponse); ok && response.Success {
		f.installed = nil
	}
}
