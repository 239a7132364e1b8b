package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// WriteError is returned for a write that isn't known to have succeeded. If it is a
// consent.ErrOutcomeUnknown, the write may have happened. A retry with the same request id never
// writes twice.
type WriteError struct {
	RequestID string // empty for a form, which needs none
	Unknown   bool   // whether the write may have happened
	Err       error
}

func (e *WriteError) Error() string {
	text := e.Err.Error()
	if e.Unknown && !errors.Is(e.Err, consent.ErrOutcomeUnknown) {
		text = fmt.Sprintf("%v (%s)", consent.ErrOutcomeUnknown, text)
	}
	if e.RequestID == "" {
		return text
	}
	return fmt.Sprintf("request %s: %s", e.RequestID, text)
}

// Unwrap returns the cause, preceded by consent.ErrOutcomeUnknown if the write may have happened.
func (e *WriteError) Unwrap() []error {
	if e.Unknown {
		return []error{consent.ErrOutcomeUnknown, e.Err}
	}
	return []error{e.Err}
}

// Write atomically writes 1 to 5,000 events for up to 1,000 ids of one tenant, and returns once
// they are durable.
//
// If WaitFor is EVERYWHERE, it also waits until no replica, sidecar or in-process cache can answer
// from an older state. That wait lasts for the staleness bound, and is added to WithWriteTimeout,
// but not to the context's deadline. The tenant defaults to the client's. Later checks by this
// client reflect the write.
//
// Opt-outs are the exception to atomicity. If the server rejects the write, for example because of
// an invalid consent or a full disk, it still records the valid opt-outs. The error says so, and
// later checks by this client reflect them.
//
// An opt-out is never rejected, so a mistake in it doesn't cause an error. Inspect the response:
//
//   - EFFECT_UNCOVERED means that the event applies to no permission, for example because of a
//     typo. The Uncovered field lists the names.
//   - Uncovered has an entry of the kind "id" if an opt-out's id is a placeholder, such as
//     "undefined". That opt-out applies to nobody.
//   - LaterConsents lists consents that are newer than the opt-out, and so remain valid. If the
//     person actually opted out after them, write the opt-out again without OccurredAt.
//   - StillRetracted identifies opt-outs that have no effect, because they equal a retracted event.
//     If such an opt-out is real, write it again with a new Evidence.Source.
//   - UnknownSubjects identifies opt-outs for ids that had no record, and may be misspelled.
//
// Write also logs these cases, except when a refusal is recorded for an unknown id. Ids are never
// logged: see WithLogger.
//
// Write adds a request id if there is none. It retries with the same id until the write is known to
// have succeeded, or the deadline (by default WithWriteTimeout) expires. Errors are *WriteError.
//
// A write with an opt-out continues even if its context is canceled, for example because the user
// closed the page. If the deadline is much shorter than WithWriteTimeout, Write returns
// consent.ErrOutcomeUnknown at the deadline, and retries the whole write in the background. A
// background failure is logged.
//
// OccurredAt defaults to the current time. For an event that can grant a permission, Write takes
// that time from the request id, so that a delayed request can't override an opt-out. If you set
// the request id, create it when the event happens, and use it only for one write and its retries.
// An event with both granting and blocking attributes is split in two, because the server
// timestamps blocking events on arrival.
func (c *Client) Write(
	ctx context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	request := proto.CloneOf(r)
	c.fillDefaults(&request.Tenant, &request.RequestId)
	blocks := !r.GetValidateOnly() && slices.ContainsFunc(request.GetEvents(), canBlock)

	// Don't timestamp events if the local clock is far behind. A consent would appear older than an
	// opt-out that this client wrote earlier.
	var split blockingParts
	if _, certain := c.leader.time(c.o.now()); certain {
		split = timestampGrants(request)
	}
	if len(split.events) > 0 {
		r = proto.CloneOf(r) // the write may outlive the call
	}

	write := func(
		ctx context.Context, waitFor consentv1.WaitFor,
	) (reply *consentv1.WriteEventsResponse, err error) {
		request.WaitFor = waitFor
		if len(split.events) > 0 {
			reply, err = c.writeSplit(ctx, r, request, split)
		} else {
			reply, err = sendWrite(ctx, c, request, c.records.WriteEvents)
		}
		c.logWriteWarnings(request, reply)
		return reply, err
	}
	return runWrite(ctx, c, request, blocks, write)
}

// writeFunc sends a write with the given WaitFor, and retries it until ctx ends.
type writeFunc[R any] func(ctx context.Context, waitFor consentv1.WaitFor) (R, error)

// writeWithin runs a write within the write timeout. If blocks is set, the write contains a
// blocking event, and continues even after ctx is canceled.
func writeWithin[R any](
	ctx context.Context, c *Client, blocks bool, waitFor consentv1.WaitFor, write writeFunc[R],
) (R, error) {
	if blocks {
		return writeDetached(ctx, c, waitFor, write)
	}

	ctx, cancel := withTimeout(ctx, c.o.writeTimeout)
	defer cancel()
	return write(ctx, waitFor)
}

// runWrite is like writeWithin, but also waits until the write is in effect everywhere, if the
// request asks for that.
func runWrite[R awaitableReply](
	ctx context.Context, c *Client, request writeRequest, blocks bool, write writeFunc[R],
) (reply R, err error) {
	// The write timeout may be shorter than the staleness bound, and a server would then reject the
	// write. So the client only asks for the commit, and waits by itself.
	waitFor := request.GetWaitFor()
	_, hasDeadline := ctx.Deadline()
	waitsLocally := waitsEverywhere(request) && !hasDeadline && !request.GetValidateOnly()
	if waitsLocally {
		waitFor = consentv1.WaitFor_WAIT_FOR_COMMITTED
	}

	reply, err = writeWithin(ctx, c, blocks, waitFor, write)
	if err != nil || !waitsLocally {
		return reply, err
	}

	if err := awaitEverywhere(ctx, c, reply, write); err != nil {
		var none R
		return none, &WriteError{RequestID: request.GetRequestId(), Unknown: true, Err: err}
	}
	return reply, nil
}

// Withdraw records the withdrawal of one or more permissions. To object to everything, use Write.
// Retries and errors are as in Write, except that an undeclared permission returns an
// ErrUnknownPermission with the reason UNCOVERED. The other permissions are still withdrawn.
func (c *Client) Withdraw(ctx context.Context, subject string, permissions ...string) error {
	return c.record(ctx, consentv1.EventKind_EVENT_KIND_WITHDRAWN, subject, nil, permissions)
}

// Grant records a subject's consent to one or more permissions. The proof needs a method, a source,
// and a reference or notice hash. Retries and errors are as in Write. An undeclared permission
// returns ErrUnknownPermission, and nothing is granted. A consent that has no effect is only
// logged, so prefer RecordForm.
func (c *Client) Grant(
	ctx context.Context, subject string, proof *consentv1.Evidence, permissions ...string,
) error {
	if field := missingProof(proof); field != "" {
		return invalid("proof."+field, "is missing: a consent requires proof")
	}
	return c.record(ctx, consentv1.EventKind_EVENT_KIND_GRANTED, subject, proof, permissions)
}

// Erase erases a person's data when they delete their account (Art. 17 GDPR). Pass every id of
// the person. The ids are denied afterwards, and their opt-outs are kept. The caller needs the role
// erase-person or erase. Retries and errors are as in Write.
func (c *Client) Erase(ctx context.Context, subject string, otherIDs ...string) error {
	return c.erase(ctx, nil, append([]string{subject}, otherIDs...))
}

// EraseAt is like Erase, but sends the time of the erasure. A newer consent stays valid (see
// docs/requests.md#erasure), and is logged.
func (c *Client) EraseAt(
	ctx context.Context, occurredAt time.Time, subject string, otherIDs ...string,
) error {
	if occurredAt.IsZero() {
		return invalid("occurredAt", "is zero: pass the time of the erasure")
	}
	return c.erase(ctx, timestamppb.New(occurredAt), append([]string{subject}, otherIDs...))
}

func (c *Client) erase(ctx context.Context, occurredAt *timestamppb.Timestamp, ids []string) error {
	request := &consentv1.WriteEventsRequest{}
	for _, id := range ids {
		if id == "" {
			return invalid("subject", "is empty: pass the person's id")
		}
		request.Events = append(request.Events, &consentv1.Event{
			Subject:    id,
			Kind:       consentv1.EventKind_EVENT_KIND_ERASED,
			OccurredAt: occurredAt,
		})
	}

	reply, err := c.Write(ctx, request)
	if err != nil || len(reply.GetUncovered()) == 0 {
		return err
	}
	return uncoveredError(reply) // the tenant has no policy, or an id is a placeholder
}

// missingProof returns the first required field that the proof lacks, or "".
func missingProof(proof *consentv1.Evidence) (field string) {
	switch {
	case proof.GetMethod() == consentv1.Method_METHOD_UNSPECIFIED:
		return "method"
	case proof.GetSource() == "":
		return "source"
	case proof.GetReference() == "" && len(proof.GetNoticeHash()) == 0:
		return "reference"
	}
	return ""
}

// record writes one event with the current time.
func (c *Client) record(
	ctx context.Context, kind consentv1.EventKind, subject string, proof *consentv1.Evidence,
	permissions []string,
) error {
	switch {
	case len(permissions) == 0: // an empty scope could match every permission
		return invalid("permissions", "is empty: specify at least one")
	case subject == "":
		return invalid("subject", "is empty: pass the person's id")
	}

	request := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject:  subject,
		Kind:     kind,
		Evidence: proof,
		Scope:    &consentv1.Scope{Permissions: permissions},
	}}}
	reply, err := c.Write(ctx, request)
	if err != nil || len(reply.GetUncovered()) == 0 {
		return err
	}
	return uncoveredError(reply)
}

// uncoveredError returns the error for a write that used names that the policy doesn't declare.
func uncoveredError(reply *consentv1.WriteEventsResponse) error {
	text := "recorded, but " + uncoveredText(reply)
	return asError(apierrors.WithText(apierrors.ErrUncovered, text))
}

// uncoveredText returns the cause and the remedy for a write's uncovered names.
func uncoveredText(reply *consentv1.WriteEventsResponse) string {
	var names []string
	for _, n := range reply.GetUncovered() {
		if n.GetMessage() != "" { // the cause isn't a misspelled name
			return n.GetMessage()
		}
		names = append(names, strconv.Quote(n.GetName()))
	}
	return "the policy doesn't declare " + strings.Join(names, ", ") +
		": correct the name, and try again"
}

// RecordSignal records the privacy signals from a person's browser or app. A TC string is recorded
// as a consent or a refusal for each permission that sets "tcf" in the policy, and only its hash is
// stored. Global Privacy Control and "do not sell" are recorded as an objection to each permission
// that sets "gpc: objection". The tenant, request id, retries and errors are as in Write. It
// returns consent.ErrUpgrade if an outdated replica recorded the TC string, but dropped the
// objection. An opt-out under a placeholder id, such as "undefined", is recorded, and then fails
// with the reason UNCOVERED.
func (c *Client) RecordSignal(
	ctx context.Context, r *consentv1.RecordSignalRequest,
) (*consentv1.RecordSignalResponse, error) {
	request := proto.CloneOf(r)
	c.fillDefaults(&request.Tenant, &request.RequestId)

	write := func(
		ctx context.Context, waitFor consentv1.WaitFor,
	) (*consentv1.RecordSignalResponse, error) {
		request.WaitFor = waitFor
		reply, err := sendWrite(ctx, c, request, c.records.RecordSignal)
		if err == nil && dropsObjection(request, reply) {
			return nil, errObjectionDropped
		}
		c.logRetractedSignals(request, reply)
		c.logIgnoredConsents(request, reply.GetIgnoredConsents())
		return reply, err
	}
	return runWrite(ctx, c, request, true, write)
}

var errObjectionDropped = asError(fmt.Errorf("failed to record Global Privacy Control or "+
	"\"do not sell\" (the consent string was recorded): upgrade the replicas, and retry: %w",
	consent.ErrUpgrade))

// dropsObjection reports whether the server silently dropped the request's objection: the response
// lists it as neither recorded nor ignored.
func dropsObjection(r *consentv1.RecordSignalRequest, reply *consentv1.RecordSignalResponse) bool {
	sent := checkcore.Signals(wire.SignalsOf(r.GetSignals()))
	if sent == nil || sent.ObjectionSource() == "" || len(reply.GetIgnoredSignals()) > 0 {
		return false
	}

	return !slices.ContainsFunc(reply.GetRecorded(), func(e *consentv1.RecordedSignal) bool {
		return e.GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTED
	})
}

// fillDefaults fills in an empty tenant with the client's, and an empty request id with a new one.
func (c *Client) fillDefaults(tenant, requestID *string) {
	*tenant = cmp.Or(*tenant, c.requestTenant)
	if *requestID != "" {
		return
	}

	// The id gets the estimated leader time, because the request's consents are dated from it.
	at, _ := c.leader.time(c.o.now())
	id := backend.RequestID(uuid.NewV7()).WithTime(consent.TimeOf(at))
	*requestID = uuid.UUID(id).String()
}

// writeRequest is a write whose request id serves as an idempotency key.
type writeRequest interface {
	proto.Message
	GetRequestId() string
	GetWaitFor() consentv1.WaitFor
	GetValidateOnly() bool
}

// writeReply is the response to a writeRequest.
type writeReply interface {
	GetRevision() string
	GetStamp() *timestamppb.Timestamp
}

// sendWrite retries a write until it succeeds, is rejected, or times out.
func sendWrite[Q writeRequest, R writeReply](
	ctx context.Context, c *Client, request Q,
	call func(context.Context, Q, ...grpc.CallOption) (R, error),
) (none R, _ error) {
	failed := WriteError{RequestID: request.GetRequestId()}
	epoch := c.session.revision().Epoch
	if err := checkMessage(request); err != nil {
		failed.Err = err
		return none, &failed
	}

	// An attempt that exceeds this timeout is retried on another replica. The request id makes the
	// retry idempotent.
	timeout := 700 * time.Millisecond // longer than a typical leader election
	if waitsEverywhere(request) {
		timeout += 2 * cmp.Or(time.Duration(c.streams.bound.Load()), defaultBound)
	}
	maxTimeout := timeout << 10

	var reply R
	failed.Err = c.retryFor(ctx, c.o.writeTimeout, func(ctx context.Context) (err error) {
		var unknown bool
		reply, unknown, err = writeOnce(ctx, request, call, timeout, failed.Unknown)
		// A rejected retry doesn't prove that earlier attempts failed to commit.
		failed.Unknown = failed.Unknown || unknown
		timeout = min(2*timeout, maxTimeout)
		c.noteRecorded(recordedDespite(err), epoch)
		return err
	})
	switch {
	case failed.Err != nil:
		return none, &failed
	case request.GetValidateOnly():
		return reply, nil
	}

	c.leader.update(reply.GetStamp(), c.o.now())
	return reply, c.session.updateFromReply(reply, epoch)
}

// noteRecorded makes later checks include the events that a failed write has recorded. epoch is as
// in sessionToken.update.
func (c *Client) noteRecorded(r recorded, epoch uint64) {
	if revision, err := consent.ParseRevision(r.revision); err == nil && r.revision != "" {
		c.session.update(revision, epoch)
		c.leader.update(r.form.GetStamp(), c.o.now())
	}
}

// writeDetached runs a write that may carry an opt-out. Users often close the page right after
// opting out, so the write continues for the write timeout after the caller's context is canceled.
// If the caller's deadline is much earlier, the call returns, and the write continues in the
// background.
func writeDetached[R any](
	caller context.Context, c *Client, waitFor consentv1.WaitFor, write writeFunc[R],
) (R, error) {
	end := time.Now().Add(c.o.writeTimeout)
	deadline, _ := caller.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(caller), cmp.Or(deadline, end))
	defer cancel()
	stop := context.AfterFunc(caller, func() {
		// Don't cancel after a deadline: the caller would see Canceled instead of the timeout.
		if errors.Is(caller.Err(), context.Canceled) {
			time.AfterFunc(c.o.writeTimeout, cancel)
		}
	})
	defer stop()

	reply, err := write(ctx, waitFor)
	failed, isWriteError := errors.AsType[*WriteError](err)
	if !isWriteError {
		return reply, err
	}

	hasTimeLeft := time.Until(end) > c.o.writeTimeout/10
	ranOutOfTime := isAny(err, context.DeadlineExceeded, ErrDeadlineTooShort)
	if hasTimeLeft && (ranOutOfTime || isWriteRetryable(failed.Err)) {
		failed.Unknown = true // the write may still succeed in the background
		c.streams.spawn(func() { finishWrite(caller, c, end, write) })
	}
	return reply, err
}

// finishWrite retries a write in the background until the end time, or one second after Close.
// Nobody awaits its response, so it waits only for the commit.
func finishWrite[R any](caller context.Context, c *Client, end time.Time, write writeFunc[R]) {
	ctx, cancel := context.WithDeadline(context.WithoutCancel(caller), end)
	defer cancel()
	stop := context.AfterFunc(c.streams.ctx, func() { time.AfterFunc(time.Second, cancel) })
	defer stop()

	if _, err := write(ctx, consentv1.WaitFor_WAIT_FOR_UNSPECIFIED); err != nil {
		c.warnLog().Error("opt-out may be lost: record it again", "error", err)
	}
}

// errSlowWrite is returned for an attempt that was canceled because another replica may be faster.
var errSlowWrite = fmt.Errorf("write attempt timed out: %w", ErrUnreachable)

// writeOnce makes one write attempt. On an error, unknown reports whether the write may have
// committed. The request counts as sent if gRPC reports a peer, which it does once the call has a
// connection.
//
// The caller's deadline is propagated, so that the replica can reject a WAIT_FOR_EVERYWHERE write
// if there is too little time to wait for all replicas and caches. The deadline is omitted when
// retrying such a write that may have committed, because most of that wait may already be over.
func writeOnce[Q writeRequest, R any](
	caller context.Context, r Q, call func(context.Context, Q, ...grpc.CallOption) (R, error),
	timeout time.Duration, mayBeWritten bool,
) (reply R, unknown bool, err error) {
	rpcCtx := caller
	if mayBeWritten && waitsEverywhere(r) {
		rpcCtx = context.WithoutCancel(caller)
	}
	ctx, cancel := context.WithCancelCause(rpcCtx)
	defer cancel(nil)
	stop := context.AfterFunc(caller, func() { cancel(caller.Err()) })
	defer stop()

	// A slow attempt is abandoned only if there is another replica to try.
	slow := time.AfterFunc(timeout, func() {
		if routeOf(ctx).last.Load().avoid() {
			cancel(errSlowWrite)
		}
	})
	defer slow.Stop()

	var server peer.Peer
	reply, err = call(ctx, r, grpc.Peer(&server))
	err = errorOf(err)
	if cause := context.Cause(ctx); errors.Is(err, context.Canceled) && cause != nil {
		err = cause
	}

	sent := server.Addr != nil || server.AuthInfo != nil
	return reply, sent && mayHaveCommitted(err) && !r.GetValidateOnly(), err
}

// mayHaveCommitted reports whether a write that was sent may have committed despite err. For most
// reasons, consentd guarantees that nothing was written.
func mayHaveCommitted(err error) bool {
	if remote, ok := errors.AsType[*Error](err); ok && remote.Reason != "" {
		return apierrors.Doubt.After(err)
	}

	// An error without a reason comes from gRPC or a proxy, so the outcome is unknown, with two
	// exceptions. ErrTooLarge must refer to the request, because responses are small. Auth errors
	// occur before a proxy forwards the request.
	return err != nil && !isAny(err, ErrTooLarge, ErrUnauthenticated, ErrPermissionDenied)
}
