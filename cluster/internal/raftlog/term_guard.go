package raftlog

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// TermGuard keeps Raft's term from decreasing.
//
// Raft handles heartbeats on the goroutines of their connections, so that they don't wait for the
// disk, and compares and sets its term there without a lock. So a heartbeat of term 50 could set a
// replica back to that term while it is voting in term 51, and a deposed leader could write a
// command under its successor's term, where the successor has another entry:
// https://github.com/hashicorp/raft/issues/695.
//
// So only a heartbeat that changes nothing is handled outside the main loop: a heartbeat to a
// follower that is in its term already (raftfix.Transport.SetHeartbeatHandler). While it is
// handled, no other term is written, hence none is entered: Raft writes a term before it enters it.
type TermGuard struct {
	mu      sync.RWMutex  // held for reading while a heartbeat is handled
	current atomic.Uint64 // the term that was written last, or is being written
}

// RunInTerm returns the result of f if a term is the current term, and otherwise false. Raft enters
// no other term before f has returned.
func (g *TermGuard) RunInTerm(term uint64, f func() bool) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.current.Load() == term && f()
}

// Advance is called before a term is written. It reports whether the term is on disk already, and
// returns an error for a lower term. It takes no lock for the current term, because a heartbeat may
// write that term while holding the lock.
func (g *TermGuard) Advance(term uint64) (known bool, err error) {
	if g.current.Load() == term {
		return true, nil
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if now := g.current.Load(); term < now {
		return false, fmt.Errorf("refusing to lower the Raft term from %d to %d", now, term)
	}
	g.current.Store(term)
	return false, nil
}
