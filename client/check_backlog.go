package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
)

// This file puts a check on a stream. A full stream doesn't prove overload: its checks may be in
// transit to a distant replica, or be cache misses that wait for a slow one. So the client drains
// that stream and opens another, until its window is full. Further checks wait in order.
//
// Unary calls are no alternative. They take three times the CPU time, so each one would lengthen
// the backlog.

const (
	// maxUnansweredChecks is below the number of concurrent calls that a server admits from one
	// caller by default.
	maxUnansweredChecks = 3600
	// minCheckWeight is the least that a check takes of the window. Larger checks take their size.
	minCheckWeight = 4 << 10
	// windowBytes limits the unanswered checks of all streams.
	windowBytes = maxUnansweredChecks * minCheckWeight
	// streamBytes limits those of one stream to 900, because a server defers only 1,024 of them.
	streamBytes = windowBytes / 4
	// maxCheckBytes keeps a full message below the server's limit. Larger checks are unary calls.
	maxCheckBytes = 64<<10 - 1

	// minAwaited checks are sent even if the server is behind, so that the client notices a
	// recovery. With fewer, a fleet leaves the server idle too often.
	minAwaited = 8
	// rejectionPause keeps callers that check in a loop from spinning on errBacklog, which would
	// take the CPU time that the other checks need.
	rejectionPause = 5 * time.Millisecond
)

// errBacklog is returned for a check that wasn't sent, because too many others are unanswered.
var errBacklog = asError(apierrors.WithText(consent.ErrOverloaded, "the server is overloaded "+
	"or slow: too many checks are waiting for answers. Send fewer checks, add capacity, or raise "+
	"the timeout"))

// weight returns the call's share of the window.
func (c *call) weight() int64 { return int64(max(c.size, minCheckWeight)) }

// timeLeft returns the time until the call's deadline. Every check has one.
func (c *call) timeLeft(ctx context.Context) time.Duration {
	left, _ := timeLeft(ctx, c.deadline)
	return left
}

// place waits for room in the window, and puts a call on a stream, which later frees that room. It
// also reports whether the caller must flush the stream's queue.
func (p *streamPool) place(
	ctx context.Context, c *call, required consent.Consistency,
) (s *checkStream, mustSend bool, err error) {
	if err := p.awaitRoom(ctx, c); err != nil {
		return nil, false, err
	}

	s, mustSend, err = p.enqueue(ctx, c, required)
	if err != nil {
		p.window.Release(c.weight())
	}
	return s, mustSend, err
}

// noteTimeout records a check that had its caller's whole timeout, and wasn't answered.
func (p *streamPool) noteTimeout(r *reply, timeout, waited time.Duration) {
	now := p.now()
	if r.stream != nil {
		r.stream.progress.TimedOut(r.sentAt, now)
	}
	p.crowd.TimedOut(now, timeout, waited)
}

// isCrowded reports whether callers starve, and a new check would wait behind too many others.
func (p *streamPool) isCrowded(ctx context.Context, deadline time.Time) bool {
	if !p.crowd.IsShedding(p.now()) {
		return false
	}
	left, _ := timeLeft(ctx, deadline)
	return p.crowd.Exceeds(left)
}

// reject returns errBacklog after a pause.
func reject(ctx context.Context, deadline time.Time) error {
	left, _ := timeLeft(ctx, deadline)
	time.Sleep(min(rejectionPause, left))
	return errBacklog
}

// awaitRoom takes the call's share of the window.
func (p *streamPool) awaitRoom(ctx context.Context, c *call) error {
	if p.window.TryAcquire(c.weight()) {
		return nil
	}

	ctx, cancel := withDeadline(ctx, c.deadline)
	defer cancel()
	err := p.window.Acquire(ctx, c.weight())
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w (%w)", err, errBacklog)
	}
	return err
}

// enqueue puts a call on the current stream, or on its successor if that stream is full.
func (p *streamPool) enqueue(
	ctx context.Context, c *call, required consent.Consistency,
) (*checkStream, bool, error) {
	for {
		s, err := p.get(ctx, c.deadline)
		if err != nil {
			return nil, false, err
		}

		// The age of an answer starts here, so it excludes the wait for a stream.
		c.sentAt = p.now()
		mustSend, err := s.enqueue(ctx, c, required)
		if !errors.Is(err, errDraining) {
			return s, mustSend, err
		}
		p.current.CompareAndSwap(s, nil)
	}
}

// admit returns errBacklog if a call must be shed, and errDraining if it needs another stream. The
// caller holds the lock.
func (s *checkStream) admit(ctx context.Context, c *call) error {
	switch {
	case s.draining:
		return errDraining
	case s.isBusy() && s.isBehind(ctx, c):
		return errBacklog
	case s.weight+c.weight() > streamBytes:
		routeOf(s.pool.ctx).last.Store(nil) // the next stream need not avoid this server
		s.draining = true
		s.closeIfDrained()
		return errDraining
	}
	return nil
}

// isBusy reports whether the stream has enough checks in flight to reject others. Many clients can
// overload a replica with a few checks each. A sidecar has few clients, and its cache hits must
// pass slow misses, so it needs a long queue.
func (s *checkStream) isBusy() bool {
	isSidecar := s.replica != nil && s.replica.isSidecar.Load()
	return s.awaited >= minAwaited && (!isSidecar || s.unansweredBytes > nonBlockingBytes)
}

// isBehind reports whether checks time out, and the server's queue is too long for a call.
func (s *checkStream) isBehind(ctx context.Context, c *call) bool {
	if !s.progress.IsShedding(c.sentAt) {
		return false
	}

	var rtt time.Duration
	if s.replica != nil {
		rtt = s.replica.health.RTT()
	}
	return s.progress.IsBehind(c.sentAt, c.timeLeft(ctx), rtt)
}
