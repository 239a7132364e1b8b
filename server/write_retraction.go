package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// resolveRetractions resolves each retraction's target to an event ID. Callers identify events by
// revision and position, but a restore changes both, so the history stores the ID. The error lists
// all violations.
func (h historyReader) resolveRetractions(
	ctx context.Context, tenant string, list []*consentv1.Event, events []event.SubjectEvent,
) error {
	var bad rpcerror.InvalidError
	for i := range events {
		e := &events[i]
		err := h.resolveRetraction(ctx, tenant, e.Subject, list[i].GetRetraction(), &e.Event)
		if err != nil && !bad.Add(fmt.Sprintf("events[%d]", i), err) {
			return err
		}
	}
	if bad.HasViolations() {
		return &bad
	}
	return nil
}

// resolveRetraction sets the ID of the retracted event in a retraction. Events of other kinds stay
// unchanged.
func (h historyReader) resolveRetraction(
	ctx context.Context, tenant, subject string, named *consentv1.Retraction, ev *event.Event,
) error {
	if ev.Kind != event.Retracted {
		return nil
	}

	revision, err := consent.ParseRevision(named.GetRevision())
	if err != nil {
		return rpcerror.Invalid("retraction.revision", "%v", err)
	}
	if revision == (consent.Revision{}) {
		return rpcerror.Invalid("retraction.revision", "missing: copy it from the person's history")
	}

	candidates, err := h.eventsOfRevision(ctx, tenant, subject, revision)
	if err != nil {
		return err
	}
	retracted, err := findRetracted(candidates, named)
	if err != nil {
		return err
	}

	ev.Retraction.Of = retracted.ID()
	// Ensure that the retraction doesn't predate its target, even if the caller's clock is slow.
	if ev.OccurredAt != 0 {
		ev.OccurredAt = max(ev.OccurredAt, retracted.OccurredAt)
	}
	return nil
}

// findRetracted finds a retraction's target among the events of one revision. The position and time
// are required only to disambiguate.
func findRetracted(
	candidates []backend.RecordedEvent, named *consentv1.Retraction,
) (*event.Event, error) {
	var found []*backend.RecordedEvent
	occurredAt := protoevent.Time(named.GetEventOccurredAt())
	for i := range candidates {
		candidate := &candidates[i]
		fitsPosition := named.Position == nil || candidate.Ordinal == named.GetPosition()
		fitsTime := named.GetEventOccurredAt() == nil || candidate.Event.OccurredAt == occurredAt
		if fitsPosition && fitsTime {
			found = append(found, candidate)
		}
	}

	switch {
	case len(found) == 0:
		return nil, rpcerror.Invalid("retraction",
			"event not found for this id: copy revision and position from its history")
	case len(found) > 1 && named.Position == nil:
		return nil, rpcerror.Invalid("retraction.position", "the revision matches %d events: "+
			"copy the event's position from the person's history", len(found))
	case len(found) > 1:
		return nil, rpcerror.Invalid("retraction.event_occurred_at", "the revision and position "+
			"match %d events: also send the time of the event", len(found))
	case found[0].RetainedUntil != 0:
		return nil, rpcerror.Invalid("retraction",
			"the event no longer applies: it was erased, and is retained only as proof")
	}
	return &found[0].Event, nil
}
