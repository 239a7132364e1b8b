// Package fanout bounds the CPU time that a replica spends on change streams. Each stream is called
// a follower.
//
// A message costs far more CPU time than the changes in it, and each follower needs its own.
// Sending one per log entry would cost O(followers * writes), so with many followers, changes are
// sent in rounds. Each round wakes all followers. The minimum interval between rounds grows with
// the number of followers.
//
// A round only wakes followers, each of which reads the log from its own position at any time.
// Rounds therefore can't lose or reorder changes, and never block on a follower.
//
// # Invariants
//
//  1. A follower that is behind the log is woken within one interval.
//  2. A round starts immediately on a full batch, or on the first change after an idle interval.
//  3. A follower that is still behind the last round doesn't wait for the next one.
//  4. With few followers, no timer or goroutine runs.
package fanout

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

const (
	// MaxBatch is the number of changed subjects to read from the log at a time (64 KiB).
	MaxBatch = 8192

	// MaxDirect is the follower count up to which every log entry wakes all followers.
	MaxDirect = 16

	// intervalPerFollower limits the total rate to about 13,000 messages per second.
	intervalPerFollower = 75 * time.Microsecond

	// maxInterval is half of the 150 ms within which a withdrawal should reach every follower. The
	// other half is for sending the round.
	maxInterval = 75 * time.Millisecond

	// intervalsPerBound caps the round interval at 1/16 of the staleness bound. That is half of the
	// time that a sidecar waits to see its own write.
	intervalsPerBound = 16
)

// Log is a replica's change log. server.Watching describes the methods.
type Log interface {
	Changes(
		after consent.Revision, most int, space []backend.ChangedSubject,
	) (backend.Changes, error)
	ChangedAfter(index uint64) (reached <-chan struct{}, leave func())
	ClusterBound() time.Duration
}

// Group is the set of followers of one log. It is safe for concurrent use.
type Group struct {
	log Log

	mu        sync.Mutex // serializes writes to the fields below
	followers atomic.Int64
	coalescer atomic.Pointer[coalescer] // nil unless followers exceeds MaxDirect
}

// NewGroup returns a group without followers.
func NewGroup(log Log) *Group { return &Group{log: log} }

// Join adds a follower. The caller must call Leave when done.
func (g *Group) Join() *Follower {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.followers.Add(1) == MaxDirect+1 {
		g.coalescer.Store(startCoalescer(g))
	}

	flush := time.NewTimer(time.Hour)
	flush.Stop()
	return &Follower{group: g, flush: flush}
}

// interval returns the minimum time between two rounds, or 0 if changes aren't coalesced.
func (g *Group) interval() time.Duration {
	followers := g.followers.Load()
	if followers <= MaxDirect {
		return 0
	}

	return min(
		time.Duration(followers)*intervalPerFollower,
		maxInterval,
		g.log.ClusterBound()/intervalsPerBound,
	)
}

// Follower is one change stream. It isn't safe for concurrent use.
type Follower struct {
	group    *Group
	lastPing time.Time
	flush    *time.Timer // see NotePing
}

// Leave removes the follower from its group.
func (f *Follower) Leave() {
	f.flush.Stop()

	g := f.group
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.followers.Add(-1) == MaxDirect {
		g.coalescer.Swap(nil).stop()
	}
}

// ChangedAfter returns a channel that is closed when the follower should read the changes after
// index. Wakeups may be spurious. A caller that stops waiting must call cancel.
func (f *Follower) ChangedAfter(index uint64) (due <-chan struct{}, cancel func()) {
	c := f.group.coalescer.Load()
	if c == nil {
		return f.group.log.ChangedAfter(index)
	}
	return c.changedAfter(index), func() {}
}

// NotePing records the arrival of a periodic ping. Each ping makes the follower catch up.
//
// A sidecar with a lower staleness bound than its cluster pings more often. After forwarding a
// write, it waits only one ping interval to see the change, so catching up at the next ping may be
// too late. If the group wakes its followers less than twice per ping interval, Flush therefore
// fires halfway to the next ping.
func (f *Follower) NotePing(at time.Time) {
	isFirst := f.lastPing.IsZero()
	halfPeriod := at.Sub(f.lastPing) / 2
	f.lastPing = at

	if !isFirst && halfPeriod > 0 && halfPeriod < f.group.interval() {
		f.flush.Reset(halfPeriod)
	}
}

// Flush returns a channel that fires when the follower should read changes between two rounds. It
// fires at most once for each ping.
func (f *Follower) Flush() <-chan time.Time { return f.flush.C }
