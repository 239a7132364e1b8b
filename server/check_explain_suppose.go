package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// maxSupposed is the largest number of hypothetical events in a request.
const maxSupposed = 100

// supposedRecord returns the subject's record, including the hypothetical events of the request.
func (s *permissionService) supposedRecord(
	ctx context.Context, tenant *policy.Tenant, p *person, list []*consentv1.Event,
	now consent.Time,
) (rules.Record, error) {
	subject, stored := p.IDs[0], p.Records[0]
	supposed, err := supposedEvents(list, subject, tenant, now)
	if err != nil || len(supposed) == 0 {
		return stored, err
	}

	err = s.histories.resolveRetractions(ctx, tenant.Name, "suppose", list, supposed)
	if err != nil {
		return nil, err
	}

	record, err := s.foldSupposed(ctx, tenant, subject, stored, supposed, now)
	if err != nil {
		return nil, err
	}

	// Add back the blocking events of linked ids, which refolding the subject's history drops.
	if stored.HasLinks() {
		record = checkcore.Join(tenant, record, stored)
	}
	return record, nil
}

// foldSupposed folds hypothetical events into a subject's record, as the store does with written
// events. It reads the history only for an event that needs it.
func (s *permissionService) foldSupposed(
	ctx context.Context, tenant *policy.Tenant, subject string, record rules.Record,
	supposed []event.SubjectEvent, now consent.Time,
) (rules.Record, error) {
	// Add the names in the events' scopes to a temporary copy of the tenant's name table. If it is
	// full, the fold fails closed: a blocking event applies to every permission, and a consent to
	// none.
	fold := rules.FoldContext{Tenant: tenant.Number, Names: tenant.Names, Index: record.Index()}
	for i := range supposed {
		if names, err := fold.Names.AddScope(supposed[i].Event.Scope); err == nil {
			fold.Names = names
		}
	}

	// history accumulates the hypothetical events. The recorded events are prepended when first
	// needed.
	var history []event.Event
	hasRecorded := false
	for i := range supposed {
		ev := rules.CorrectClockSkew(supposed[i].Event, record, fold.Names, now)
		ev = rules.WithDormant(ev, tenant.Policy, record)
		if !rules.DependsOnHistory(&ev, record) {
			record, _ = rules.Fold(record, ev, fold)
			history = append(history, ev)
			continue
		}

		if !hasRecorded {
			recorded, err := s.histories.eventsToFold(ctx, tenant, subject)
			if err != nil {
				return nil, err
			}
			history = append(recorded, history...)
			hasRecorded = true
		}

		var keep bool
		record, _, keep = rules.FoldLate(record, history, ev, fold)
		if keep {
			history = append(history, ev)
		}
	}
	return record, nil
}

// supposedEvents validates hypothetical events, and converts them.
func supposedEvents(
	list []*consentv1.Event, subject string, tenant *policy.Tenant, now consent.Time,
) ([]event.SubjectEvent, error) {
	if n := len(list); n > maxSupposed {
		return nil, rpcerror.Invalid("suppose", "too many events: got %d, limit is %d",
			n, maxSupposed)
	}

	events := make([]event.SubjectEvent, 0, len(list))
	for i, sent := range list {
		field := fmt.Sprintf("suppose[%d]", i)
		ev, err := convert.Event(sent)
		if err != nil {
			return nil, rpcerror.PrefixField(field, err)
		}
		if ev.Kind == event.Linked || ev.Kind == event.Unlinked {
			return nil, rpcerror.Invalid(field+".kind",
				"links are not allowed here: send the other ids in also_known_as")
		}

		if sent.GetOccurredAt() == nil {
			return nil, rpcerror.Invalid(field+".occurred_at",
				"missing: set the time of the hypothetical event")
		}
		// Reject a future-dated consent: clamping it to now could make it override a withdrawal.
		if ev.OccurredAt > now && !ev.IsDenial() {
			return nil, rpcerror.Invalid(field+".occurred_at",
				"only blocking events can be in the future")
		}

		normalized, _ := subjectid.Normalize(sent.GetSubject(), tenant.KeepsCase())
		if sent.GetSubject() != "" && normalized != subject {
			return nil, rpcerror.Invalid(field+".subject",
				"must be empty or equal to the subject field of the request")
		}
		if err := convert.FitPolicy(&ev, subject, tenant); err != nil {
			return nil, rpcerror.PrefixField(field, err)
		}

		events = append(events, event.SubjectEvent{Subject: subject, Event: ev.Clamped(now)})
	}
	return events, nil
}
