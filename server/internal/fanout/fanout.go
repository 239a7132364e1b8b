// Package fanout bounds the CPU time that a replica spends on its change streams, the followers.
//
// A message costs far more CPU time than the changes in it, and each follower needs a separate
// message. With a message for each entry, the cost would grow with followers times writes. With
// many followers, changes are therefore sent in rounds. A round wakes all followers, and the next
// round begins no earlier than one interval later. The interval grows with the number of followers.
//
// A round only wakes followers. Each follower reads the log from its own position, and may do so at
// any time. So a round can't lose or reorder a change, and never waits for a follower.
//
// # Invariants
//
//  1. A follower that lacks a change is woken within one interval.
//  2. A change after a quiet interval begins a round at once. So does a full batch of changes.
//  3. A follower that lacks changes of a past round doesn't wait.
//  4. With few followers, the package has no timer and no goroutine.
package fanout

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
)

const (
	// MaxBatch is the number of changed subjects that are copied from the log at once: 64 KiB.
	MaxBatch = 8192

	// MaxDirect is the largest number of followers that are woken for every entry.
	MaxDirect = 16

	// intervalPerFollower limits the rounds to about 13,000 messages per second for all followers.
	intervalPerFollower = 75 * time.Microsecond

	// maxInterval is half of the 150 ms within which a withdrawal should reach every follower. The
	// other half is for sending the round.
	maxInterval = 75 * time.Millisecond

	// intervalsPerBound limits the interval for low staleness bounds. A sidecar waits an eighth of
	// the bound for its own write, and the interval may take half of that time.
	intervalsPerBound = 16
)

// Log is a replica's change log. server.Watching describes the methods.
type Log interface {
	Changes(
		after consent.Revision, most int, space []consent.ChangedSubject,
	) (consent.Changes, error)
	Beyond(index uint64) (reached <-chan struct{}, leave func())
	ClusterBound() time.Duration
}

// Group is the set of followers of one log. It is safe for concurrent use.
type Group struct {
	log Log

	mu        sync.Mutex // serializes the writers of the following fields
	followers atomic.Int64
	coalescer atomic.Pointer[coalescer] // nil with at most MaxDirect followers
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

// Beyond returns a channel that is closed when the follower should read the changes after index.
// Wakeups may be spurious. A caller that stops waiting must call cancel.
func (f *Follower) Beyond(index uint64) (due <-chan struct{}, cancel func()) {
	c := f.group.coalescer.Load()
	if c == nil {
		return f.group.log.Beyond(index)
	}
	return c.beyond(index), func() {}
}

// NotePing records the arrival of a periodic ping, for which the follower reads all changes.
//
// A sidecar with a lower staleness bound than its cluster pings more often. After forwarding a
// write, it waits only one ping period for the change, so the next ping may deliver it too late. If
// the interval between rounds exceeds half of that period, Flush therefore fires halfway to the
// next ping.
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
