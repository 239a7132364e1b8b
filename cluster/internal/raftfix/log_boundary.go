package raftfix

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// Raft makes four mistakes at the boundary of log and snapshot. They affect followers with
// unexpected entries, such as a former leader that was cut off. The first two keep such a follower
// out, while the leader sends it the whole state again and again.
//
//  1. Raft compares entries only with its log. Those up to the snapshot's own index may have been
//     removed from the log: https://github.com/hashicorp/raft/issues/205.
//  2. Raft still remembers the last entry of a log that an installed snapshot has emptied, and
//     compares new entries with it: https://github.com/hashicorp/raft/issues/697.
//  3. Raft takes everything up to the leader's commit index for committed, as far as its own log
//     goes. Raft's paper (figure 2) allows that only up to the last entry that was compared: later
//     ones may have been replaced by another leader. There is no report yet: appendEntries should
//     limit the commit index to PrevLogEntry + len(Entries), and not to its last index.
//  4. Raft compares a request that begins at entry 1 with nothing, and stores it in a log that a
//     snapshot has emptied. The entries after the snapshot then leave a gap. There is no report
//     yet: appendEntries should skip the entries that its snapshot covers.

// adjustAppend returns an AppendEntries request that Raft handles correctly. It leaves out the
// entries that this replica's snapshot covers, if the leader has committed them too. A leader that
// has lost writes may have other entries there, and must get no majority for them.
func (f *requestFilter) adjustAppend(a *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	adjusted := *a
	adjusted.LeaderCommitIndex = min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
	ours, err := f.snapshot()
	if err != nil || a.PrevLogEntry > ours.Index ||
		a.PrevLogEntry < ours.Index && a.LeaderCommitIndex < ours.Index {
		return &adjusted
	}
	covered, term := min(ours.Index-a.PrevLogEntry, uint64(len(a.Entries))), a.PrevLogTerm
	if covered > 0 {
		term = a.Entries[covered-1].Term
	}
	if term == ours.Term || term < ours.Term && a.PrevLogEntry+covered < ours.Index {
		adjusted.PrevLogEntry, adjusted.PrevLogTerm = 0, 0 // Raft compares these with nothing
		adjusted.Entries = a.Entries[covered:]
	}
	return &adjusted
}

// checkGap returns an error if Raft would store entries from before this replica's snapshot without
// a comparison. Such a request is a late one: a leader that knows of the snapshot sends later entries.
func (f *requestFilter) checkGap(adjusted *raft.AppendEntriesRequest) error {
	if adjusted.PrevLogEntry > 0 || len(adjusted.Entries) == 0 {
		return nil
	}
	ours, err := f.snapshot()
	if err != nil {
		return err
	}
	if first := adjusted.Entries[0].Index; first <= ours.Index {
		return fmt.Errorf("entry %d comes after the snapshot at %d", first, ours.Index)
	}
	return nil
}

// snapshot returns this replica's newest snapshot, or a zero one.
func (f *requestFilter) snapshot() (raft.SnapshotMeta, error) {
	all, err := f.snapshots.List()
	if len(all) == 0 {
		return raft.SnapshotMeta{}, err
	}
	return *all[0], err
}

// resetLastEntry makes Raft take the last entry of the installed snapshot (installed, nil for none)
// for the last one of its log, instead of an entry that the log had before. It sends Raft the
// snapshot's entry. Because of SetPhantomEntry, Raft finds a different one at that index and
// replaces it. The entry is never sent to another replica: a follower that lacks it also lacks
// earlier ones.
//
// Raft accepts this only from the leader of its term, which may have changed by the time the
// snapshot is installed: so it is tried for each leader that sends entries, until it succeeds.
func (f *requestFilter) resetLastEntry(leader raft.RPCHeader, term uint64) {
	if f.installed == nil {
		return
	}
	f.logs.SetPhantomEntry(f.installed.LastLogIndex)
	defer f.logs.SetPhantomEntry(0)
	answer, _ := f.callRaft(raft.RPC{Command: &raft.AppendEntriesRequest{
		RPCHeader: leader, Term: term,
		Entries: []*raft.Log{
			{Index: f.installed.LastLogIndex, Term: f.installed.LastLogTerm, Type: raft.LogNoop},
		},
	}})
	if got, is := answer.Response.(*raft.AppendEntriesResponse); is && got.Success {
		f.installed = nil
	}
}
