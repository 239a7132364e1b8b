package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// namedRetraction is a retraction in a request, which names its target by revision and position.
type namedRetraction struct {
	named    *consentv1.Retraction
	revision consent.Revision
	event    *event.Event
	err      error // the reason why the retraction is invalid, or nil
}

// resolveRetractions resolves each retraction's target to an event ID. Callers identify events by
// revision and position, but a restore changes both, so the history stores the ID. Events of other
// kinds stay unchanged. The error lists all violations, under the name of the request's field.
func (h historyReader) resolveRetractions(
	ctx context.Context, tenant, field string, list []*consentv1.Event, events []event.SubjectEvent,
) error {
	retractions := map[int]*namedRetraction{}
	bySubject := map[string][]*namedRetraction{}
	for i := range events {
		e := &events[i]
		if e.Event.Kind != event.Retracted {
			continue
		}

		r := &namedRetraction{named: list[i].GetRetraction(), event: &e.Event}
		retractions[i] = r
		if r.revision, r.err = parseTargetRevision(r.named); r.err == nil {
			bySubject[e.Subject] = append(bySubject[e.Subject], r)
		}
	}

	for subject, ofSubject := range bySubject {
		if err := h.resolveInHistory(ctx, tenant, subject, ofSubject); err != nil {
			return err
		}
	}

	var bad rpcerror.InvalidError
	for i := range events {
		if r := retractions[i]; r != nil && r.err != nil {
			bad.Add(fmt.Sprintf("%s[%d]", field, i), r.err)
		}
	}
	if bad.HasViolations() {
		return &bad
	}
	return nil
}

// parseTargetRevision returns the revision of a retraction's target.
func parseTargetRevision(named *consentv1.Retraction) (consent.Revision, error) {
	revision, err := consent.ParseRevision(named.GetRevision())
	if err != nil {
		return revision, rpcerror.Invalid("retraction.revision", "%v", err)
	}
	if revision == (consent.Revision{}) {
		return revision, rpcerror.Invalid("retraction.revision",
			"missing: copy it from the person's history")
	}
	return revision, nil
}

// eventPlace is the position of an event in a revision.
type eventPlace struct {
	index    uint64
	position int64 // or anyPosition
}

const anyPosition = -1

// place returns where the retraction's target was written.
func (r *namedRetraction) place() eventPlace {
	if r.named.Position == nil {
		return eventPlace{r.revision.Index, anyPosition}
	}
	return eventPlace{r.revision.Index, int64(r.named.GetPosition())}
}

// resolveInHistory resolves the retractions of one subject with a single read of its history. It
// first waits until the local state has their revisions.
func (h historyReader) resolveInHistory(
	ctx context.Context, tenant, subject string, retractions []*namedRetraction,
) error {
	var t *policy.Tenant
	candidates := map[eventPlace][]*backend.RecordedEvent{}
	for _, r := range retractions {
		view, err := h.views.View(ctx, consent.Consistency{AtLeast: r.revision})
		if err != nil {
			return err
		}
		if t = view.Tenants[tenant]; t == nil {
			return consent.ErrUnknownTenant
		}
		candidates[r.place()] = nil
	}

	page := backend.HistoryPage{IncludeRetained: true}
	err := h.eachEvent(ctx, t, subject, page, func(e *backend.RecordedEvent) {
		for _, place := range [...]eventPlace{{e.Index, int64(e.Ordinal)}, {e.Index, anyPosition}} {
			if found, isNamed := candidates[place]; isNamed {
				candidates[place] = append(found, e)
			}
		}
	})
	if err != nil {
		return err
	}

	for _, r := range retractions {
		var retracted *event.Event
		if retracted, r.err = findRetracted(candidates[r.place()], r.named); r.err != nil {
			continue
		}

		r.event.Retraction.Of = retracted.ID()
		// The retraction must not predate its target, even if the caller's clock is slow.
		if r.event.OccurredAt != 0 {
			r.event.OccurredAt = max(r.event.OccurredAt, retracted.OccurredAt)
		}
	}
	return nil
}

// findRetracted finds a retraction's target among the events at its place. The position and time
// are required only to disambiguate.
func findRetracted(
	candidates []*backend.RecordedEvent, named *consentv1.Retraction,
) (*event.Event, error) {
	var found []*backend.RecordedEvent
	occurredAt := protoevent.Time(named.GetEventOccurredAt())
	for _, candidate := range candidates {
		if named.GetEventOccurredAt() == nil || candidate.Event.OccurredAt == occurredAt {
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
