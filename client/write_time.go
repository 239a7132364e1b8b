package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"uuid"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A delayed request can arrive after its caller has given up. If the leader timestamped a consent
// on arrival, it would override an opt-out recorded elsewhere in the meantime. The client therefore
// timestamps every event that can grant a permission. Opt-outs are timestamped on arrival, because
// a slow client clock could order one before the consent that it cancels.
//
// One event's attributes may both allow and block, as when a consumer's contract begins. Write
// moves the blocking attributes into a separate event without a timestamp. It appends that event to
// the request, so that the caller's events keep their indexes. If that would exceed the request
// limit, the event stays whole and is timestamped, and a second request repeats the blocking
// attributes without a timestamp. The write succeeds only if both requests do.
//
// The timestamp comes from the request id, so a retry with the same id sends identical events, even
// after a WriteError. Servers reject an id that is reused with different events.

// leaderClock estimates the leader's time for clients whose own clock is behind. Otherwise a
// consent could be dated before an opt-out that the same client wrote earlier.
type leaderClock struct {
	mu        sync.Mutex
	stamp     time.Time // latest leader timestamp in any response, or zero
	repliedAt time.Time // local time at which that timestamp was received
}

// maxClockCorrection caps the correction applied to a slow client clock. A larger offset may mean
// that the leader's clock was wrong, and servers reject request ids dated in the future.
const maxClockCorrection = 5 * time.Minute

// update records the leader timestamp from a response. A retry's response may carry the older
// timestamp of the original write.
func (c *leaderClock) update(stamp *timestamppb.Timestamp, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := stamp.AsTime(); stamp != nil && at.After(c.stamp) {
		c.stamp, c.repliedAt = at, now
	}
}

// time advances the local time, if necessary, past all leader timestamps seen so far. If the
// correction would exceed maxClockCorrection, it returns the local time unchanged and false.
func (c *leaderClock) time(now time.Time) (at time.Time, certain bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stamp.IsZero() {
		return now, true
	}

	// Add the time that has passed since the leader's timestamp.
	after := c.stamp.Add(now.Sub(c.repliedAt) + time.Millisecond)
	switch {
	case !after.After(now):
		return now, true
	case after.Sub(now) > maxClockCorrection:
		return now, false
	default:
		return after, true
	}
}

// maxEvents is the per-request event limit that all server releases accept.
const maxEvents = 1000

// blockingParts holds the blocking attributes split off from mixed events, which both grant and
// remove permissions. Each part becomes a separate event without a timestamp.
type blockingParts struct {
	events    []*consentv1.Event
	origins   []int // for each part, the index of the caller's event
	inRequest bool  // the parts fit in the request, and were appended to it
}

// timestampGrants copies the request id's timestamp to each untimestamped event that can grant a
// permission. It does nothing unless the id is a UUIDv7, which servers require for such events.
// Blocking attributes are split off into separate events, which are appended to the request if they
// fit.
//
// The events are marked Stamped, which tells the server that the timestamp is only the send time,
// and that they may be replays of older events.
func timestampGrants(r *consentv1.WriteEventsRequest) (split blockingParts) {
	id, err := uuid.Parse(r.GetRequestId())
	if err != nil || !backend.RequestID(id).HasTime() {
		return split
	}
	at := timestamppb.New(backend.RequestID(id).Time().Std())

	for i, ev := range r.GetEvents() {
		blocking, othersAllow := blockingAttributes(ev.GetAttributes())
		callerChoseTime := ev.GetOccurredAt() != nil || ev.GetUndated()
		mayAllow := othersAllow && ruleOf(ev).MayAllow()
		if callerChoseTime || !mayAllow {
			continue
		}

		if blocking != nil {
			part := proto.CloneOf(ev)
			part.Attributes = blocking
			split.events = append(split.events, part)
			split.origins = append(split.origins, i)
		}
		ev.OccurredAt = at
		ev.Stamped = true
	}

	split.inRequest = len(r.GetEvents())+len(split.events) <= maxEvents
	if !split.inRequest {
		return split
	}
	for i, part := range split.events {
		clearAttributes(r.GetEvents()[split.origins[i]].GetAttributes(), part.GetAttributes())
	}
	r.Events = append(r.GetEvents(), split.events...)
	return split
}

// clearAttributes clears each attribute in whole that is set in part.
func clearAttributes(whole, part *consentv1.Attributes) {
	fields := whole.ProtoReflect()
	part.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		fields.Clear(f)
		return true
	})
}

// ruleOf returns a event.Event with only e's kind and evidence method, the fields that determine
// whether it grants or removes permissions.
func ruleOf(e *consentv1.Event) event.Event {
	return event.Event{
		Kind:     event.Kind(e.GetKind()),
		Evidence: event.Evidence{Method: event.Method(e.GetEvidence().GetMethod())},
	}
}

// canBlock reports whether an event, or one of its attributes, takes permissions away.
func canBlock(e *consentv1.Event) bool {
	blocking, _ := blockingAttributes(e.GetAttributes())
	return blocking != nil || ruleOf(e).IsDenial()
}

// blockingAttributes returns the blocking subset of a, or nil if it is empty. othersAllow is false
// if every attribute is blocking, in which case the event can't grant a permission.
func blockingAttributes(
	a *consentv1.Attributes,
) (blocking *consentv1.Attributes, othersAllow bool) {
	blocking = proto.CloneOf(a)
	fields := blocking.ProtoReflect()
	found := false
	fields.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if isBlockingAttribute(f, v) {
			found = true
		} else {
			othersAllow = true
			fields.Clear(f)
		}
		return true
	})

	if !found {
		return nil, true
	}
	return blocking, othersAllow
}

// isBlockingAttribute reports whether an attribute can only take permissions away: a flag set to
// false, or a relationship other than customer.
func isBlockingAttribute(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return !value.Bool()
	case protoreflect.EnumKind:
		return value.Enum() != consentv1.Relationship_RELATIONSHIP_CUSTOMER.Number()
	default:
		return false
	}
}

// writeSplit sends a request whose blocking attributes were split off into separate events. The
// response and errors refer to the caller's original events.
func (c *Client) writeSplit(
	ctx context.Context, original, request *consentv1.WriteEventsRequest, split blockingParts,
) (*consentv1.WriteEventsResponse, error) {
	switch {
	case split.inRequest:
		return c.writeWithParts(ctx, original, request, split)
	case request.GetValidateOnly():
		// Skip the split-off events: the main request still contains the same attributes, so
		// validating it is enough.
		return sendWrite(ctx, c, request, c.records.WriteEvents)
	default:
		return c.writeThenParts(ctx, request, split)
	}
}

// writeWithParts sends a request with the split-off blocking events appended, and maps the results
// back to the caller's original events.
func (c *Client) writeWithParts(
	ctx context.Context, original, request *consentv1.WriteEventsRequest, split blockingParts,
) (*consentv1.WriteEventsResponse, error) {
	reply, err := sendWrite(ctx, c, request, c.records.WriteEvents)

	// The error may also refer to the split-off events, which the caller never sent. Validate the
	// original request to get an error that refers only to the caller's events.
	if errors.Is(err, ErrInvalid) {
		original = proto.CloneOf(original)
		original.Tenant, original.RequestId = request.GetTenant(), request.GetRequestId()
		original.ValidateOnly = true
		original.Compare = false
		_, originalErr := sendWrite(ctx, c, original, c.records.WriteEvents)
		failed, isWriteError := errors.AsType[*WriteError](originalErr)
		if !isWriteError || !errors.Is(failed, ErrInvalid) {
			return nil, err
		}
		if recordedDespite(err).revision != "" {
			failed.Err = fmt.Errorf("%w; the write's valid opt-outs are recorded", failed.Err)
		}
		return nil, failed
	}
	if err != nil {
		return reply, err
	}

	n := min(len(original.GetEvents()), len(reply.GetEffects()))
	split.addEffects(reply.GetEffects()[:n], reply.GetEffects()[n:])
	reply.Effects = reply.GetEffects()[:n]
	return reply, nil
}

// writeThenParts sends request, and then a second request with split.events: the attributes that
// take permissions away, as separate events. It merges the two responses.
func (c *Client) writeThenParts(
	ctx context.Context, request *consentv1.WriteEventsRequest, split blockingParts,
) (*consentv1.WriteEventsResponse, error) {
	// Only the second request waits for propagation. It commits later, so its wait covers the
	// first.
	first := proto.CloneOf(request)
	first.WaitFor = consentv1.WaitFor_WAIT_FOR_UNSPECIFIED
	reply, err := sendWrite(ctx, c, first, c.records.WriteEvents)
	if err != nil {
		return reply, err
	}

	// Derive the second request id by inverting bytes in the random part of the first, so that
	// retries reuse both ids.
	id := uuid.MustParse(request.GetRequestId())
	for i := 9; i < len(id); i++ {
		id[i] = ^id[i]
	}
	second, err := sendWrite(ctx, c, &consentv1.WriteEventsRequest{
		Tenant:    request.GetTenant(),
		RequestId: id.String(),
		Events:    split.events,
		WaitFor:   request.GetWaitFor(),
	}, c.records.WriteEvents)
	if failed, ok := errors.AsType[*WriteError](err); ok {
		// The first request has succeeded, so the error must not say that nothing was written.
		return nil, &WriteError{RequestID: request.GetRequestId(), Unknown: true, Err: failed.Err}
	}

	split.addEffects(reply.GetEffects(), second.GetEffects())
	reply.Revision, reply.Stamp = second.GetRevision(), second.GetStamp()
	reply.EverywhereWithin = second.GetEverywhereWithin()
	return reply, err
}

// addEffects merges the effect of each split-off event into the effect of its original event. The
// precedence is the same as in a record: APPLIED, then SUPERSEDED, then UNCHANGED.
func (s *blockingParts) addEffects(effects, partEffects []consentv1.Effect) {
	for i, effect := range partEffects {
		if i >= len(s.origins) || s.origins[i] >= len(effects) {
			return // the response has the wrong number of effects
		}

		whole := &effects[s.origins[i]]
		isApplied := *whole == consentv1.Effect_EFFECT_APPLIED
		if !isApplied && effect != consentv1.Effect_EFFECT_UNCHANGED {
			*whole = effect
		}
	}
}
