package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc"
)

// Stream is a server stream that authorizes each received message. StreamCheck authorizes each
// check separately instead: see Call.AdmitQuestion.
type Stream struct {
	grpc.ServerStream
	call Call
	ctx  context.Context // carries the caller
}

// Stream returns the stream for the handler of a streaming call.
func (c *Call) Stream(stream grpc.ServerStream) *Stream {
	ctx := c.Context(stream.Context())
	if c.caller != nil {
		ctx = context.WithValue(ctx, callerKey{}, c.caller)
	}
	return &Stream{ServerStream: stream, call: *c, ctx: ctx}
}

// Context returns the stream's context, which carries the authenticated caller.
func (s *Stream) Context() context.Context { return s.ctx }

// RecvMsg receives a message, and returns an error if the caller may not send it.
func (s *Stream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}

	// Unlike other streams, an upload isn't closed when its caller loses access, so reauthorize on
	// every message.
	if IsUpload(s.call.method) {
		if err := s.reauthorize(); err != nil {
			return err
		}
	}

	if s.call.load != nil {
		if err := s.countRequests(message); err != nil {
			return err
		}
	}
	return s.call.authorizeMessage(s.ctx, message)
}

// countRequests counts the requests in a message. A caller over its rate limit is throttled, so
// that its job slows down instead of failing.
func (s *Stream) countRequests(message any) error {
	requests, areChecks := requestsIn(message)
	s.call.load.requests.Add(float64(requests))

	// Only checks have a rate limit. StreamCheck applies it to each check itself.
	isShared := s.call.method == consentv1.PermissionService_StreamCheck_FullMethodName
	if !areChecks || isShared {
		return nil
	}

	for {
		wait := s.call.load.delay(s.call.gate.now(), requests)
		if wait == 0 {
			return nil
		}
		if err := ctxsleep.For(s.ctx, wait); err != nil {
			return err
		}
	}
}

// Recheck implements tasks.Guard. It returns an error if the caller may no longer use the stream,
// and otherwise a channel that is closed when the callers file changes.
func (s *Stream) Recheck() (changed <-chan struct{}, err error) {
	if s.call.caller == nil {
		return nil, nil
	}

	// Get the channel before reauthorizing, so that no change is missed.
	changed = s.call.gate.callers.Changed()
	return changed, s.reauthorize()
}

// reauthorize returns an error if the caller may no longer use the stream. Any change to the
// caller's roles or tenants is an error, because messages are authorized against the old values.
func (s *Stream) reauthorize() error {
	if s.call.caller == nil {
		return nil
	}

	if _, err := s.call.gate.Authenticate(s.ctx); errors.Is(err, errUnknownToken) {
		s.noteRevokedToken()
		return rpcerror.Public(err)
	}

	current, err := s.call.gate.authorize(s.ctx, s.call.method)
	if err != nil {
		return err
	}
	if !hasSameRights(current, s.call.caller) {
		return fmt.Errorf("the callers file has changed: %w", consent.ErrNotReady)
	}

	// Apply the caller's current rate limit to this stream, which the lookup does as a side effect.
	s.call.gate.loads.of(current)
	return nil
}

// noteRevokedToken counts and logs a stream whose token was revoked while it was open. It logs at
// info level, because every token rotation causes this. Reconnecting with the revoked token is
// still logged as a warning.
func (s *Stream) noteRevokedToken() {
	gate, name, method := s.call.gate, s.call.caller.Name, s.call.method
	gate.countRefusal("", methodAccess[method].roles)
	if gate.logLimiter.Allow("revoked " + name + " " + method) {
		gate.log.InfoContext(s.ctx, "closed a stream whose token was revoked",
			"caller", name, "method", method)
	}
}

// hasSameRights reports whether two versions of a caller have the same name, roles and tenants.
func hasSameRights(a, b *callers.Caller) bool {
	// A nil list means all tenants, but slices.Equal doesn't distinguish it from an empty list.
	sameTenants := slices.Equal(a.Tenants, b.Tenants) && (a.Tenants == nil) == (b.Tenants == nil)
	return a.Name == b.Name && a.Roles == b.Roles && sameTenants
}
