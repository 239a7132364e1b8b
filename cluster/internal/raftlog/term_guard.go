package raftlog

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// TermGuard keeps Raft's term from decreasing.
//
// Raft handles heartbeats on their connection goroutines so that they don't block on the disk, and
// updates its term there without a lock. A heartbeat from term 50 could therefore reset the term
// while the replica is voting in term 51. A deposed leader could also write a conflicting entry
// under its successor's term: https://github.com/hashicorp/raft/issues/695.
//
// To prevent that, heartbeats bypass the main loop only if the replica is already a follower in
// their term (raftfix.Transport.SetHeartbeatHandler). TermGuard blocks writes of a new term while
// such a heartbeat is handled. That suffices, because Raft persists a term before using it.
type TermGuard struct {
	mu      sync.RWMutex  // held for reading while a heartbeat is handled
	current atomic.Uint64 // the term that was written last, or is being written
}

// RunInTerm returns false unless term is the current term. Otherwise it returns the result of f,
// and blocks term changes while f runs.
func (g *TermGuard) RunInTerm(term uint64, f func() bool) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.current.Load() == term && f()
}

// Advance is called before a term is written. It reports whether the term is already on disk, and
// returns an error if the term would decrease. If the term is unchanged, it doesn't take the lock,
// which the heartbeat handler may already hold.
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
