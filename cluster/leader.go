package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/internal/freshness"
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
	async.Period

	// notesAsOf is the time when the last successful fetchNotes began, or nil.
	notesAsOf atomic.Pointer[time.Time]
}

func newLeaderEpoch(local *leadership, remote Peer) *leaderEpoch {
	return &leaderEpoch{local: local, remote: remote, Period: async.NewPeriod()}
}

func (e *leaderEpoch) isRemote() bool { return e.remote.ID != "" }

func (e *leaderEpoch) noLeader() bool { return e.local == nil && !e.isRemote() }

// leaderTracker follows Raft's notifications of won and lost leadership, and starts each term with
// a command. Only when that is applied has this replica applied everything that earlier leaders
// acknowledged: Raft's own first entry, a no-op, never reaches the state machine.
//
// When this replica loses leadership, Raft clears the leader without an observation. Only the
// notification reports that.
type leaderTracker struct {
	replica       trackedReplica
	notifications chan bool         // true for won leadership; Raft blocks until it is read
	rounds        *freshness.Rounds // the rounds of freshness proofs
	log           *slog.Logger

	observations chan raft.Observation       // signals that otherLeader may have changed
	current      atomic.Pointer[leaderEpoch] // never nil after newLeaderTracker
	starts       sync.WaitGroup              // the running term starts
	changes      atomic.Uint64               // the number of epochs with a leader
}

// trackedReplica is the replica of a leaderTracker.
type trackedReplica interface {
	// otherLeader returns the other replica that Raft takes for the leader, or the zero Peer.
	otherLeader() Peer
	// startTerm applies the first command of the term that this replica was elected for.
	startTerm(context.Context) (term uint64, err error)
	// resign makes another replica the leader.
	resign() error
}

func newLeaderTracker(
	replica trackedReplica, notifications chan bool, rounds *freshness.Rounds, log *slog.Logger,
) *leaderTracker {
	t := &leaderTracker{
		replica:       replica,
		notifications: notifications,
		rounds:        rounds,
		log:           log,
		observations:  make(chan raft.Observation, 1),
	}
	t.current.Store(newLeaderEpoch(nil, Peer{}))
	return t
}

// observe has Raft signal each change of its leader. Raft may drop a signal while an earlier signal
// is waiting, because run then asks for the current leader anyway.
func (t *leaderTracker) observe(r *raft.Raft) {
	isAboutLeader := func(observation *raft.Observation) bool {
		_, ok := observation.Data.(raft.LeaderObservation)
		return ok
	}
	const blocking = false
	r.RegisterObserver(raft.NewObserver(t.observations, blocking, isAboutLeader))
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
	notification := 0    // the number of Raft's last notification
	var lead *leadership // nil unless this replica leads
	for {
		// Raft may name another leader before it notifies this replica of the lost leadership.
		remote := t.replica.otherLeader()
		if remote.ID != "" {
			lead = nil
		}
		if epoch := t.current.Load(); epoch.local != lead || epoch.remote != remote {
			t.setLeader(newLeaderEpoch(lead, remote))
		}

		select {
		case isElected := <-t.notifications:
			// Even after an election, this replica leads only once its term start is applied.
			notification++
			lead = nil
			if isElected {
				number := notification // the variable changes later
				t.starts.Go(func() { t.beginTerm(ctx, number, started) })
			}

		case <-t.observations:
			// The next iteration asks for the new leader.

		case start := <-started:
			// A term start is void if Raft has sent another notification since.
			if start.err == nil && start.notification == notification {
				lead = &leadership{term: start.term, since: time.Now()}
			}

		case <-ctx.Done():
			// The last epoch ends at once, so that no call waits for another leader.
			last := newLeaderEpoch(nil, Peer{})
			last.closing = true
			t.setLeader(last)
			last.End()
			return
		}
	}
}

// setLeader starts an epoch, and ends the previous epoch.
func (t *leaderTracker) setLeader(next *leaderEpoch) {
	previous := t.current.Swap(next)
	previous.End()

	if !next.noLeader() {
		t.changes.Add(1)
		t.rounds.Request() // the last proof has aged while there was no leader
	}

	switch {
	case next.local != nil:
		t.log.Info("became leader", "term", next.local.term)
	case next.isRemote():
		t.log.Info("following a new leader", "replica", next.remote.ID)
	case !next.closing:
		// The last epoch has no leader either, but a shutdown is no reason for a warning.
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
	starting, finish := context.WithCancel(ctx)
	defer finish()
	t.starts.Go(func() { t.resignWhileLate(starting) })

	term, err := t.replica.startTerm(ctx)
	for nodeerr.IsAny(err, ErrClock, raft.ErrLeadershipTransferInProgress) {
		if pause.For(ctx, termStartRetry) != nil {
			return
		}
		term, err = t.replica.startTerm(ctx)
	}

	select {
	case started <- termStart{notification: notification, term: term, err: err}:
	case <-ctx.Done():
	}
}

// resignWhileLate tries to transfer the leadership after each termStartTimeout, until the context
// of the term start ends. Another replica has to lead if this replica can't start its term, as with
// a wrong clock.
func (t *leaderTracker) resignWhileLate(starting context.Context) {
	for pause.For(starting, termStartTimeout) == nil {
		if err := t.replica.resign(); err != nil {
			t.log.Warn("elected, but failed to start the term and to transfer leadership; "+
				"writes fail", "error", err)
		} else {
			t.log.Warn("elected, but failed to start the term; transferred leadership")
		}
	}
}

// startTerm implements trackedReplica. The command bypasses the write path, which accepts commands
// only once the term has started.
func (n *Node) startTerm(ctx context.Context) (uint64, error) {
	// The clocks of the members date the entry.
	if err := n.clockMonitor.Wait(ctx); err != nil {
		return 0, err
	}
	term, err := n.term()
	if err != nil {
		n.failStop.Report(fmt.Errorf("reading Raft's term: %w", err))
		return 0, err
	}
	times, err := n.entryClock.Next()
	if err != nil {
		return 0, err
	}

	command := store.EncodeCommand(store.Command{TermStart: &store.TermStart{
		Term:       term,
		Epoch:      randomEpoch(),
		CheckValue: n.pseudonyms.CheckValue(),
		Bound:      cmp.Or(n.options.MaxStaleness, defaultMaxStaleness),
	}})
	results, err := waitResults(n.transfer.Apply(times.Encode([][]byte{command})), 1)
	if err != nil {
		return 0, err
	}

	// A refusal is fatal, as for a replica with the pseudonym key of another cluster.
	if err := results[0].Err; err != nil {
		err = fmt.Errorf("beginning term %d: %w", term, err)
		n.failStop.Report(err)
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
