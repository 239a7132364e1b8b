package server

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// pastQuestion is the state shared by all requests of a point-in-time Explain call.
type pastQuestion struct {
	at             consent.Time
	byNewestPolicy bool // use the newest policy, because none existed at the queried time
}

// explainPast implements Explain for a past time.
func (s *permissionService) explainPast(
	ctx context.Context, r *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	// The view must include every acknowledged write, because any of them may affect the historical
	// decision.
	newest := &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	}
	view, tenant, err := s.views.Tenant(ctx, r.GetTenant(), newest, readview.Blocking)
	if err != nil {
		return nil, err
	}
	if view.Bound == 0 { // lost writes may affect the result
		return nil, consent.ErrStale
	}
	at, err := s.pastTimeOf(r, view)
	if err != nil {
		return nil, err
	}

	then, tenantErr := s.Records.PastTenant(ctx, tenant.Name, at)
	past := pastQuestion{at: at}
	switch {
	case errors.Is(tenantErr, consent.ErrPastUnknown):
		// Continue with the current policy, only to list the permissions. Each of them gets
		// tenantErr as its status.
		then = tenant
	case tenantErr != nil:
		return nil, tenantErr
	case then.Policy == nil && r.GetOrNewestPolicy():
		then = tenant
		past.byNewestPolicy = true
	case then.Policy == nil:
		return nil, rpcerror.Invalid("at", "time is before the tenant's first policy: "+
			"set or_newest_policy to use the newest policy")
	}

	read := func(
		ctx context.Context, q *consentv1.ExplainRequest, _ backend.View, x *explainer,
	) error {
		if tenantErr != nil {
			return tenantErr
		}
		return s.readPast(ctx, past, q, x)
	}
	response, _, err := s.explainAll(ctx, r, view, then, read)
	if err != nil {
		return nil, err
	}

	for answer := range checkcore.Explained(response) {
		withoutOutlook(answer)
	}
	response.At = r.GetAt()
	response.Release = s.Release
	response.ByNewestPolicy = past.byNewestPolicy
	if tenantErr == nil {
		response.PolicyVersion = policyVersion(then)
	}
	return response, nil
}

// pastTimeOf validates a point-in-time request, and returns its time.
func (s *permissionService) pastTimeOf(
	r *consentv1.ExplainRequest, view backend.View,
) (consent.Time, error) {
	at := consent.TimeOf(r.GetAt().AsTime())
	switch {
	case r.GetAt().CheckValid() != nil || at < event.MinTime:
		return 0, rpcerror.Invalid("at", "invalid time: must be 1970 or later")
	case at > s.views.ClusterTime(view):
		return 0, rpcerror.Invalid("at", "time is in the future: omit it for the current answer")
	}

	for _, q := range append([]*consentv1.ExplainRequest{r}, r.GetAlso()...) {
		if len(q.GetSuppose()) > 0 {
			return 0, rpcerror.Invalid("suppose",
				"can't be combined with the at field: point-in-time checks use only recorded "+
					"events")
		}
	}
	return at, nil
}

// readPast loads the records of a past time into x. It also sets x.hindsight, which evaluates the
// same time with all events recorded up to now.
func (s *permissionService) readPast(
	ctx context.Context, question pastQuestion, r *consentv1.ExplainRequest, x *explainer,
) error {
	p := x.person
	field, problem := p.SetIDs(x.tenant.KeepsCase(), r.GetSubject(), r.GetAlsoKnownAs())
	if problem != "" {
		return rpcerror.Invalid(field, "it %s", problem)
	}
	x.aliases = p.AliasesAsSent(x.tenant.KeepsCase(), r.GetAlsoKnownAs())

	var then, today [1 + checkcore.MaxAliases]backend.PersonRecord
	var recordedThen, hindsight [1 + checkcore.MaxAliases]rules.Record
	for i, id := range p.IDs[:p.N] {
		past, err := s.Records.PastRecord(ctx, x.tenant, id, question.at)
		if err != nil {
			return err
		}
		recordedThen[i] = past.Then.Served

		// The time predates the tenant's first policy, so no check was answered then. Use all
		// events recorded up to now, such as a consent from March that was imported in June.
		if question.byNewestPolicy {
			past.Then = past.Today
		}
		then[i], today[i] = past.Then, past.Today
		p.Records[i], hindsight[i] = past.Then.Served, past.Today.Served
	}

	if err := s.readLinkedIDs(ctx, r, question.at, hindsight[1:p.N], x); err != nil {
		return err
	}

	x.record = p.Record(x.tenant)
	if p.Records[0].HasLinks() {
		x.unlinked = checkcore.Join(x.tenant, then[0].IDs[0].Own, p.Records[1:p.N]...)
	}
	x.moment.Times = rules.Instant(question.at)

	x.today = today[:p.N]
	x.hindsight = x.withRecords(hindsight[:p.N])
	if question.byNewestPolicy {
		x.recordedThen = x.withRecords(recordedThen[:p.N])
	}
	if x.omitSteps {
		return nil
	}

	x.setEvents(x.aliases, then[:p.N], nil)
	appliedThen := x.others
	if question.byNewestPolicy {
		appliedThen = nil // no event was in effect before the first policy
	}
	x.hindsight.setEvents(x.aliases, today[:p.N], appliedThen)
	// The hindsight explanation lists only the events of the person's other ids.
	x.hindsight.history = nil
	return nil
}

// withRecords returns an explainer for the same request that uses the given records (the subject's,
// then its aliases') and omits the evaluation steps.
func (x *explainer) withRecords(records []rules.Record) *explainer {
	return &explainer{
		person:    x.person,
		tenant:    x.tenant,
		question:  x.question,
		signals:   x.signals,
		moment:    x.moment,
		omitSteps: true,
		record:    checkcore.Join(x.tenant, records[0], records[1:]...),
	}
}

// withoutOutlook clears the forward-looking times of a historical decision: when it may change, and
// when the person may be prompted again. Both may have passed or been changed by later events.
func withoutOutlook(answer *consentv1.Answer) *consentv1.Answer {
	answer.NextChange, answer.MayAskFrom = nil, nil
	return answer
}
