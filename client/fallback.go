package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"reflect"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/credentials"
)

// fallback is a target that is used while all higher-priority targets are unavailable.
type fallback struct {
	target
	given     string // the target as it was written
	order     int    // the position among the fallbacks, from 1
	transport trackedCredentials
	token     credentials.PerRPCCredentials // nil for none
	err       error                         // set for invalid arguments to WithFallback
}

// WithFallback adds a target to use while the primary one is unavailable, such as the replicas
// behind a sidecar. It can be repeated, and the first target that responds is used. The options
// WithTLS, WithTokenFile, WithToken and WithPlaintext configure the fallback's connection. The
// primary target's options don't apply to it, so it is also used if the primary rejects the caller.
//
// Check, CheckAll and Filter move to a fallback after half of their timeout, unless the servers are
// too slow or too distant for that. They also stay if their deadline is nearly spent: less than
// 20 ms away, and less than half of WithTimeout. BatchCheck always stays, because a large batch may
// need all of its time.
//
// Reads stay monotonic across servers: each answer is at least as new as all earlier ones. With
// fallbacks, a hostname in any target stands for a single server, so list replicas individually.
func WithFallback(target string, opts ...Option) Option {
	return func(o *options) {
		var own options
		for _, change := range opts {
			change(&own)
		}
		conn := own.conn
		own.conn = ConnOptions{}
		hasOtherOptions := !reflect.ValueOf(own).IsZero() || conn.More != nil ||
			conn.fallbacks != nil

		// An option can't return an error, so Dial returns f.err.
		f := &fallback{given: target, order: len(o.conn.fallbacks) + 1, token: conn.token()}
		f.target, f.err = conn.parse(target)
		if hasOtherOptions {
			f.err = errors.New("WithFallback accepts only WithTLS, WithTokenFile, WithToken and " +
				"WithPlaintext: pass other options to Dial")
		}
		f.transport = conn.transport(f.target)
		o.conn.fallbacks = append(o.conn.fallbacks, f)
	}
}

type fallbackKey struct{}

// fallbackOf returns the fallback to which an endpoint belongs, or nil.
func fallbackOf(endpoint *attributes.Attributes) *fallback {
	f, _ := endpoint.Value(fallbackKey{}).(*fallback)
	return f
}

// fallbackAuth marks a connection to a fallback, so that calls on it get the right token.
type fallbackAuth struct {
	credentials.AuthInfo
	fallback *fallback
}

// serverTokens sends each target the token configured for it.
type serverTokens struct {
	first credentials.PerRPCCredentials // the first target's token; nil for none
}

// RequireTransportSecurity returns false to allow tokens on local plaintext connections.
func (serverTokens) RequireTransportSecurity() bool { return false }

// GetRequestMetadata returns the header with the token.
func (t serverTokens) GetRequestMetadata(
	ctx context.Context, uri ...string,
) (map[string]string, error) {
	token := t.first
	call, _ := credentials.RequestInfoFromContext(ctx)
	if auth, isFallback := call.AuthInfo.(fallbackAuth); isFallback {
		token = auth.fallback.token
	}
	if token == nil {
		return nil, nil
	}
	return token.GetRequestMetadata(ctx, uri...)
}

// errFirstAttemptTimeout ends a check's first attempt after half of its timeout, to leave time for
// a fallback.
var errFirstAttemptTimeout = fmt.Errorf("no response within half of the timeout: %w",
	ErrUnreachable)

// timeShare divides the timeout of a check or list among its attempts.
type timeShare struct {
	began   time.Time
	timeout time.Duration
	// isSplit is set if the first attempt gets only half of the timeout, to leave time for a
	// fallback if the server hangs.
	isSplit bool
	// isPatient is set if there are fallbacks, but the servers are too slow or distant for a split.
	isPatient bool
	attempts  int // finished attempts
}

// minSplitTimeout is the time below which a deadline counts as nearly spent. Missing half of such a
// deadline doesn't show that the server hangs, so it must not move all reads to a fallback. A
// context with a timeout of 20 ms must still be split, although a little of it has passed.
const minSplitTimeout = 19 * time.Millisecond

func (c *Client) shareTime(began time.Time, timeout time.Duration) timeShare {
	share := timeShare{began: began, timeout: timeout}
	if len(c.o.conn.fallbacks) == 0 {
		return share
	}

	missTime := c.missTime()
	isNearlySpent := timeout < min(minSplitTimeout, c.o.timeout/2) || timeout < missTime
	if !isNearlySpent {
		isHalfTooTight := missTime > timeout*2/5
		share.isPatient = isHalfTooTight || c.patience.Covers(began, timeout)
		share.isSplit = !share.isPatient
	}
	return share
}

// missTime estimates how long a cache miss takes, as the round-trip time to the nearest fallback.
// It returns 0 unless the first server is a sidecar.
func (c *Client) missTime() (nearest time.Duration) {
	for _, r := range c.servers().replicas {
		switch rtt := r.health.RTT(); {
		case r.order == 0 && !r.isSidecar.Load():
			return 0
		case r.order > 0 && rtt > 0:
			nearest = min(cmp.Or(nearest, rtt), rtt)
		}
	}
	return nearest
}

// attemptEnd returns the deadline of the next attempt, given that of the whole read.
func (s *timeShare) attemptEnd(deadline time.Time) time.Time {
	if s.isSplit && s.attempts == 0 {
		return s.began.Add(s.timeout / 2)
	}
	return deadline
}

// finishAttempt leaves a server that may hang. It returns the attempt's error, or
// errFirstAttemptTimeout if a fallback can use the remaining time. stream is nil for a unary call
// or a list.
func (c *Client) finishAttempt(
	ctx context.Context, s *timeShare, stream *checkStream, err error,
) error {
	s.attempts++
	if err == nil || s.attempts > 1 || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	server := routeOf(ctx).replica()
	if stream != nil {
		server = stream.replica
	}
	switch {
	case s.isSplit && ctx.Err() == nil:
		c.streams.leave(server)
		return errFirstAttemptTimeout
	case s.isPatient && server != nil && !server.health.HasAnsweredSince(s.began):
		// A server that answers other reads is merely as slow as the rest.
		c.streams.leave(server)
	}
	return err
}

// noteDuration decides from the result of a read whether later ones get their whole timeout.
func (c *Client) noteDuration(s *timeShare, err error) {
	wasAnswered := s.isPatient && err == nil
	wasUnanswered := isTimeout(err) || errors.Is(err, errSilentConn)
	wasHalfTooShort := s.isSplit && s.attempts > 1 && wasUnanswered

	switch {
	case wasAnswered && time.Since(s.began) <= s.timeout/2:
		c.patience.NoteFast()
	case wasAnswered, wasHalfTooShort:
		c.patience.NoteSlow(time.Now(), s.timeout)
	}
}

// refusedError is an error that only some servers may return, such as an authentication failure.
// It wraps ErrUnreachable, so that the call is retried at another server.
type refusedError struct{ error }

func (e refusedError) Unwrap() []error { return []error{e.error, ErrUnreachable} }

// asRetryableAuthError makes an authentication or authorization error retryable until all targets
// have rejected the call. Each target has its own token.
func (c *Client) asRetryableAuthError(ctx context.Context, err error) error {
	targets := 1 + len(c.o.conn.fallbacks)
	if targets == 1 || !isAuthError(err) {
		return err
	}
	r := routeOf(ctx)
	if r == nil || r.last.Load() == nil {
		return err
	}

	// Avoid a target that doesn't recognize the token, because it would reject other calls too.
	last := r.last.Load()
	if errors.Is(err, ErrUnauthenticated) {
		last.avoid()
	}

	r.refusedBy.Or(1 << last.order)
	if bits.OnesCount64(r.refusedBy.Load()) == targets {
		return err
	}
	return newError(err, refusedError{err})
}

// isAuthError reports whether err is an authentication or authorization failure.
func isAuthError(err error) bool { return isAny(err, ErrUnauthenticated, ErrPermissionDenied) }
