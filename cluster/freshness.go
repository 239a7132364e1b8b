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

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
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
// never one that has; all waiting reads share the next one.
//
// The proof is published after the state that it covers, and read before it: a reader that loads
// the proof and then the head sees a head at least as new as proven. No clock of another machine is
// read anywhere, or compared with this one.
type readIndexLoop struct {
	replica readIndexReplica
	log     *slog.Logger
	proof   atomic.Pointer[freshnessProof] // nil before the first proof, and after close
	rounds  *answers.Rounds

	mu     sync.Mutex
	closed bool
}

// freshnessProof proves that this replica's state has every write acknowledged before asOf. It is
// valid for the staleness bound of its time, or for a higher one since: a lower bound applies from
// the next proof on, and is promised to nobody before the former one has passed.
type freshnessProof struct {
	asOf  time.Time
	bound time.Duration
	// duringLoss is true if lost writes were known at asOf. Their restore may be later than asOf, so
	// the proof doesn't show that this replica has applied it.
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
	stalenessBound() time.Duration // maximum age of a proof
	// proofIndex returns a log index that covers every write acknowledged before the call.
	proofIndex(context.Context) (uint64, error)
	// waitApplied waits until the store has applied an index.
	waitApplied(context.Context, uint64) error
	LostWrites() error // why the cluster lacks acknowledged writes, or nil
	isMigrating() bool // see Node.Migrating
	warnHigherBound()  // called after the first proof
}

func newReadIndexLoop(r readIndexReplica, log *slog.Logger) *readIndexLoop {
	return &readIndexLoop{replica: r, log: log, rounds: answers.NewRounds()}
}

// run runs rounds one after the other until the context ends: on request, often enough that no
// proof becomes too old, and soon after a failed round.
func (l *readIndexLoop) run(ctx context.Context) {
	renew := time.NewTimer(l.replica.stalenessBound() / roundsPerBound)
	defer renew.Stop()
	staleness, failed := logs.NewStale(l.log, "no proof of fresh data, answering checks with STALE",
		l.replica.now), error(nil)
	for {
		select {
		case <-renew.C:
		case <-l.rounds.Requested:
		case <-ctx.Done():
			return
		}
		l.logStaleness(staleness, failed) // the process may have been suspended since then
		failed = l.runRound(ctx)
		l.logStaleness(staleness, failed)
		next := l.replica.stalenessBound() / roundsPerBound
		if failed != nil {
			next = 0
			if pause.For(ctx, retryDelay) != nil {
				return
			}
		}
		renew.Reset(next)
	}
}

// errNoRound explains a proof that became too old without a failed round.
var errNoRound = errors.New("no contact with the other replicas in time: this process was " +
	"suspended, or the machine is overloaded")

// logStaleness logs whether checks are STALE. failed is the error of the last round, if it failed.
func (l *readIndexLoop) logStaleness(log *logs.Stale, failed error) {
	err := l.ready()
	if err == nil {
		log.Update(nil, time.Time{})
	} else if p := l.proof.Load(); p != nil && errors.Is(err, consent.ErrStale) {
		log.Update(cmp.Or(failed, errNoRound), p.asOf.Add(l.replica.stalenessBound()))
	}
}

// runRound runs the next round, and returns an error if it proves nothing.
func (l *readIndexLoop) runRound(ctx context.Context) error {
	r := l.rounds.Begin()
	began, bound := l.replica.now(), l.replica.stalenessBound()
	duringLoss := l.replica.LostWrites() != nil
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	queryCtx, endQuery := context.WithTimeout(ctx, bound/queryFraction)
	index, err := l.replica.proofIndex(queryCtx)
	endQuery()
	if err == nil {
		err = l.replica.waitApplied(ctx, index)
	}
	if err == nil {
		// The bound is no newer than the state that the readers of the proof see.
		err = l.publish(freshnessProof{
			asOf: began, bound: l.replica.stalenessBound(), duringLoss: duringLoss,
			migrating: l.replica.isMigrating(),
		})
	}
	r.End(err)
	return err
}

func (l *readIndexLoop) publish(p freshnessProof) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return consent.ErrNotReady
	}
	if l.proof.Swap(&p) == nil {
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
	p := l.proof.Load()
	if p == nil {
		return fmt.Errorf("%w: no proof of fresh data yet", consent.ErrNotReady)
	}
	bound := max(p.bound, l.replica.stalenessBound())
	view := consent.View{Head: &consent.Head{}, FreshAsOf: p.asOf, Bound: bound}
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
// acknowledged before the call. It waits while there is no leader. A call to another replica ends
// when the leader changes, because only the new one can answer it. Decisions follow the proof that
// rests on the index, so proofIndex also waits for the notes about lost writes, and until the clocks
// have been compared.
func (n *Node) proofIndex(ctx context.Context) (index uint64, err error) {
	r := n.leader.current.Load()
	for ; r.noLeader(); r = n.leader.current.Load() {
		select {
		case <-r.ended.Done():
			if r.closing {
				return 0, consent.ErrNotReady
			}
		case <-ctx.Done():
			return 0, consent.ErrNoLeader
		}
	}
	if r.local != nil {
		index, err = n.ReadIndex(ctx)
	} else {
		leaderCtx, cancel := r.limit(ctx)
		defer cancel()
		index, err = n.peers.Cover(leaderCtx, r.remote)
	}
	if err != nil {
		return 0, err
	}
	if err := n.requireRecentNotes(ctx, r); err != nil {
		return 0, err
	}
	return index, n.clockMonitor.Wait(ctx)
}

func (n *Node) waitApplied(ctx context.Context, index uint64) error {
	return n.store.WaitApplied(ctx, index)
}

// ReadIndex returns a log index that covers every write acknowledged before the call (Raft's
// thesis, 6.4), or ErrNotLeading.
//
// It collects evidence in this order: a majority was still in our term after the call, so was this
// voter, and it leads in that term. So no later leader has acknowledged anything before the call;
// the writes of earlier leaders were in our log when our term start was committed; and our own are
// committed by now.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	if err := n.checkRunning(); err != nil {
		return 0, err
	}
	epoch := n.leader.current.Load()
	lead := epoch.local
	switch {
	case n.failStop.err() != nil:
		return 0, consent.ErrNotReady
	case lead == nil:
		return 0, ErrNotLeading
	}
	if err := confirmTerm(
		ctx, lead.term, raft.ServerID(n.dir.nodeID), n.servers(), n.peers.Term,
	); err != nil {
		return 0, err
	}
	if err := n.requireRecentNotes(ctx, epoch); err != nil { // followers take them from here
		return 0, err
	}
	if err := n.stillLeads(lead); err != nil {
		return 0, err
	}
	// A restored backup is applied without a commit index that covers it.
	return max(n.raft.CommitIndex(), n.store.Applied()), nil
}

// stillLeads returns nil if a leadership has lasted until now.
func (n *Node) stillLeads(lead *leadership) error {
	switch term, err := n.term(); {
	case err != nil:
		return err
	case term != lead.term || n.raft.State() != raft.Leader ||
		n.leader.current.Load().local != lead:
		return ErrNotLeading
	}
	return nil
}

// confirmTerm returns nil if a majority of the voters, including this one, is still in a term. Then
// no leader was elected in a later one before the call: that takes a majority that has left the
// term, and Raft persists a term before acting on it.
//
// Raft's own means don't prove this: VerifyLeader counts learners, and responses to requests that
// were sent before the call, and the leader lease is only a timer.
func confirmTerm(
	ctx context.Context, term uint64, self raft.ServerID, servers []raft.Server,
	ask func(context.Context, Peer) (uint64, error),
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	voters, confirmed := 0, 0
	answers := make(chan error, len(servers))
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == self {
			confirmed++ // the caller checks this replica's own term afterwards
			continue
		}
		go func() {
			now, err := ask(ctx, peerOf(s))
			if err == nil && now != term {
				err = fmt.Errorf("%s is at term %d", s.ID, now)
			}
			answers <- err
		}()
	}
	last := ErrNotLeading
	for outstanding := voters - confirmed; confirmed <= voters/2; outstanding-- {
		if outstanding == 0 {
			return fmt.Errorf("%d of %d voters are known to be at term %d: %w",
				confirmed, voters, term, last)
		}
		if err := <-answers; err != nil {
			last = err
		} else {
			confirmed++
		}
	}
	return nil
}
