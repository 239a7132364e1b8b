package cluster

import (
	"cmp"
	"math/bits"
	"sync"

	"github.com/hashicorp/raft"
)

// EntryID returns a number that identifies the committed log entry at an index, and is the same on
// every replica. It returns 0 unless this process has applied the entry, and still has it.
//
// The term alone can't identify an entry, because a reverted cluster repeats its terms as well as
// its indexes. So the id includes the time at which the leader created the entry.
func (n *Node) EntryID(index uint64) uint64 {
	if n.checkRunning() != nil || !n.machine.applied.contains(index) {
		return 0
	}

	// Package raftfix can put a placeholder into the log, which has no time.
	var entry raft.Log
	if err := n.logs.GetLog(index, &entry); err != nil || entry.AppendedAt.IsZero() {
		return 0
	}
	return bits.Reverse64(entry.Term) ^ uint64(entry.AppendedAt.UnixNano())
}

// appliedRange is the part of the log that this process has applied since it last installed a
// snapshot. Only those entries are known to be committed. A later entry may still be replaced, and
// an earlier one may be left over from a deposed leader.
type appliedRange struct {
	mu          sync.Mutex
	first, last uint64 // 0 if the range is empty
}

func (r *appliedRange) extend(index uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.first, r.last = cmp.Or(r.first, index), index
}

func (r *appliedRange) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.first, r.last = 0, 0
}

func (r *appliedRange) contains(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.first != 0 && r.first <= index && index <= r.last
}
