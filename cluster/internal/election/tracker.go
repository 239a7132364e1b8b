// Package election tracks the Raft leader, and starts a term when this replica is elected.
//
// An [Epoch] is a period with the same leader, or with no leader. A caller loads the current epoch
// from the [Tracker] and sends its request to that epoch's leader. When the epoch ends, the request
// is canceled and the caller retries.
package election

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/hashicorp/raft"
)

// Tracker tracks the current leader. When this replica wins an election, the Tracker proposes a
// TermStart command and waits for it to be applied, which guarantees that all writes acknowledged
// by earlier leaders are applied too. Raft's own no-op entry can't serve this purpose, because it
// never reaches the state machine.
//
// Tracker reads Raft's NotifyCh in addition to observing it, because Raft sends no
// LeaderObservation when this replica loses leadership.
type Tracker struct {
	replica       Replica
	notifications chan bool // receives true when elected; Raft blocks on the send
	proofs        Prover
	log           *slog.Logger

	observations chan raft.Observation // signals that OtherLeader may have changed
	current      atomic.Pointer[Epoch] // never nil after NewTracker
	starts       sync.WaitGroup        // tracks the beginTerm and resignWhileLate goroutines
	changes      atomic.Uint64         // counts leader changes

	// Only Run uses the following fields.
	overdue <-chan time.Time // fires electionGrace after the leader was lost; otherwise nil
	warned  bool             // whether the current leaderless period was logged as a warning
}

// electionGrace is how long a replica may be without a leader before it logs a warning.
const electionGrace = 5 * time.Second

// Replica is the interface that a Tracker needs from the local replica.
type Replica interface {
	// OtherLeader returns Raft's leader if that is another replica, or else the zero Peer.
	OtherLeader() raftconf.Peer
	// StartTerm applies the first command of this replica's term as leader.
	StartTerm(context.Context) (term uint64, err error)
	// Resign transfers leadership to another replica.
	Resign() error
}

// Prover proves that the replica's state is fresh.
type Prover interface {
	// Request schedules a new freshness proof without waiting for it.
	Request()
}

// NewTracker returns a tracker without a leader. notifications is Raft's NotifyCh.
func NewTracker(
	replica Replica, notifications chan bool, proofs Prover, log *slog.Logger,
) *Tracker {
	t := &Tracker{
		replica:       replica,
		notifications: notifications,
		proofs:        proofs,
		log:           log,
		observations:  make(chan raft.Observation, 1),
	}
	t.current.Store(newEpoch(nil, raftconf.Peer{}))
	return t
}

// Observe subscribes to Raft's leader changes. A signal may be dropped while another is pending,
// which is safe because Run reads the current leader anyway.
func (t *Tracker) Observe(r *raft.Raft) {
	isAboutLeader := func(observation *raft.Observation) bool {
		_, ok := observation.Data.(raft.LeaderObservation)
		return ok
	}
	const blocking = false
	r.RegisterObserver(raft.NewObserver(t.observations, blocking, isAboutLeader))
}

// Recheck makes the tracker reread the current leader without waiting for a Raft observation.
func (t *Tracker) Recheck() {
	select {
	case t.observations <- raft.Observation{}:
	default: // Run has yet to read an earlier signal
	}
}

// Current returns the current epoch. It takes no lock.
func (t *Tracker) Current() *Epoch { return t.current.Load() }

// Changes returns the number of leader changes so far.
func (t *Tracker) Changes() uint64 { return t.changes.Load() }

// WaitLeader returns the current epoch once it has a leader. It returns consent.ErrNoLeader when
// the context ends, and consent.ErrNotReady when the tracker has stopped.
func (t *Tracker) WaitLeader(ctx context.Context) (*Epoch, error) {
	for {
		epoch := t.Current()
		if !epoch.NoLeader() {
			return epoch, nil
		}

		select {
		case <-epoch.Ended().Done():
			if epoch.closing {
				return nil, consent.ErrNotReady
			}
		case <-ctx.Done():
			return nil, consent.ErrNoLeader
		}
	}
}

// termStart is the result of Replica.StartTerm, with the sequence number of the leadership
// notification that triggered the call.
type termStart struct {
	notification int
	term         uint64
	err          error
}

// Run tracks the leader until ctx is done, and then waits for pending StartTerm calls to return.
func (t *Tracker) Run(ctx context.Context) {
	defer t.starts.Wait()

	started := make(chan termStart, 1)
	notification := 0    // sequence number of Raft's last notification
	var lead *Leadership // nil unless this replica leads
	for {
		// Raft may report a new leader before it notifies this replica that it lost leadership.
		remote := t.replica.OtherLeader()
		if remote.ID != "" {
			lead = nil
		}
		if epoch := t.current.Load(); epoch.local != lead || epoch.remote != remote {
			t.setLeader(newEpoch(lead, remote))
		}

		select {
		case isElected := <-t.notifications:
			// Even after winning an election, don't act as leader until StartTerm succeeds.
			notification++
			lead = nil
			if isElected {
				number := notification // copied for the goroutine
				t.starts.Go(func() { t.beginTerm(ctx, number, started) })
			}

		case <-t.observations:
			// The next iteration reads the new leader.

		case <-t.overdue:
			t.warned = true
			t.log.Warn("no leader elected, writes are unavailable",
				"hint", "the cluster may have lost its quorum: run 'consentd cluster status'")

		case start := <-started:
			// Ignore the result if leadership has changed since StartTerm was called.
			if start.err == nil && start.notification == notification {
				lead = &Leadership{Term: start.term, Since: time.Now()}
			}

		case <-ctx.Done():
			// Publish a final, already ended epoch to unblock callers that are waiting for a
			// leader.
			last := newEpoch(nil, raftconf.Peer{})
			last.closing = true
			t.setLeader(last)
			last.period.End()
			return
		}
	}
}

// setLeader publishes a leader change: it makes next the current Epoch, and ends the previous one.
func (t *Tracker) setLeader(next *Epoch) {
	previous := t.current.Swap(next)
	previous.period.End()

	if !next.NoLeader() {
		t.changes.Add(1)
		// Renew the freshness proof, which wasn't possible without a leader.
		t.proofs.Request()

		t.overdue = nil
		if t.warned {
			t.warned = false
			t.log.Info("leader elected, accepting writes again")
		}
	}

	switch {
	case next.local != nil:
		t.log.Info("became leader", "term", next.local.Term)
	case next.IsRemote():
		t.log.Info("following a new leader", "replica", next.remote.ID)
	case !next.closing:
		// Every failover is briefly leaderless, so warn only after electionGrace.
		t.log.Info("no leader known, waiting for an election")
		t.overdue = time.After(electionGrace)
	}
}

// termStartRetry is the delay between a new leader's attempts to propose its TermStart command.
const termStartRetry = 50 * time.Millisecond

// termStartTimeout is how long a new leader may take to apply its TermStart command before it
// resigns. Writes are blocked in the meantime.
const termStartTimeout = 10 * time.Second

// beginTerm starts this replica's term and sends the result to started. It retries while the clock
// is wrong or a leadership transfer is in progress, because Raft sends no new notification when
// either condition ends.
func (t *Tracker) beginTerm(ctx context.Context, notification int, started chan<- termStart) {
	starting, finish := context.WithCancel(ctx)
	defer finish()
	t.starts.Go(func() { t.resignWhileLate(starting) })

	term, err := t.replica.StartTerm(ctx)
	for nodeerr.IsAny(err, clock.ErrWrong, raft.ErrLeadershipTransferInProgress) {
		if ctxsleep.For(ctx, termStartRetry) != nil {
			return
		}
		term, err = t.replica.StartTerm(ctx)
	}

	select {
	case started <- termStart{notification: notification, term: term, err: err}:
	case <-ctx.Done():
	}
}

// resignWhileLate tries to transfer leadership every termStartTimeout until the context is
// canceled. This lets another replica take over if StartTerm is stuck, for example because of a
// wrong clock.
func (t *Tracker) resignWhileLate(starting context.Context) {
	for ctxsleep.For(starting, termStartTimeout) == nil {
		if err := t.replica.Resign(); err != nil {
			t.log.Warn("failed to start the term or transfer leadership, writes are unavailable",
				"error", err)
		} else {
			t.log.Warn("elected, but failed to start the term; transferred leadership")
		}
	}
}
