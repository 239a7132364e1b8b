package freshness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/consentd/consentd/consent"
)

// Rounds batches callers that wait for a freshness proof. Callers share the next round. They can't
// join a running round, because its proof may predate their call.
type Rounds struct {
	Requested chan struct{} // buffers one pending request

	mu    sync.Mutex
	next  *Round // the round that new callers join
	ended bool
}

// Round is one attempt to prove that the local state is up to date.
type Round struct {
	Done chan struct{}
	Err  error // valid once Done is closed; nil on success
}

// NewRounds returns an idle Rounds.
func NewRounds() *Rounds { return &Rounds{Requested: make(chan struct{}, 1), next: newRound()} }

func newRound() *Round { return &Round{Done: make(chan struct{})} }

// End wakes the round's waiters. err is nil if freshness was proven.
func (r *Round) End(err error) {
	r.Err = err
	close(r.Done)
}

// Begin starts a round, which the caller must end. Later calls of Wait join the next round.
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

// Request schedules a round without waiting for it.
func (r *Rounds) Request() {
	select {
	case r.Requested <- struct{}{}:
	default: // a request is already pending
	}
}

// End fails all current and future waiters with consent.ErrNotReady.
func (r *Rounds) End() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended {
		r.ended = true
		r.next.End(consent.ErrNotReady)
	}
}

// Wait blocks until a round that started after the call proves freshness. Failed rounds, for
// example during an election, are retried until ctx is done. See proofError.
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
			return proofError(ctx.Err(), failed, wasProven())
		}
	}
}

// proofError returns the error for a call whose context ended with err while it waited for a
// freshness proof. A cancellation is returned unchanged. A timeout becomes consent.ErrStale, or
// consent.ErrNotReady if wasProven is false, and wraps failed, the last attempt's error.
func proofError(err, failed error, wasProven bool) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	reason := consent.ErrStale
	if !wasProven {
		reason = consent.ErrNotReady
	}
	return fmt.Errorf("%w (%w)", reason, cmp.Or(failed, err))
}
