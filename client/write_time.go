package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A request can hang in a connection, and arrive after its caller has given up. If the leader dated
// a consent in it by its arrival, the consent would override an opt-out that the person recorded
// elsewhere in the meantime. So the client dates every event that can allow something. An opt-out
// is dated by its arrival, because a clock that is behind would place it before the consent that it
// ends.
//
// Attributes may allow and deny at once, such as the beginning of a consumer's contract. Write
// splits such an event: each blocking attribute goes into an undated event of its own, at the end
// of the same request, so that the caller's events keep their indexes. If that would exceed the
// limit of a request, the event stays whole and gets the date, and a second request repeats those
// attributes without one. The write has no success until both have happened.
//
// The date is the time in the request id. A retry with the same id is then the same request, also
// after a WriteError: servers refuse an id with other events.

// leaderClock estimates the leader's time for clients whose own clock is behind. Otherwise a
// consent could get an earlier time than an opt-out that the same client has written before.
type leaderClock struct {
	mu        sync.Mutex
	stamp     time.Time // the latest of all replies; zero before the first
	repliedAt time.Time // when the client received it
}

// maxBehind limits the correction of a client's clock. Stamps that are further ahead may come from
// a leader whose clock was wrong, and servers refuse request ids from the future.
const maxBehind = 5 * time.Minute

// update adds the stamp of a reply, which may be the one of an earlier write.
func (c *leaderClock) update(stamp *timestamppb.Timestamp, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := stamp.AsTime(); stamp != nil && at.After(c.stamp) {
		c.stamp, c.repliedAt = at, now
	}
}

// time returns the client's time, or a later one that is after every stamp so far. It reports
// whether that is certain: otherwise the client's clock is too far behind the stamps.
func (c *leaderClock) time(now time.Time) (at time.Time, certain bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stamp.IsZero() {
		return now, true
	}
	switch after := c.stamp.Add(now.Sub(c.repliedAt) + time.Millisecond); {
	case !after.After(now):
		return now, true
	case after.Sub(now) > maxBehind:
		return now, false
	default:
		return after, true
	}
}

// maxEvents is the largest number of events that a server takes in a request.
const maxEvents = 1000

// refusals are undated events with the blocking attributes of events that can also allow something.
type refusals struct {
	events []*consentv1.Event
	of     []int // the indexes of the caller's events
	within bool  // the request has them at its end
}

// dateConsents gives the time of the request id to each event without a time that can allow
// something. Servers refuse such events with an id of another version. It splits the refusals off,
// and adds them to the request if they fit.
func dateConsents(r *consentv1.WriteEventsRequest) (split refusals) {
	id, err := uuid.Parse(r.GetRequestId())
	if err != nil || id.Version() != 7 {
		return split
	}
	at := timestamppb.New(time.Unix(id.Time().UnixTime()))
	for i, e := range r.GetEvents() {
		refused, allows := refusalsIn(e.GetAttributes())
		if e.GetOccurredAt() != nil || e.GetUndated() || !allows || !ruleOf(e).MayAllow() {
			continue
		}
		if refused != nil {
			refusal := proto.CloneOf(e)
			refusal.Attributes = refused
			split.events, split.of = append(split.events, refusal), append(split.of, i)
		}
		e.OccurredAt, e.Stamped = at, true
	}
	split.within = len(r.GetEvents())+len(split.events) <= maxEvents
	if !split.within {
		return split
	}
	for i, refusal := range split.events {
		whole := r.GetEvents()[split.of[i]].GetAttributes().ProtoReflect()
		refusal.GetAttributes().ProtoReflect().Range(
			func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
				whole.Clear(f)
				return true
			})
	}
	r.Events = append(r.GetEvents(), split.events...)
	return split
}

// ruleOf returns the parts of an event that say whether it allows or blocks.
func ruleOf(e *consentv1.Event) consent.Event {
	return consent.Event{
		Kind:     consent.EventKind(e.GetKind()),
		Evidence: consent.Evidence{Method: consent.Method(e.GetEvidence().GetMethod())},
	}
}

// canBlock reports whether an event, or one of its attributes, takes permissions away.
func canBlock(e *consentv1.Event) bool {
	refused, _ := refusalsIn(e.GetAttributes())
	return refused != nil || ruleOf(e).IsDenial()
}

// refusalsIn returns the blocking attributes, or nil if there are none. It reports whether an
// event with the others can allow something.
func refusalsIn(a *consentv1.Attributes) (refused *consentv1.Attributes, allows bool) {
	refused = proto.CloneOf(a)
	found, fields := false, refused.ProtoReflect()
	fields.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Kind() == protoreflect.BoolKind && !v.Bool() || f.Kind() == protoreflect.EnumKind &&
			v.Enum() != consentv1.Relationship_RELATIONSHIP_CUSTOMER.Number() {
			found = true
		} else {
			allows = true
			fields.Clear(f)
		}
		return true
	})
	if !found {
		return nil, true
	}
	return refused, allows
}

// writeSplit sends a request from which refusals were split. Its reply and its errors are about the
// caller's own events.
func (c *Client) writeSplit(
	ctx context.Context, own, request *consentv1.WriteEventsRequest, split refusals,
) (*consentv1.WriteEventsResponse, error) {
	first := request
	needsSecond := !split.within && !request.GetValidateOnly()
	if needsSecond { // the second request is later, and waits for both
		first = proto.CloneOf(request)
		first.WaitFor = consentv1.WaitFor_WAIT_FOR_COMMITTED
	}
	reply, err := sendWrite(ctx, c, first, c.records.WriteEvents)
	switch {
	case errors.Is(err, ErrInvalid) && split.within: // the fault may be listed for both parts
		own = proto.CloneOf(own)
		own.Tenant, own.RequestId = request.GetTenant(), request.GetRequestId()
		own.ValidateOnly, own.Compare = true, false
		if _, fault := sendWrite(ctx, c, own, c.records.WriteEvents); errors.Is(fault, ErrInvalid) {
			return nil, fault
		}
		return nil, err
	case err != nil:
		return reply, err
	case split.within:
		n := min(len(own.GetEvents()), len(reply.GetEffects()))
		split.addEffects(reply.GetEffects()[:n], reply.GetEffects()[n:])
		reply.Effects = reply.GetEffects()[:n]
		return reply, nil
	case !needsSecond:
		return reply, nil
	}
	id := uuid.MustParse(request.GetRequestId())
	for i := 9; i < len(id); i++ { // the random part: a retry has the same id
		id[i] = ^id[i]
	}
	second, err := sendWrite(ctx, c, &consentv1.WriteEventsRequest{
		Tenant: request.GetTenant(), RequestId: id.String(), Events: split.events,
		WaitFor: request.GetWaitFor(),
	}, c.records.WriteEvents)
	if failed, ok := errors.AsType[*WriteError](err); ok { // the first request has succeeded
		return nil, &WriteError{RequestID: request.GetRequestId(), Unknown: true, Err: failed.Err}
	}
	split.addEffects(reply.GetEffects(), second.GetEffects())
	reply.Revision, reply.Stamp = second.GetRevision(), second.GetStamp()
	return reply, err
}

// addEffects adds the effects of the refusals to those of the caller's events. As in a record, an
// applied part takes precedence over a superseded one, and that over an unchanged one.
func (s *refusals) addEffects(effects, more []consentv1.Effect) {
	for i, effect := range more {
		if i >= len(s.of) || s.of[i] >= len(effects) {
			return
		}
		if whole := &effects[s.of[i]]; *whole != consentv1.Effect_EFFECT_APPLIED &&
			effect != consentv1.Effect_EFFECT_UNCHANGED {
			*whole = effect
		}
	}
}
