package server

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/optoutcount"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
)

// A mistake in one event must not discard the opt-outs beside it. So the server records the valid
// opt-outs of a rejected write by themselves, and then fails the call. It leaves out erasures,
// which can't be undone.

// rejections are the reasons after which a write's opt-outs alone may still succeed.
var rejections = []string{
	"INVALID_ARGUMENT", "UNKNOWN_PERMISSION", "UNKNOWN_TENANT", "FUTURE_TIME", "PERMISSION_DENIED",
	"REQUEST_ID_EXPIRED", "REQUEST_ID_FUTURE", "REQUEST_ID_REUSED", "TOO_MANY_NAMES",
	"TOO_MANY_LINKS", "HISTORY_TOO_LONG", "UPGRADE_REPLICAS", "RESTORING",
}

func errorReason(err error) string { return rpcerror.Reason(rpcerror.Status(err)) }

// failKeepingOptOuts records the valid opt-outs of a failed write, and returns the call's error.
func (s *recordService) failKeepingOptOuts(
	ctx context.Context, r *consentv1.WriteEventsRequest, failure error,
) error {
	if r.GetValidateOnly() || !slices.Contains(rejections, errorReason(failure)) {
		return failure
	}
	target, err := s.writeTenantOf(ctx, r.GetTenant())
	if err != nil {
		return failure
	}
	valid, isComplete := target.validOptOuts(r.GetEvents())
	if len(valid) == 0 {
		return failure
	}

	// A retry with the same request id doesn't record the opt-outs again.
	var at consent.Time
	if id, err := uuid.Parse(r.GetRequestId()); err == nil && backend.RequestID(id).HasTime() {
		at = consent.Time(binary.BigEndian.Uint64(id[:]) >> 16)
	}
	written, err := s.writeByContent(ctx, target, valid, at, r.GetRequestId())
	switch {
	case err != nil && slices.Contains(rejections, errorReason(err)):
		return failure
	case err != nil:
		return err // transient, so that the caller retries
	}

	text, metadata := "; some of the write's opt-outs may not be in effect", map[string]string{
		"revision": written.GetRevision(),
	}
	if isComplete && optoutcount.Miss(valid, written.GetUncovered()) == "" {
		text, metadata["opt_outs_recorded"] = "; the write's opt-outs are recorded", "true"
	}
	return rpcerror.Amend(rpcerror.NameTenant(failure, target.name), text, metadata, nil)
}

// validOptOuts returns the opt-outs that can be written by themselves. It removes evidence that is
// invalid, because an opt-out needs none. isComplete is false if it has left out a blocking event.
func (t *writeTenant) validOptOuts(
	events []*consentv1.Event,
) (valid []*consentv1.Event, isComplete bool) {
	if len(events) > maxEvents {
		return nil, false
	}
	var names *event.Names
	if t.tenant != nil {
		names = t.tenant.Names
	}

	accepts := func(sent *consentv1.Event) bool {
		one, err := convert.SubjectEvents([]*consentv1.Event{sent}, t.tenant, t.now)
		if err != nil || !one[0].Event.IsSafeToRetry() {
			return false
		}
		more, err := names.AddScope(one[0].Event.Scope)
		if err == nil {
			names = more
		}
		return err == nil
	}

	isComplete = true
	for _, sent := range events {
		if !optoutcount.MayBlock(sent) {
			continue
		}
		bare := proto.CloneOf(sent)
		bare.Evidence = nil
		switch {
		case accepts(sent):
			valid = append(valid, sent)
		case accepts(bare):
			valid = append(valid, bare)
		default:
			isComplete = false
		}
	}
	return valid, isComplete
}

// writeByContent writes events under a request id that is derived from their content. While at is
// within ten minutes, a repeated call therefore writes nothing. That covers the time in which a
// repeated opt-out would be redated, and so cancel a later consent: see CorrectClockSkew.
func (s *recordService) writeByContent(
	ctx context.Context, t *writeTenant, events []*consentv1.Event, at consent.Time, salt string,
) (*consentv1.WriteEventsResponse, error) {
	r := &consentv1.WriteEventsRequest{Tenant: t.name, Events: events}
	const window = consent.Time(10 * time.Minute / time.Millisecond)
	if t.tenant == nil || at <= t.now-window || at >= t.now+window {
		return s.writeEvents(ctx, r)
	}

	content, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return nil, err
	}
	// After a restore or a purge, the same content has to be written again.
	sum := sha256.Sum256(fmt.Appendf(content, " %d %d %s", t.tenant.Epoch, t.tenant.Number, salt))
	id := uuid.UUID(sum[:16])
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|0x7000|uint64(id[6]&15)<<8|uint64(id[7]))
	id[8] = id[8]&0x3f | 0x80
	r.RequestId = id.String()

	written, err := s.writeEvents(ctx, r)
	if errors.Is(err, consent.ErrRequestExpired) || errors.Is(err, consent.ErrRequestFuture) ||
		errors.Is(err, consent.ErrRequestReused) {
		r.RequestId = ""
		return s.writeEvents(ctx, r)
	}
	return written, err
}
