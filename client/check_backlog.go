package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/client/internal/backlog"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
)

// This file puts a check on a stream, also if the current stream is full: see package backlog.

// errBacklog is returned for a check that wasn't sent, because too many others are unanswered.
var errBacklog = asError(apierrors.WithText(consent.ErrOverloaded, "the server is overloaded: "+
	"too many checks are waiting for answers. Send fewer checks, or add capacity"))

// rejectionPause keeps callers that check in a loop from spinning on errBacklog, which would take
// the CPU time that the other checks need.
const rejectionPause = 5 * time.Millisecond

// timeLeft returns the time until the call's deadline. Every check has one.
func (c *call) timeLeft(ctx context.Context) time.Duration {
	left, _ := timeLeft(ctx, c.deadline)
	return left
}

// placement is the result of putting a call on a stream.
type placement struct {
	stream   *checkStream
	mustSend bool // the caller must flush the stream's queue
}

// place puts a call on the current stream or its successor, and waits for room if necessary.
func (p *streamPool) place(
	ctx context.Context, c *call, required consent.Consistency,
) (placement, error) {
	if p.backlog.IsEmpty() {
		placed, err := p.tryPlace(ctx, c, required)
		if !errors.Is(err, errStreamFull) {
			return placed, err
		}
	}
	if !p.backlog.IsWorthWaiting(c.timeLeft(ctx)) {
		return placement{}, errBacklog
	}
	return p.placeInTurn(ctx, c, required)
}

// placeInTurn is like place, but gives precedence to the calls that are already waiting.
func (p *streamPool) placeInTurn(
	ctx context.Context, c *call, required consent.Consistency,
) (placed placement, err error) {
	limited, cancel := withDeadline(ctx, c.deadline)
	defer cancel()

	waitErr := p.backlog.Wait(limited, func() bool {
		if s := p.current.Load(); s != nil && !s.hasTime(c.timeLeft(ctx)) {
			err = errBacklog
			return true
		}
		placed, err = p.tryPlace(ctx, c, required)
		return !errors.Is(err, errStreamFull)
	})

	switch {
	case waitErr == nil:
		return placed, err
	case errors.Is(waitErr, backlog.ErrFull):
		return placement{}, errBacklog
	case errors.Is(waitErr, context.DeadlineExceeded):
		return placement{}, fmt.Errorf("%w (%w)", waitErr, errBacklog)
	default:
		return placement{}, waitErr
	}
}

// tryPlace is like place, but returns errStreamFull instead of waiting for room.
func (p *streamPool) tryPlace(
	ctx context.Context, c *call, required consent.Consistency,
) (placement, error) {
	for {
		s, err := p.get(ctx, c.deadline)
		if err != nil {
			return placement{}, err
		}

		// The age of an answer starts here, so it excludes the wait for a stream.
		c.sentAt = p.now()
		mustSend, err := s.enqueue(c, required)
		if errors.Is(err, errStreamFull) {
			err = s.retire(c.timeLeft(ctx))
		}
		if !errors.Is(err, errDraining) {
			return placement{s, mustSend}, err
		}
		p.current.CompareAndSwap(s, nil)
	}
}

// hasTime reports whether a call that joins the backlog is likely to be answered in the time left.
func (s *checkStream) hasTime(left time.Duration) bool {
	var rtt time.Duration
	if s.replica != nil {
		rtt = s.replica.health.RTT()
	}
	return s.pool.backlog.HasTime(s.pool.now(), left, rtt)
}

// retire drains a full stream, so that a new one takes its place, and returns errDraining. It
// returns errBacklog instead if the call that needs the room has no time, and errStreamFull if
// too many streams are retired.
func (s *checkStream) retire(left time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.draining:
		return errDraining
	case s.awaited == 0:
		// All callers have given up, so the stream ends at once, and needs no capacity.
	case !s.hasTime(left):
		return errBacklog
	default:
		var ok bool
		if s.retiredWeight, ok = s.pool.backlog.TryRetire(s.awaited, left); !ok {
			return errStreamFull
		}
	}

	routeOf(s.pool.ctx).last.Store(nil) // the next stream need not avoid this server
	s.draining = true
	s.closeIfDrained()
	return errDraining
}
