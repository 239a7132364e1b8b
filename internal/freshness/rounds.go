package freshness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/consentd/consentd/consent"
)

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

// Begin returns the round that begins now, and that the caller must end. Callers of Wait that come
// later wait for the next round.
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
			if next.Err == nil {
				return nil
			}
			failed = next.Err
		case <-ctx.Done():
			return ProofError(ctx.Err(), failed, wasProven())
		}
	}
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
