// Package readindex proves how fresh a replica's state is, by the ReadIndex protocol of Raft's
// thesis (6.4).
//
// The [Loop] runs in the background, and publishes a [Proof] that the state includes every write
// acknowledged before a given time. A check only loads that proof, and never waits for the leader.
// The [Querier] fetches the read index for each round, and serves read index requests on the
// leader.
//
// Raft's leader lease would save the round trip, but a suspended process doesn't notice that its
// timer has expired.
package readindex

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
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/logs"
)

// Loop periodically renews this replica's freshness proof.
//
// A round starts at local time t, and obtains a read index that covers every write acknowledged
// before t. Once that index is applied locally, the state is fresh as of t. Only responses to
// requests sent after t count. A fully consistent read therefore can't use a round in progress, and
// waits for the next one, which all waiting reads share.
//
// A proof is published after the state that it covers. A reader that loads the proof and then the
// store's head therefore sees a state at least as new as the proof. Only the local clock is used.
type Loop struct {
	replica Replica
	log     *slog.Logger
	proof   atomic.Pointer[Proof] // nil before the first proof, and after Close
	rounds  *freshness.Rounds

	mu     sync.Mutex // keeps publish from storing a proof after Close
	closed bool
}

// Proof shows that this replica's state includes every write acknowledged before asOf. It stays
// valid for the current staleness bound or the bound at its creation, whichever is longer. Lowering
// the bound therefore takes effect with the next proof. Callers aren't promised the lower bound
// until the old one has elapsed.
type Proof struct {
	asOf  time.Time
	bound time.Duration
	// duringLoss is true if the proof was made while the cluster was known to have lost writes.
	// Such a proof doesn't guarantee that this replica has applied the restore that recovers them.
	duringLoss bool
	// migrating is true if a post-upgrade state migration was still in progress.
	migrating bool
}

// AsOf returns the time of the proof. The state includes every write acknowledged before it.
func (p *Proof) AsOf() time.Time { return p.asOf }

// Bound returns the maximum age at which the proof is valid, given the current staleness bound. It
// returns zero if the proof was made while writes were lost or a migration was running, because the
// state may lack opt-outs. Checks then fail until a new proof covers the repaired state.
func (p *Proof) Bound(current time.Duration) time.Duration {
	if p.duringLoss || p.migrating {
		return 0
	}
	return max(p.bound, current)
}

// The proof is renewed roundsPerBound times per staleness bound, and a read index query times out
// after 1/queryFraction of the bound, so a single failure doesn't make checks stale. The shorter
// timeout doesn't cover waiting for the index to be applied, because a retry wouldn't be faster.
const (
	roundsPerBound = 8
	queryFraction  = 4
)

// retryDelay is the pause between a failed round and the next one.
const retryDelay = 25 * time.Millisecond

// Replica is the interface that a Loop needs from the local replica.
type Replica interface {
	// Now reads this machine's clock.
	Now() time.Time
	// StalenessBound returns the maximum age of a proof.
	StalenessBound() time.Duration
	// ProofIndex returns a log index that covers every write acknowledged before the call.
	ProofIndex(context.Context) (uint64, error)
	// WaitApplied waits until the store has applied an index.
	WaitApplied(context.Context, uint64) error
	// LostWrites returns an error if the cluster has lost acknowledged writes.
	LostWrites() error
	// IsMigrating reports whether a post-upgrade state migration is still in progress.
	IsMigrating() bool
	// WarnHigherBound warns if the local staleness bound exceeds the cluster's. It is called after
	// the first proof, once the cluster's bound is known.
	WarnHigherBound()
}

// NewLoop returns a Loop with no initial proof. It doesn't use replica until Run is called.
func NewLoop(replica Replica, log *slog.Logger) *Loop {
	return &Loop{replica: replica, log: log, rounds: freshness.NewRounds()}
}

// Proof returns the latest proof, or nil before the first proof and after Close. It takes no lock.
// Callers must load the proof before reading the state.
func (l *Loop) Proof() *Proof { return l.proof.Load() }

// Request schedules a round without waiting for it.
func (l *Loop) Request() { l.rounds.Request() }

// Run renews the proof until ctx is done. It starts a round on request, before the current proof
// expires, and shortly after a failure.
func (l *Loop) Run(ctx context.Context) {
	renew := time.NewTimer(l.replica.StalenessBound() / roundsPerBound)
	defer renew.Stop()
	staleLog := logs.NewStale(l.log, "can't confirm that data is fresh, answering checks with "+
		"STALE",
		l.replica.Now)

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
			renew.Reset(l.replica.StalenessBound() / roundsPerBound)
			continue
		}

		// Sleep instead of using the timer, so that requests for a new round can't shorten the
		// backoff.
		if ctxsleep.For(ctx, retryDelay) != nil {
			return
		}
		renew.Reset(0)
	}
}

// errNoRound is the cause reported when the freshness proof expires although no attempt to renew it
// failed.
var errNoRound = errors.New("the freshness check didn't run in time: this process was " +
	"suspended, or the machine is overloaded")

// logStaleness logs whether checks are STALE. roundErr is the error of the last round, or nil.
func (l *Loop) logStaleness(log *logs.Stale, roundErr error) {
	err := l.Ready()
	if err == nil {
		log.Update(nil, time.Time{})
		return
	}

	// Don't log staleness if there is no proof, which means that the replica is starting or
	// stopping.
	if proof := l.proof.Load(); proof != nil && errors.Is(err, consent.ErrStale) {
		staleSince := proof.asOf.Add(l.replica.StalenessBound())
		log.Update(cmp.Or(roundErr, errNoRound), staleSince)
	}
}

// runRound runs one round, and returns an error if it fails to produce a freshness proof.
func (l *Loop) runRound(ctx context.Context) error {
	// Begin the round before querying the leader, so that reads arriving later wait for the next
	// one.
	round := l.rounds.Begin()
	err := l.prove(ctx)
	round.End(err)
	return err
}

// prove publishes a proof that the state is fresh as of the time of the call.
func (l *Loop) prove(ctx context.Context) error {
	began := l.replica.Now()
	bound := l.replica.StalenessBound()
	duringLoss := l.replica.LostWrites() != nil

	// Time out at the staleness bound, after which the proof would already have expired.
	ctx, cancel := context.WithTimeout(ctx, bound)
	defer cancel()

	queryCtx, endQuery := context.WithTimeout(ctx, bound/queryFraction)
	index, err := l.replica.ProofIndex(queryCtx)
	endQuery()
	if err != nil {
		return err
	}
	if err := l.replica.WaitApplied(ctx, index); err != nil {
		return err
	}

	// Reread the staleness bound, because the entries just applied may have changed it.
	return l.publish(Proof{
		asOf:       began,
		bound:      l.replica.StalenessBound(),
		duringLoss: duringLoss,
		migrating:  l.replica.IsMigrating(),
	})
}

// publish stores a new proof for checks to use, unless the loop is closed.
func (l *Loop) publish(proof Proof) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return consent.ErrNotReady
	}

	previous := l.proof.Swap(&proof)
	if previous == nil {
		l.replica.WarnHigherBound()
	}
	return nil
}

// Close permanently revokes the proof, so that this replica answers no more checks. It also wakes
// callers that are waiting for a round.
func (l *Loop) Close() {
	l.mu.Lock()
	l.closed = true
	l.proof.Store(nil)
	l.mu.Unlock()

	l.rounds.End()
}

// WaitForProof returns nil once a round that started after the call has proven the state fresh.
func (l *Loop) WaitForProof(ctx context.Context) error {
	return l.rounds.Wait(ctx, func() bool { return l.proof.Load() != nil })
}

// Ready returns nil if the proof is fresh, and otherwise consent.ErrNotReady or consent.ErrStale.
func (l *Loop) Ready() error {
	proof := l.proof.Load()
	if proof == nil {
		return fmt.Errorf("%w: data freshness isn't confirmed yet", consent.ErrNotReady)
	}

	// Compute the age with a View, so that readiness and consent checks agree on staleness. Use the
	// higher bound, because a lowered bound applies only from the next proof.
	bound := max(proof.bound, l.replica.StalenessBound())
	view := backend.View{Head: &backend.Head{}, FreshAsOf: proof.asOf, Bound: bound}
	if age, fresh := view.Age(l.replica.Now()); !fresh {
		return fmt.Errorf("%w: freshness was last confirmed %s ago, but the staleness bound is %s",
			consent.ErrStale, age.Round(time.Millisecond), bound)
	}
	return nil
}
