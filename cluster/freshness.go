package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/freshness"
	"github.com/consentd/consentd/internal/logs"
	"github.com/consentd/consentd/internal/pause"
	"github.com/hashicorp/raft"
)

// readIndexLoop proves how fresh this replica's state is, in rounds.
//
// A round starts at a time t of this machine's clock. It first obtains a read index: a log index
// that covers every write acknowledged before t. Once that index is applied here, the state is
// fresh as of t. The read index rests on evidence gathered after t; responses that were in flight
// before are ignored. So a fully consistent read can join a round that hasn't started yet, and
// never a round that has. All waiting reads share the next round.
//
// The proof is published after the state that it covers, and read before it: a reader that loads
// the proof and then the head sees a head at least as new as proven. No clock of another machine is
// read anywhere, or compared with this machine's.
type readIndexLoop struct {
	replica readIndexReplica
	log     *slog.Logger
	proof   atomic.Pointer[freshnessProof] // nil before the first proof, and after close
	rounds  *freshness.Rounds

	mu     sync.Mutex // keeps publish from storing a proof after close
	closed bool
}

// freshnessProof proves that this replica's state has every write acknowledged before asOf. It is
// valid for the staleness bound of its time, or for a higher bound since: a lower bound applies
// from the next proof on, and is promised to nobody before the former bound has passed.
type freshnessProof struct {
	asOf  time.Time
	bound time.Duration
	// duringLoss is true if lost writes were known at asOf. Their restore may be later than asOf,
	// so the proof doesn't show that this replica has applied it.
	duringLoss bool
	// migrating is true if the replicas had yet to agree on one state after an upgrade.
	migrating bool
}

// A proof is renewed roundsPerBound times within the staleness bound, and a query for the read
// index ends after 1/queryFraction of the bound. So a failed round, or a lost query, makes no check
// stale. Applying the index may take longer, since a later round would have to wait as long.
const (
	roundsPerBound = 8
	queryFraction  = 4
)

// retryDelay is the pause between a failed round and the next one.
const retryDelay = 25 * time.Millisecond

// readIndexReplica is the replica that a readIndexLoop proves fresh.
type readIndexReplica interface {
	now() time.Time
	// stalenessBound returns the maximum age of a proof.
	stalenessBound() time.Duration
	// proofIndex returns a log index that covers every write acknowledged before the call.
	proofIndex(context.Context) (uint64, error)
	// waitApplied waits until the store has applied an index.
	waitApplied(context.Context, uint64) error
	// LostWrites returns why the cluster lacks acknowledged writes, or nil.
	LostWrites() error
	// isMigrating reports whether the replicas have yet to agree on one state: see Node.Migrating.
	isMigrating() bool
	// warnHigherBound is called after the first proof, when the cluster's bound is known.
	warnHigherBound()
}

func newReadIndexLoop(replica readIndexReplica, log *slog.Logger) *readIndexLoop {
	return &readIndexLoop{replica: replica, log: log, rounds: freshness.NewRounds()}
}

// run runs rounds one after the other until the context ends: on request, often enough that no
// proof becomes too old, and soon after a failed round.
func (l *readIndexLoop) run(ctx context.Context) {
	renew := time.NewTimer(l.replica.stalenessBound() / roundsPerBound)
	defer renew.Stop()
	staleLog := logs.NewStale(l.log, "no proof of fresh data, answering checks with STALE",
		l.replica.now)

	var roundErr error // the error of the last round
	for {
		select {
		case <-renew.C:
		case <-l.rounds.Requested:
		case <-ctx.Done():
			return
		}

		// The proof may have expired since the last round, if the process was suspended.
		l.logStaleness(staleLog, roundErr)
		roundErr = l.runRound(ctx)
		l.logStaleness(staleLog, roundErr)

		if roundErr == nil {
			renew.Reset(l.replica.stalenessBound() / roundsPerBound)
			continue
		}

		// The pause isn't left to the timer, because a request would cut that short.
		if pause.For(ctx, retryDelay) != nil {
			return
		}
		renew.Reset(0)
	}
}

// errNoRound explains a proof that became too old without a failed round.
var errNoRound = errors.New("no contact with the other replicas in time: this process was " +
	"suspended, or the machine is overloaded")

// logStaleness logs whether checks are STALE. roundErr is the error of the last round, or nil.
func (l *readIndexLoop) logStaleness(log *logs.Stale, roundErr error) {
	err := l.ready()
	if err == nil {
		log.Update(nil, time.Time{})
		return
	}

	// A replica without a proof is starting or stopping, and not stale.
	if proof := l.proof.Load(); proof != nil && errors.Is(err, consent.ErrStale) {
		staleSince := proof.asOf.Add(l.replica.stalenessBound())
		log.Update(cmp.Or(roundErr, errNoRound), staleSince)
	}
}

// runRound runs the next round, and returns an error if it proves nothing.
func (l *readIndexLoop) runRound(ctx context.Context) error {
	// The round begins before any evidence is requested. Later reads wait for the next round.
	round := l.rounds.Begin()
	err := l.prove(ctx)
	round.End(err)
	return err
}

// prove publishes a proof that the state is fresh as of the time of the call.
func (l *readIndexLoop) prove(ctx context.Context) error {
	began := l.replica.now()
	bound := l.replica.stalenessBound()
	duringLoss := l.replica.LostWrites() != nil

	// A proof that takes longer than the bound is too old when it is complete.
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()

	queryCtx, endQuery := context.WithTimeout(ctx, bound/queryFraction)
	index, err := l.replica.proofIndex(queryCtx)
	endQuery()
	if err != nil {
		return err
	}
	if err := l.replica.waitApplied(ctx, index); err != nil {
		return err
	}

	// The bound is read again, as the applied entries may have changed it. It is no newer than the
	// state that the readers of the proof see.
	return l.publish(freshnessProof{
		asOf:       began,
		bound:      l.replica.stalenessBound(),
		duringLoss: duringLoss,
		migrating:  l.replica.isMigrating(),
	})
}

// publish makes a proof the basis of checks, unless the loop is closed.
func (l *readIndexLoop) publish(proof freshnessProof) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return consent.ErrNotReady
	}

	previous := l.proof.Swap(&proof)
	if previous == nil {
		l.replica.warnHigherBound()
	}
	return nil
}

// close withdraws the proof for good, so that this replica makes no more decisions. It also ends
// the wait for a round.
func (l *readIndexLoop) close() {
	l.mu.Lock()
	l.closed = true
	l.proof.Store(nil)
	l.mu.Unlock()

	l.rounds.End()
}

// waitForProof returns nil once a round that started after the call has proven the state fresh.
func (l *readIndexLoop) waitForProof(ctx context.Context) error {
	return l.rounds.Wait(ctx, func() bool { return l.proof.Load() != nil })
}

// ready returns nil while decisions may be given, and otherwise the reason against it.
func (l *readIndexLoop) ready() error {
	proof := l.proof.Load()
	if proof == nil {
		return fmt.Errorf("%w: no proof of fresh data yet", consent.ErrNotReady)
	}

	// A view computes the age, so that readiness and checks use the same rule.
	// A lowered bound applies from the next proof on: see freshnessProof.
	bound := max(proof.bound, l.replica.stalenessBound())
	view := consent.View{Head: &consent.Head{}, FreshAsOf: proof.asOf, Bound: bound}
	if age, fresh := view.Age(l.replica.now()); !fresh {
		return fmt.Errorf("%w: last proof of fresh data %s ago, allowed are %s", consent.ErrStale,
			age.Round(time.Millisecond), bound)
	}
	return nil
}

// Term returns Raft's term from the disk, where Raft writes it before acting on it.
func (n *Node) Term(context.Context) (uint64, error) {
	if err := n.checkRunning(); err != nil {
		return 0, err
	}
	return n.term()
}

// proofIndex returns the current leader's read index: a log index that covers every write
// acknowledged before the call. It waits while there is no leader.
func (n *Node) proofIndex(ctx context.Context) (uint64, error) {
	epoch, err := n.waitLeaderEpoch(ctx)
	if err != nil {
		return 0, err
	}

	// The query takes the same path as a write, to the leader and a quorum, but needs no disk.
	asked := time.Now()
	index, err := n.readIndexOf(ctx, epoch)
	if err != nil {
		return 0, err
	}
	n.pacer.NoteRoundTrip(time.Since(asked))

	// Decisions follow the proof that rests on the index. They also need the notes about lost
	// writes, and clocks that have been compared.
	if err := n.requireRecentNotes(ctx, epoch); err != nil {
		return 0, err
	}
	return index, n.clockMonitor.Wait(ctx)
}

// waitLeaderEpoch returns the current epoch once it has a leader.
func (n *Node) waitLeaderEpoch(ctx context.Context) (*leaderEpoch, error) {
	for {
		epoch := n.leader.current.Load()
		if !epoch.noLeader() {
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

// readIndexOf asks an epoch's leader for its read index.
func (n *Node) readIndexOf(ctx context.Context, epoch *leaderEpoch) (uint64, error) {
	if epoch.local != nil {
		return n.ReadIndex(ctx)
	}

	// The call ends when the leader changes, because only the new leader can answer it.
	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	return n.peers.Cover(ctx, epoch.remote)
}

func (n *Node) waitApplied(ctx context.Context, index uint64) error {
	return n.store.WaitApplied(ctx, index)
}

// ReadIndex returns a log index that covers every write acknowledged before the call (Raft's
// thesis, 6.4), or ErrNotLeading.
//
// It collects evidence in this order: a majority was still in our term after the call, so was this
// voter, and it leads in that term. So no later leader has acknowledged anything before the call.
// The writes of earlier leaders were in our log when our term start was committed, and our own
// writes are committed by now.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	if err := n.checkRunning(); err != nil {
		return 0, err
	}
	epoch := n.leader.current.Load()
	// A failed replica may still lead in Raft, but answers nothing more.
	if n.failStop.Err() != nil {
		return 0, consent.ErrNotReady
	}
	if epoch.local == nil {
		return 0, ErrNotLeading
	}

	if err := n.confirmLeadership(ctx, epoch); err != nil {
		return 0, err
	}

	// A restored backup is applied without a commit index that covers it.
	return max(n.raft.CommitIndex(), n.store.Applied()), nil
}

// confirmLeadership returns nil if this replica's leadership in an epoch has lasted beyond the
// call.
func (n *Node) confirmLeadership(ctx context.Context, epoch *leaderEpoch) error {
	self := raft.ServerID(n.dir.NodeID())
	if err := confirmTerm(ctx, epoch.local.term, self, n.servers(), n.peers.Term); err != nil {
		return err
	}

	// Followers take their notes about lost writes from the leader, so its notes have to be recent.
	if err := n.requireRecentNotes(ctx, epoch); err != nil {
		return err
	}
	return n.stillLeads(epoch.local)
}

// stillLeads returns nil if a leadership has lasted until now.
func (n *Node) stillLeads(lead *leadership) error {
	term, err := n.term()
	if err != nil {
		return err
	}

	// Raft stores a later term before it acts on it. It may also step down within the term.
	raftLeads := term == lead.term && n.raft.State() == raft.Leader
	if !raftLeads || n.leader.current.Load().local != lead {
		return ErrNotLeading
	}
	return nil
}

// confirmTerm returns nil if a majority of the voters, including this voter, is still in a term.
// Then no leader was elected in a later term before the call: that takes a majority that has left
// the term, and Raft persists a term before acting on it.
//
// Raft's own means don't prove this: VerifyLeader counts learners, and responses to requests that
// were sent before the call, and the leader lease is only a timer.
func confirmTerm(
	ctx context.Context, term uint64, self raft.ServerID, servers []raft.Server,
	askTerm func(context.Context, Peer) (uint64, error),
) error {
	// The calls that are still open end once a majority has answered.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var voters, confirmed int
	replies := make(chan error, len(servers)) // nil confirms the term
	for _, server := range servers {
		// A learner takes no part in elections, so its term proves nothing.
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID == self {
			confirmed++ // the caller checks this replica's own term afterwards
			continue
		}

		go func() {
			current, err := askTerm(ctx, raftconf.PeerOf(server))
			switch {
			case err != nil:
				replies <- err
			case current != term:
				replies <- fmt.Errorf("%s is at term %d", server.ID, current)
			default:
				replies <- nil
			}
		}()
	}

	lastErr := ErrNotLeading
	for outstanding := voters - confirmed; confirmed < raftconf.QuorumSize(voters); outstanding-- {
		if outstanding == 0 {
			return fmt.Errorf("%d of %d voters are known to be at term %d: %w",
				confirmed, voters, term, lastErr)
		}

		if err := <-replies; err != nil {
			lastErr = err
		} else {
			confirmed++
		}
	}
	return nil
}
