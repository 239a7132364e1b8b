package answers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
)

// An operation ends before its caller's deadline, so that the reply arrives in time: by
// 1/replyFraction of the remaining time, and at most by maxReplyMargin.
const replyFraction, maxReplyMargin = 10, 20 * time.Millisecond

// WithReplyMargin returns a context that ends early enough before the caller's deadline for a
// reply, or after limit if there is no deadline.
func WithReplyMargin(
	ctx context.Context, limit time.Duration,
) (context.Context, context.CancelFunc) {
	deadline, limited := ctx.Deadline()
	if !limited {
		return context.WithTimeout(ctx, limit)
	}
	left := time.Until(deadline)
	return context.WithDeadline(ctx, deadline.Add(-min(left/replyFraction, maxReplyMargin)))
}

// ProofError returns the error of a call that waited for a freshness proof until its context ended
// with err. If the caller went away, it is err. Otherwise it is consent.ErrStale, or
// consent.ErrNotReady if nothing was proven before, with the error of the last failed attempt.
func ProofError(err, failed error, wasProven bool) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	reason := consent.ErrStale
	if !wasProven {
		reason = consent.ErrNotReady
	}
	return fmt.Errorf("%w (%w)", reason, cmp.Or(failed, err))
}

// Replicated is a local copy of the replicated state.
type Replicated interface {
	// Reached returns the newest revision of the copy.
	Reached() consent.Revision
	// MayMissRestore reports whether a revision of another epoch may come from a restore that hasn't
	// arrived here yet. A proof of freshness covers every acknowledged restore.
	MayMissRestore(r consent.Revision) bool
	// Wait returns nil once the copy includes a revision.
	Wait(ctx context.Context, r consent.Revision) error
	// WaitProof returns nil once a proof that began after the call has shown that the copy is the
	// newest state.
	WaitProof(ctx context.Context) error
}

// WaitRevision returns nil once a local copy includes a revision. At the context's deadline it
// returns a consent.StaleError, and consent.ErrEpoch for a revision of another epoch.
func WaitRevision(ctx context.Context, s Replicated, r consent.Revision) error {
	if s.Reached().Epoch != r.Epoch && s.MayMissRestore(r) {
		if err := s.WaitProof(ctx); err != nil {
			return err
		}
	}
	if s.Reached().Epoch != r.Epoch {
		return consent.ErrEpoch
	}
	switch err := s.Wait(ctx, r); {
	case err == nil || ctx.Err() == nil:
		return err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return &consent.StaleError{Reached: s.Reached()}
	default:
		return ctx.Err()
	}
}

// Rounds lets callers wait for a proof that a local copy of the state is the newest. Callers may
// share a round that hasn't begun yet. One that has begun is of no use to them, because its proof
// may be older than their call.
type Rounds struct {
	Requested chan struct{} // holds one request for a round

	mu    sync.Mutex
	next  *Round // it hasn't begun yet
	ended bool
}

// Round is an attempt to prove that the state is the newest.
type Round struct {
	Done chan struct{}
	Err  error // valid once Done is closed; nil for a proof
}

// NewRounds returns Rounds without a request.
func NewRounds() *Rounds { return &Rounds{Requested: make(chan struct{}, 1), next: newRound()} }

func newRound() *Round { return &Round{Done: make(chan struct{})} }

// End wakes the callers that wait for the round. The error is nil for a proof.
func (r *Round) End(err error) {
	r.Err = err
	close(r.Done)
}

// Begin returns the round that begins now, and that the caller must end. Later ones get the next.
func (r *Rounds) Begin() *Round {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended {
		return newRound()
	}
	round := r.next
	r.next = newRound()
	return round
}

// Request asks for a round soon.
func (r *Rounds) Request() {
	select {
	case r.Requested <- struct{}{}:
	default: // a round is requested already, and hasn't begun
	}
}

// End wakes all callers with consent.ErrNotReady, and refuses later ones.
func (r *Rounds) End() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended {
		r.ended = true
		r.next.End(consent.ErrNotReady)
	}
}

// Wait returns nil once a round that began after the call has ended with a proof. Failed rounds, as
// during an election, are followed by others until the context ends: see ProofError.
func (r *Rounds) Wait(ctx context.Context, wasProven func() bool) error {
	var failed error
	for {
		r.mu.Lock()
		next, ended := r.next, r.ended
		r.mu.Unlock()
		if ended {
			return consent.ErrNotReady
		}
		r.Request()
		select {
		case <-next.Done:
			if failed = next.Err; failed == nil {
				return nil
			}
		case <-ctx.Done():
			return ProofError(ctx.Err(), failed, wasProven())
		}
	}
}
