package client

import (
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/client/internal/serverstate"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"google.golang.org/grpc/connectivity"
)

// A check fails fast if the servers' states show that waiting is pointless. Otherwise an outage
// would stall the application. Writes and jobs never fail fast.

var errBreakerOpen = asError(apierrors.WithText(ErrUnreachable, "circuit breaker is open after "+
	"repeated timeouts: check the server and its load"))

// noServers is the server list of a connection that hasn't been used yet.
var noServers = &servers{connectivity: connectivity.Idle}

// servers returns the current servers of the client.
func (c *shared) servers() *servers {
	if p := c.lbPolicy.Load(); p != nil && p.ctx.Err() == nil {
		return p.servers.Load()
	}
	return noServers
}

// lastServer returns the server that a check was last sent to, or nil. stream is the shared
// stream at the start of the check, or nil.
func (c *Client) lastServer(ctx context.Context, stream *checkStream) *replica {
	if r := routeOf(ctx).replica(); r != nil {
		return r
	}
	if current := c.streams.current.Load(); current != nil {
		return current.replica
	}
	if stream != nil {
		return stream.replica
	}
	return nil
}

// timeLeft returns the time until a check's deadline. If deadline is zero, ctx has the deadline.
func timeLeft(ctx context.Context, deadline time.Time) time.Duration {
	if deadline.IsZero() {
		deadline, _ = ctx.Deadline()
	}
	return time.Until(deadline)
}

// checkConnecting returns ErrUnreachable if a connection is unlikely before the deadline.
func (c *Client) checkConnecting(ctx context.Context, deadline time.Time) error {
	s := c.servers()
	if s.connectivity != connectivity.Connecting {
		return nil
	}

	if !serverstate.MayOutlast(timeLeft(ctx, deadline), s.states.Outage()) {
		return ErrUnreachable
	}
	return nil
}

// isUnreachable reports whether all connections have failed, and no server is likely to recover
// soon.
func (c *Client) isUnreachable() bool {
	s := c.servers()
	return s.connectivity == connectivity.TransientFailure && s.states.IsHopeless()
}

// awaitRedial reports whether a check that reached no server should be retried. If the servers
// are unreachable, it dials them at once and waits for the result. Concurrent callers share a
// redial.
func (c *Client) awaitRedial(ctx context.Context, deadline time.Time) bool {
	if !c.isUnreachable() {
		return true
	}
	if policy := c.lbPolicy.Load(); policy.beginRedial() {
		policy.resetBackoff(c.conn)
	}

	// A live host responds immediately, so don't wait for a redial that has already taken longer
	// than the caller has left.
	elapsed, _ := c.servers().states.Redialing()
	if timeLeft(ctx, deadline) < elapsed {
		return false
	}

	ctx, cancel := withDeadline(ctx, deadline)
	defer cancel()
	timeout := time.NewTimer(serverstate.RedialTimeout - elapsed)
	defer timeout.Stop()

	for {
		s := c.servers()
		if s.connectivity != connectivity.TransientFailure {
			return true
		}
		if _, isRunning := s.states.Redialing(); !isRunning {
			return !s.states.IsHopeless()
		}

		select {
		case <-s.replaced:
		case <-timeout.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// isRetryUseless reports whether a failed check's deadline is too close to wait out the backoff or
// the outage.
func (c *Client) isRetryUseless(
	ctx context.Context, deadline time.Time, err error, pause time.Duration,
) bool {
	// Failing fast would let callers send even more requests to overloaded replicas.
	if errors.Is(err, consent.ErrOverloaded) {
		return false
	}

	s := c.servers()
	outage := s.states.Outage()
	if isOldData(err) {
		bound := c.maxAge()
		if r := c.lastServer(ctx, nil); r != nil {
			r.health.AnsweredStale(bound)
		}
		// If the only server, such as a sidecar, reports stale data, the outage began at least one
		// staleness bound ago.
		if s.connected == 1 {
			outage = max(outage, bound)
		}
	}

	left := timeLeft(ctx, deadline)
	return left <= pause || !serverstate.MayOutlast(left, outage)
}

// isOldData reports whether err is an ErrStale caused by stale data on the replica, as opposed to
// an unreached revision or a slow answer.
func isOldData(err error) bool {
	_, isUnreached := errors.AsType[*backend.StaleError](err)
	return errors.Is(err, consent.ErrStale) && !isUnreached && !errors.Is(err, errStaleInTransit)
}

// noteCheck passes the result of a check to the circuit breaker of its server.
func (c *Client) noteCheck(r *replica, err error, began time.Time, limit time.Duration) {
	switch {
	case r == nil, errors.Is(err, context.Canceled), errors.Is(err, errBacklog):
		// This result says nothing about server health.
	case !isTimeout(err):
		r.noteAnswer()
	case r.isSidecar.Load():
		// Don't count the timeout: a sidecar that is slow on cache misses still answers cache hits.
		// Health probes detect a sidecar that hangs.
	default:
		r.health.TimedOut(began, limit)
		c.leaveIfStalled(r)
	}
}

// leaveIfStalled moves the shared stream from a Stalled server to a better one.
func (c *Client) leaveIfStalled(r *replica) {
	stream := c.streams.current.Load()
	isStalled := stream != nil && stream.replica == r && r.health.State() == serverstate.Stalled
	if isStalled && r.hasAlternative(serverstate.State.IsResponsive) {
		c.streams.leave(r)
	}
}

// isTimeout reports whether a check got no response in time.
func isTimeout(err error) bool {
	switch {
	case err == nil:
		return false
	case errors.Is(err, errStaleInTransit):
		return true
	case !errors.Is(err, context.DeadlineExceeded):
		return false
	default:
		// It isn't a timeout if err also wraps a replica's response to an earlier attempt: see
		// withPrevious. ErrUnreachable wraps ErrNotReady, but isn't a response.
		return !isReplicaError(err) || errors.Is(err, ErrUnreachable)
	}
}
