package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Linked ids share opt-outs but not consents. Suppose Anna consents to personalized ads under her
// customer number, then files an access request under her email address. The decision for the
// address is DENY, although she is being profiled. To reveal this, Explain can also evaluate her
// linked ids.

// linkedID is an id linked to the request's subject.
type linkedID struct {
	pseudonym event.Pseudonym
	record    rules.Record // includes the blocking events of the request's aliases
}

// linkedField returns the name of a field with which r asks about the person's other ids, or "".
func linkedField(r *consentv1.ExplainRequest) string {
	switch {
	case r.GetWithLinkedIds():
		return "with_linked_ids"
	case r.GetWithOtherIds():
		return "with_other_ids"
	}
	return ""
}

// readLinkedIDs loads the records of the subject's linked ids into x, if the request asks for them.
// It reads them as of the given time (event.MaxTime for the present). The aliases' records must
// be from the same time.
func (s *permissionService) readLinkedIDs(
	ctx context.Context, r *consentv1.ExplainRequest, at consent.Time, aliases []rules.Record,
	x *explainer,
) error {
	if !r.GetWithLinkedIds() {
		return nil
	}

	records, err := s.Records.LinkedRecords(ctx, x.tenant, x.person.IDs[0], at)
	if err != nil {
		return err
	}
	for pseudonym, record := range records {
		x.linked = append(x.linked,
			linkedID{pseudonym, checkcore.Join(x.tenant, record, aliases...)})
	}
	slices.SortFunc(x.linked, func(a, b linkedID) int {
		return slices.Compare(a.pseudonym[:], b.pseudonym[:])
	})

	x.withLinked = true
	return nil
}

// allowedLinked returns the decisions for the linked ids under which p is allowed.
func (x *explainer) allowedLinked(p *policy.Permission) (allowed []*consentv1.LinkedAnswer) {
	for _, id := range x.linked {
		other := *x
		other.record = id.record

		question, vendors := other.questionFor(p)
		decision := rules.DecideWithin(p, id.record, question, x.moment.Times)
		if vendors != nil {
			decision = vendors.Decision
		}

		if decision.Allowed {
			allowed = append(allowed, &consentv1.LinkedAnswer{
				Pseudonym: id.pseudonym.String(),
				Answer:    withoutOutlook(protoAnswer(decision)),
			})
		}
	}
	return allowed
}

// otherIDs returns the person's other ids, with the events that they share with the subject.
func (x *explainer) otherIDs() (list []*consentv1.OtherID) {
	for other, name := range othersIn(x.aliases, x.today) {
		erasedAt := other.Own.ErasedAt()
		id := &consentv1.OtherID{Erased: erasedAt != 0 && erasedAt >= other.Own.Newest()}

		reassignedAt := x.reassignedAt(other.Events)
		for _, ev := range ownCandidates(other.Events) {
			if concernsOtherIDs(&ev.Event) && ev.Event.OccurredAt > reassignedAt {
				ev.id, ev.name = other.ID, name
				id.Events = append(id.Events, x.protoPersonEvent(ev))
			}
		}
		list = append(list, id)
	}
	return list
}

// reassignedAt returns when an id last passed to a new owner, or zero. It folds the events, because
// the record of a former link has only blocking events.
func (x *explainer) reassignedAt(events []backend.RecordedEvent) consent.Time {
	history := make([]event.Event, len(events))
	for i := range events {
		history[i] = events[i].ToFold()
	}
	fold := rules.FoldContext{Tenant: x.tenant.Number, Names: x.tenant.Names}
	return rules.FoldHistory(history, fold).ReassignedAt()
}

// concernsOtherIDs reports whether an event may deny under the person's other ids, or lifts such an
// event. Bounces and their ends apply to only one id.
func concernsOtherIDs(ev *event.Event) bool {
	liftsShared := ev.Kind.Lifts() && ev.Kind != event.Deliverable
	return ev.Kind.IsShared() || liftsShared || ev.Kind == event.AttributesSet
}
