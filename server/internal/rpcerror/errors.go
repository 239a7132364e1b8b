// Package rpcerror turns errors into gRPC statuses, each with exactly one google.rpc.ErrorInfo.
//
// An error message may contain a subject's id, which must not end up in callers' logs. A status
// therefore uses a fixed message for each reason, unless the error is wrapped with [Public] or is
// of a type that never includes ids.
package rpcerror

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules/policy"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
)

// Errors with server-specific messages. The messages are public, so they contain no request data.
var (
	// ErrOverloaded is returned when the server is at its concurrency limit.
	ErrOverloaded = WithText(consent.ErrOverloaded,
		"too many concurrent calls: retry with backoff")

	// ErrCheckTooLarge is returned for a check above its size limit.
	ErrCheckTooLarge = WithText(apierrors.ErrTooLarge,
		"the message is too large for a check (limit 64 KiB): split it into several calls")

	// ErrUnimplemented is returned for an unknown method or service.
	ErrUnimplemented = WithText(apierrors.ErrUnimplemented,
		"unknown method: check the client and server versions")

	// ErrUnlogged is returned for a read of a person's record that can't be logged.
	ErrUnlogged = WithText(consent.ErrNotReady,
		"failed to write the audit log, so the read was rejected: "+
			"try another replica, and check the process that reads this replica's log")

	// ErrDraining ends open streams when the server drains.
	ErrDraining = fmt.Errorf("the server is shutting down: %w", consent.ErrNotReady)
)

// publicError is an error whose message can't contain a subject's id.
type publicError struct{ error }

func (e *publicError) Unwrap() error { return e.error }

// Public marks err's message as free of subject ids, and thus safe to return to callers. The
// message is passed through if err maps to an API error reason. Public(nil) returns nil.
func Public(err error) error {
	if err == nil {
		return nil
	}
	return &publicError{err}
}

// WithText returns a public error with err's reason and the given message.
func WithText(err error, text string) error { return Public(apierrors.WithText(err, text)) }

// UnknownPermission returns the error for a permission that the tenant's policy doesn't declare.
// subjects are the ids that the request names with it.
func UnknownPermission(t *policy.Tenant, name string, subjects ...string) error {
	return Public(apierrors.UnknownPermission(t, name, subjects...))
}

// UnknownTenant returns the error for a tenant that doesn't exist.
func UnknownTenant(name string) error { return Public(apierrors.UnknownTenant(name)) }

// NoPolicy returns an error with err's reason and invalid field, for a tenant that has records but
// no policy.
func NoPolicy(err error, tenant string) error {
	text := apierrors.NoPolicyText(tenant)
	if invalid, ok := errors.AsType[*InvalidError](err); ok {
		return Invalid(invalid.violations[0].GetField(), "%s", text)
	}
	return WithText(err, text)
}

// NameTenant replaces a backend's consent.ErrUnknownTenant with UnknownTenant. It returns other
// errors, and errors that already have a public message, unchanged.
func NameTenant(err error, name string) error {
	_, isPublic := errors.AsType[*publicError](err)
	if isPublic || !errors.Is(err, consent.ErrUnknownTenant) {
		return err
	}
	return UnknownTenant(name)
}

// ShortDeadlineError is returned when the deadline of a WAIT_FOR_EVERYWHERE write would expire
// before the write has propagated.
type ShortDeadlineError struct {
	Left  time.Duration // time until the deadline
	Takes time.Duration // time until a write is in effect everywhere
}

func (e *ShortDeadlineError) Error() string {
	left := max(e.Left, 0).Round(time.Millisecond)
	return fmt.Sprintf("deadline too short: %s left, but a write takes %s to be in effect "+
		"everywhere, so it was rejected: allow more time", left, e.Takes)
}

// violation is one invalid field of a request.
type violation = errdetails.BadRequest_FieldViolation

// IgnoreEOF returns nil for io.EOF, which means that the caller has closed its side of the stream.
func IgnoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
