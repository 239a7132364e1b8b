// Package apierrors maps between Go errors, API reasons and status codes. Replicas, sidecars and
// the SDK share it, so that they agree on the meaning of each reason.
package apierrors

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/code"
)

// Domain is the domain of every google.rpc.ErrorInfo of consentd.
const Domain = "consentd"

// ClusterHeader carries the server's cluster id in a health check response. In a stream request, it
// names the only cluster that may accept the stream.
const ClusterHeader = "consentd-cluster"

// DevClusterPrefix starts the cluster id of 'serve --dev'. Clients keep using such a server after a
// restart, although its cluster id changes.
const DevClusterPrefix = "dev-"

// NodeHeader and InstanceHeader accompany a replica's ClusterHeader. They carry its node id, and a
// value that changes on every restart.
const (
	NodeHeader     = "consentd-node"
	InstanceHeader = "consentd-instance"
)

// ClientsHeader is a health check response header. It carries the number of clients that watch the
// server's health, which includes every Go client and sidecar.
const ClientsHeader = "consentd-clients"

// ProbeHeader marks a health check that only tests the connection. A sidecar answers it without
// fetching the cluster id from a replica, so that probes triggered by slow cache misses don't add
// load on the replicas.
const ProbeHeader = "consentd-probe"

// LostWritesKey is the metadata key that marks a STALE error as consent.ErrLostWrites. There is no
// separate reason, because released clients already handle STALE.
const LostWritesKey = "lost_writes"

// ErrCacheAhead is returned for checks by a cache that has seen writes which the cluster no longer
// has. Replicas send its text to older caches.
var ErrCacheAhead = WithText(consent.ErrLostWrites, "this cache has seen writes that the cluster "+
	"no longer has, for example because a disk was reverted to a snapshot. Replay the opt-outs "+
	"and erasures since the snapshot, and then restart the sidecar, or the application if it uses "+
	"the in-process cache. See \"Cache ahead of the cluster\" in docs/repair.md")

// OtherClusterKey is the metadata key that marks the errors of a server whose replicas have become
// another cluster, or have lost writes. Clients must not fail over to those replicas.
const OtherClusterKey = "other_cluster"

// The metadata keys of a rejected write that has recorded opt-outs.
const (
	// RevisionKey has the revision that includes them.
	RevisionKey = "revision"
	// OptOutsRecordedKey is set if the write has lost no opt-out: see event.LossOf.
	OptOutsRecordedKey = "opt_outs_recorded"
)

// Error describes an API error: its reason, status codes, sentinel and retry behavior.
type Error struct {
	Reason consentv1.ErrorReason
	Status
	// Err is the sentinel that servers map to Reason, and that clients map Reason back to. It is
	// nil for HTTP-only errors.
	Err    error
	Repeat Repeat
}

// Status is the status of a failed call.
type Status struct {
	Code code.Code // gRPC status code
	HTTP int
}

// The HTTP statuses follow google/rpc/code.proto, except that an oversized message gets 413 instead
// of 429, which clients would retry.
var (
	aborted       = Status{code.Code_ABORTED, http.StatusConflict}
	alreadyExists = Status{code.Code_ALREADY_EXISTS, http.StatusConflict}
	// Nonstandard, so net/http has no constant.
	cancelled          = Status{code.Code_CANCELLED, 499}
	deadlineExceeded   = Status{code.Code_DEADLINE_EXCEEDED, http.StatusGatewayTimeout}
	exhausted          = Status{code.Code_RESOURCE_EXHAUSTED, http.StatusTooManyRequests}
	failedPrecondition = Status{code.Code_FAILED_PRECONDITION, http.StatusBadRequest}
	internal           = Status{code.Code_INTERNAL, http.StatusInternalServerError}
	invalidArgument    = Status{code.Code_INVALID_ARGUMENT, http.StatusBadRequest}
	notFound           = Status{code.Code_NOT_FOUND, http.StatusNotFound}
	notJSON            = Status{code.Code_INVALID_ARGUMENT, http.StatusUnsupportedMediaType}
	permissionDenied   = Status{code.Code_PERMISSION_DENIED, http.StatusForbidden}
	tooLarge           = Status{code.Code_RESOURCE_EXHAUSTED, http.StatusRequestEntityTooLarge}
	unauthenticated    = Status{code.Code_UNAUTHENTICATED, http.StatusUnauthorized}
	unavailable        = Status{code.Code_UNAVAILABLE, http.StatusServiceUnavailable}
	unimplemented      = Status{code.Code_UNIMPLEMENTED, http.StatusNotImplemented}
	wrongMethod        = Status{code.Code_UNIMPLEMENTED, http.StatusMethodNotAllowed}
)

// Repeat is a set of flags that describe what can be retried after an error.
type Repeat uint8

const (
	// Question marks errors after which a read may succeed a moment later, or on another replica.
	Question Repeat = 1 << iota
	// Write marks errors after which a write may succeed if retried with the same request id.
	Write
	// Doubt marks errors that leave a write's outcome unknown. A retry is safe only with the same
	// request id.
	Doubt
)

// Table lists all API errors. Order matters, because an error can wrap several sentinels: a write's
// outcome precedes its cause, and a specific error precedes the deadline that led to it.
//
// If several rows share a reason or an error, lookups use the first.
var Table = []Error{
	{consentv1.ErrorReason_OUTCOME_UNKNOWN, unavailable, consent.ErrOutcomeUnknown, Write | Doubt},
	{consentv1.ErrorReason_OVERLOADED, exhausted, consent.ErrOverloaded, Question | Write},
	{consentv1.ErrorReason_STORAGE_FULL, exhausted, consent.ErrStorageFull, 0},
	{consentv1.ErrorReason_RESTORING, unavailable, consent.ErrRestoring, Write},
	{consentv1.ErrorReason_NOT_WRITTEN, unavailable, consent.ErrNotWritten, Write},
	{consentv1.ErrorReason_NO_LEADER, unavailable, consent.ErrNoLeader, Question | Write},
	{consentv1.ErrorReason_NO_LEADER, unavailable, consent.ErrUnreached, 0}, // when forwarding
	{consentv1.ErrorReason_STALE, unavailable, consent.ErrStale, Question | Write},
	{consentv1.ErrorReason_SLOW_READER, exhausted, ErrSlowReader, Question | Write},
	{consentv1.ErrorReason_NOT_READY, unavailable, consent.ErrNotReady, Question | Write},
	{consentv1.ErrorReason_EPOCH_CHANGED, failedPrecondition, consent.ErrEpoch, 0},
	{consentv1.ErrorReason_REQUEST_ID_REUSED, alreadyExists, consent.ErrRequestReused, 0},
	{consentv1.ErrorReason_REQUEST_ID_EXPIRED, failedPrecondition, consent.ErrRequestExpired, 0},
	{consentv1.ErrorReason_REQUEST_ID_FUTURE, failedPrecondition, consent.ErrRequestFuture, 0},
	{consentv1.ErrorReason_ETAG_MISMATCH, aborted, consent.ErrETag, 0},
	{consentv1.ErrorReason_ALLOWS_OPTED_OUT, failedPrecondition, ErrAllowsOptedOut, 0},
	{consentv1.ErrorReason_UPGRADE_REPLICAS, failedPrecondition, consent.ErrUpgrade, Question},
	{consentv1.ErrorReason_UNKNOWN_IMPORT, notFound, consent.ErrUnknownImport, 0},
	{consentv1.ErrorReason_IMPORT_UNDONE, failedPrecondition, consent.ErrImportUndone, 0},
	{consentv1.ErrorReason_UNCOVERED, notFound, ErrUncovered, 0},
	{consentv1.ErrorReason_NO_EFFECT, failedPrecondition, ErrNoEffect, 0},
	{consentv1.ErrorReason_UNKNOWN_PERMISSION, notFound, ErrUnknownPermission, 0},
	{consentv1.ErrorReason_UNKNOWN_TENANT, notFound, consent.ErrUnknownTenant, 0},
	{consentv1.ErrorReason_UNKNOWN_VERSION, notFound, consent.ErrUnknownVersion, 0},
	{consentv1.ErrorReason_UNKNOWN_MEMBER, notFound, consent.ErrUnknownMember, 0},
	{consentv1.ErrorReason_PAST_UNKNOWN, failedPrecondition, consent.ErrPastUnknown, 0},
	{consentv1.ErrorReason_MEMBERSHIP, failedPrecondition, consent.ErrMembership, 0},
	{consentv1.ErrorReason_BACKUP_UNUSABLE, failedPrecondition, consent.ErrBackup, 0},
	{consentv1.ErrorReason_TOO_MANY_NAMES, failedPrecondition, consent.ErrTooManyNames, 0},
	{consentv1.ErrorReason_TOO_MANY_LINKS, failedPrecondition, consent.ErrTooManyLinks, 0},
	{consentv1.ErrorReason_HISTORY_TOO_LONG, failedPrecondition, consent.ErrLongHistory, 0},
	{consentv1.ErrorReason_DEADLINE_TOO_SHORT, invalidArgument, ErrDeadlineTooShort, 0},
	{consentv1.ErrorReason_FUTURE_TIME, failedPrecondition, ErrFutureTime, 0},
	{consentv1.ErrorReason_INVALID_ARGUMENT, invalidArgument, ErrInvalid, 0},
	{consentv1.ErrorReason_INVALID_POLICY, invalidArgument, ErrInvalid, 0},
	{consentv1.ErrorReason_UNAUTHENTICATED, unauthenticated, ErrUnauthenticated, 0},
	{consentv1.ErrorReason_PERMISSION_DENIED, permissionDenied, ErrPermissionDenied, 0},
	{consentv1.ErrorReason_MESSAGE_TOO_LARGE, tooLarge, ErrTooLarge, 0},
	{consentv1.ErrorReason_UNKNOWN_SERVICE, notFound, ErrUnknownService, 0},
	{consentv1.ErrorReason_UNIMPLEMENTED, unimplemented, ErrUnimplemented, 0},
	{consentv1.ErrorReason_DEADLINE_EXCEEDED, deadlineExceeded, context.DeadlineExceeded, Doubt},
	{consentv1.ErrorReason_CANCELLED, cancelled, context.Canceled, Doubt},
	{consentv1.ErrorReason_INTERNAL, internal, ErrInternal, Doubt},

	{consentv1.ErrorReason_UNKNOWN_PATH, notFound, nil, 0},
	{consentv1.ErrorReason_WRONG_METHOD, wrongMethod, nil, 0},
	{consentv1.ErrorReason_NOT_JSON, notJSON, nil, 0},
	{consentv1.ErrorReason_FOREIGN_SITE, permissionDenied, nil, 0},
}

// API errors that aren't defined in package consent. Package client re-exports and documents some
// of them.
var (
	ErrUnreachable = WithText(consent.ErrNotReady, "no ready replica could be reached: try "+
		"again, or run 'consentd cluster status'")
	ErrInvalid           = errors.New("invalid request: check its fields")
	ErrUnknownPermission = errors.New("the policy doesn't declare this permission: " +
		SpellingHint)
	ErrDeadlineTooShort = errors.New("the deadline is too short for the write to take effect " +
		"everywhere: increase the timeout")
	ErrUnauthenticated = errors.New("unknown caller: use a token or a certificate that is in the " +
		"server's callers file")
	ErrPermissionDenied = errors.New("the caller isn't authorized for this call: check its roles " +
		"and tenants in the server's callers file")
	ErrTooLarge      = errors.New("the message is too large: split it into several calls")
	ErrUnimplemented = errors.New("the server doesn't implement this method: check the client " +
		"and server versions")
	ErrInternal = errors.New("internal error: see the server's log")

	// ErrAllowsOptedOut is returned for a policy that would override opt-outs.
	ErrAllowsOptedOut = errors.New("the policy would allow people who have opted out: confirm a " +
		"deliberate change with allow_opted_out")
	// ErrFutureTime is returned for an imported row with a future-dated event, unless that event is
	// a blocking event.
	ErrFutureTime = WithText(ErrInvalid, "only blocking events may be dated in the future: "+
		"import the row again once its time has passed, or import its opt-outs separately")
	// ErrUnknownService is returned by the health service for an unknown service.
	ErrUnknownService = WithText(ErrUnimplemented, "unknown service: use a name from server "+
		"reflection, or an empty name for overall health")
	// ErrSlowReader disconnects a near cache that doesn't keep up with the changes.
	ErrSlowReader = WithText(ErrUnreachable, "the watcher was too slow, and was "+
		"disconnected: resume from the last position")
)

// Errors of calls that have recorded their events.
var (
	ErrUncovered = WithText(ErrUnknownPermission, "recorded, but an opt-out applies to nothing")
	ErrNoEffect  = errors.New("the consent has no effect")
)

// Of returns the first Table entry that matches err according to errors.Is, or nil.
func Of(err error) *Error {
	for i := range Table {
		if e := &Table[i]; e.Err != nil && errors.Is(err, e.Err) {
			return e
		}
	}
	return nil
}

// For returns the Table entry for a reason, or nil if this version doesn't know the reason.
func For(reason consentv1.ErrorReason) *Error {
	for i := range Table {
		if Table[i].Reason == reason {
			return &Table[i]
		}
	}
	return nil
}

// Named is like For, but takes the reason as a string, as found in google.rpc.ErrorInfo.
func Named(reason string) *Error {
	return For(consentv1.ErrorReason(consentv1.ErrorReason_value[reason]))
}

// After reports whether err, or an error that it wraps, has one of the flags in r.
func (r Repeat) After(err error) bool {
	if errors.Is(err, consent.ErrLostWrites) { // the only STALE that isn't transient
		return false
	}
	return slices.ContainsFunc(Table, func(e Error) bool {
		return e.Repeat&r != 0 && errors.Is(err, e.Err)
	})
}

// WithText returns an error that wraps err, but replaces its message.
func WithText(err error, text string) error { return &textError{text, err} }

type textError struct {
	text string
	err  error
}

func (e *textError) Error() string { return e.text }
func (e *textError) Unwrap() error { return e.err }
