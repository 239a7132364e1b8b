package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// resolveRetractions finds the events that the retractions among the events of a write name.
// Callers name an event by revision and position. A restore changes both, so the history stores the
// event's ID. The error lists all violations.
func (c *core) resolveRetractions(
	ctx context.Context, tenant string, list []*consentv1.Event, events []consent.SubjectEvent,
) error {
	var bad rpcerror.InvalidError
	for i := range events {
		e := &events[i]
		err := c.resolveRetraction(ctx, tenant, e.Subject, list[i].GetRetraction(), &e.Event)
		if err != nil && !bad.Add(fmt.Sprintf("events[%d]", i), err) {
			return err
		}
	}
	if bad.HasViolations() {
		return &bad
	}
	return nil
}

// resolveRetraction sets the ID of the retracted event. Events of other kinds stay unchanged.
func (c *core) resolveRetraction(
	ctx context.Context, tenant, subject string, named *consentv1.Retraction, e *consent.Event,
) error {
	if e.Kind != consent.Retracted {
		return nil
	}
	at, err := consent.ParseRevision(named.GetRevision())
	if err != nil {
		return rpcerror.Invalid("retraction.revision", "%v", err)
	}
	if at == (consent.Revision{}) {
		return rpcerror.Invalid("retraction.revision", "missing: copy it from the person's history")
	}
	view, err := c.view(ctx, consent.Consistency{AtLeast: at})
	if err != nil {
		return err
	}
	t := view.Tenants[tenant]
	if t == nil {
		return consent.ErrUnknownTenant
	}
	var candidates []consent.RecordedEvent
	page := consent.HistoryPage{IncludeRetained: true}
	err = c.eachEvent(ctx, t, subject, page, func(e *consent.RecordedEvent) {
		if e.Index == at.Index {
			candidates = append(candidates, *e)
		}
	})
	if err != nil {
		return err
	}
	found, err := findRetracted(candidates, named)
	if err != nil {
		return err
	}
	e.Retraction.Of = found.ID()
	if e.OccurredAt != 0 { // a caller's clock may be slow
		e.OccurredAt = max(e.OccurredAt, found.OccurredAt)
	}
	return nil
}

// findRetracted returns the event that a retraction names, from the events of one revision.
func findRetracted(
	candidates []consent.RecordedEvent, named *consentv1.Retraction,
) (*consent.Event, error) {
	var found []*consent.RecordedEvent
	at := timeOf(named.GetEventOccurredAt())
	for i := range candidates {
		e := &candidates[i]
		if (named.Position == nil || e.Ordinal == named.GetPosition()) &&
			(named.GetEventOccurredAt() == nil || e.Event.OccurredAt == at) {
			found = append(found, e)
		}
	}
	switch {
	case len(found) == 0:
		return nil, rpcerror.Invalid("retraction", "this id has no such event: copy revision and position "+
			"from its history")
	case len(found) > 1 && named.Position == nil:
		return nil, rpcerror.Invalid("retraction.position", "%d events of this id have this revision: "+
			"copy the position from its history", len(found))
	case len(found) > 1:
		return nil, rpcerror.Invalid("retraction.event_occurred_at", "%d events of this id have this "+
			"revision and position: also send the time of the event", len(found))
	case found[0].RetainedUntil != 0:
		return nil, rpcerror.Invalid("retraction", "the event has no effect any more: an erasure kept it "+
			"only as a proof")
	}
	return &found[0].Event, nil
}
