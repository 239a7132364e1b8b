package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/pause"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// leadership is this replica's leadership in one Raft term. It starts when the replica has applied
// its own term start.
type leadership struct {
	term  uint64
	since time.Time
}

// leaderEpoch is the current leader as known to this replica, until that changes. With neither
// local nor remote set there is no leader: an election is running, or this replica has won one and
// hasn't started its term yet.
type leaderEpoch struct {
	local   *leadership // set while this replica leads
	remote  Peer        // the other replica that leads, if it has an id
	closing bool        // the node is being closed
	period

	notesAsOf atomic.Pointer[time.Time] // when the last fetchNotes began that succeeded, or nil
}

func newLeaderEpoch(local *leadership, remote Peer) *leaderEpoch {
	return &leaderEpoch{local: local, remote: remote, period: newPeriod()}
}

func (e *leaderEpoch) isRemote() bool { return e.remote.ID != "" }

func (e *leaderEpoch) noLeader() bool { return e.local == nil && !e.isRemote() }

// period is a span of time whose end cancels the calls that depend on it.
type period struct {
	ended context.Context // done after end
	end   context.CancelFunc
}

func newPeriod() (p period) {
	p.ended, p.end = context.WithCancel(context.Background())
	return p
}

// limit returns a context that also ends with the period.
func (p *period) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(p.ended, cancel)
	return ctx, func() { stop(); cancel() }
}

// leaderTracker follows Raft's notifications of won and lost leadership, and starts each term with
// a command. Only when that is applied has this replica applied everything that earlier leaders
// acknowledged: Raft's own first entry, a no-op, never reaches the state machine.
//
// When this replica loses leadership, Raft clears the leader without an observation. Only the
// notification reports that.
type leaderTracker struct {
	replica       trackedReplica
	notifications chan bool       // from Raft, which blocks until it is read
	rounds        *answers.Rounds // of freshness proofs; an epoch with a leader requests one
	log           *slog.Logger

	observations chan raft.Observation       // signals that otherLeader may have changed; holds one
	current      atomic.Pointer[leaderEpoch] // never nil after newLeaderTracker
	starts       sync.WaitGroup              // running term starts
	changes      atomic.Uint64               // number of epochs with a leader
}

// trackedReplica is the replica of a leaderTracker.
type trackedReplica interface {
	// otherLeader returns the other replica that Raft takes for the leader, or the zero Peer.
	otherLeader() Peer
	// startTerm applies the first command of the term that this replica was elected for.
	startTerm(context.Context) (term uint64, err error)
	resign() error // makes another replica the leader
}

func newLeaderTracker(
	r trackedReplica, notifications chan bool, rounds *answers.Rounds, log *slog.Logger,
) *leaderTracker {
	t := &leaderTracker{
		replica: r, notifications: notifications, rounds: rounds, log: log,
		observations: make(chan raft.Observation, 1),
	}
	t.current.Store(newLeaderEpoch(nil, Peer{}))
	return t
}

// termStart is the outcome of a term start, with the number of the notification that caused it.
type termStart struct {
	notification int
	term         uint64
	err          error
}

// run tracks the leader until the context ends. It returns when Raft has answered all term starts.
func (t *leaderTracker) run(ctx context.Context) {
	defer t.starts.Wait()
	started := make(chan termStart, 1)
	notification, lead := 0, (*leadership)(nil)
	for {
		remote := t.replica.otherLeader()
		if remote.ID != "" {
			lead = nil // even before the notification
		}
		if now := t.current.Load(); now.local != lead || now.remote != remote {
			t.setLeader(newLeaderEpoch(lead, remote))
		}
		select {
		case leading := <-t.notifications:
			notification++
			lead = nil
			if leading {
				number := notification // the variable changes later
				t.starts.Go(func() { t.beginTerm(ctx, number, started) })
			}
		case <-t.observations:
		case s := <-started:
			// An error was reported, or there is a newer notification.
			if s.err == nil && s.notification == notification {
				lead = &leadership{term: s.term, since: time.Now()}
			}
		case <-ctx.Done():
			last := newLeaderEpoch(nil, Peer{})
			last.closing = true
			t.setLeader(last)
			last.end()
			return
		}
	}
}

// setLeader starts an epoch, and ends the one before.
func (t *leaderTracker) setLeader(next *leaderEpoch) {
	t.current.Swap(next).end()
	if !next.noLeader() {
		t.changes.Add(1)
		t.rounds.Request()
	}
	switch {
	case next.local != nil:
		t.log.Info("became leader", "term", next.local.term)
	case next.isRemote():
		t.log.Info("following a new leader", "replica", next.remote.ID)
	case !next.closing:
		t.log.Warn("no leader known, writes fail")
	}
}

// termStartRetry is the pause before a term start that couldn't be proposed is tried again.
const termStartRetry = 50 * time.Millisecond

// termStartTimeout is how long a leader may take to start its term. Writes wait for it.
const termStartTimeout = 10 * time.Second

// beginTerm starts this replica's term and sends the outcome to started. Raft sends no new
// notification when the clock is set, or when a leadership transfer fails that was requested before
// the term had started. So the term start is repeated until then, or until another replica leads.
func (t *leaderTracker) beginTerm(ctx context.Context, notification int, started chan<- termStart) {
	starting, begun := context.WithCancel(ctx)
	defer begun()
	t.starts.Go(func() { // another replica has to lead if this one is late, as with a wrong clock
		for pause.For(starting, termStartTimeout) == nil {
			if err := t.replica.resign(); err != nil {
				t.log.Warn("elected, but failed to start the term and to transfer leadership; "+
					"writes fail", "error", err)
			} else {
				t.log.Warn("elected, but failed to start the term; transferred leadership")
			}
		}
	})
	term, err := t.replica.startTerm(ctx)
	for errors.Is(err, ErrClock) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		if pause.For(ctx, termStartRetry) != nil {
			return
		}
		term, err = t.replica.startTerm(ctx)
	}
	select {
	case started <- termStart{notification, term, err}:
	case <-ctx.Done():
	}
}

func (n *Node) startTerm(ctx context.Context) (term uint64, err error) {
	if err := n.clockMonitor.Wait(ctx); err != nil { // they date the entry
		return 0, err
	}
	if term, err = n.term(); err != nil {
		n.failStop.report(fmt.Errorf("reading Raft's term: %w", err))
		return 0, err
	}
	at, err := n.entryClock.Next()
	if err != nil {
		return 0, err
	}
	command := store.EncodeCommand(store.Command{TermStart: &store.TermStart{
		Term: term, Epoch: randomEpoch(), CheckValue: n.pseudonyms.CheckValue(),
		Bound: cmp.Or(n.options.MaxStaleness, defaultMaxStaleness),
	}})
	results, err := waitResults(n.transfer.Apply(at.Encode([][]byte{command})), 1)
	if err != nil {
		return 0, err
	}
	if err := results[0].Err; err != nil {
		err = fmt.Errorf("beginning term %d: %w", term, err)
		n.failStop.report(err)
		return 0, err
	}
	return term, nil
}

// randomEpoch returns an epoch for a cluster. It isn't 0, which stands for none.
func randomEpoch() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:]) | 1
}
