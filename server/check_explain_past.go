package server

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/views"
)

// PastRecords is a Records that also has the records of past times. A replica's node is one.
type PastRecords interface {
	// PastTenant returns a tenant with the policy of a past time, or without one if there was none.
	PastTenant(ctx context.Context, name string, at consent.Time) (*consent.Tenant, error)
	// PastRecord returns the records of a subject at the time of a tenant from PastTenant. It
	// returns consent.ErrPastUnknown if events that applied then have been removed since.
	PastRecord(
		ctx context.Context, t *consent.Tenant, subject string, at consent.Time,
	) (consent.PastRecord, error)
}

// pastQuestion has what the questions of a call about a past time share.
type pastQuestion struct {
	records        PastRecords
	at             consent.Time
	byNewestPolicy bool // the tenant had no policy yet
}

// explainPast is Explain for a question about a past time.
func (s *permissionService) explainPast(
	ctx context.Context, r *consentv1.ExplainRequest,
) (*consentv1.ExplainResponse, error) {
	records, ok := s.Records.(PastRecords)
	if !ok {
		return nil, rpcerror.ErrUnimplemented
	}

	// The view needs every acknowledged write, because any of them may be of the past time.
	newest := &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	}
	view, tenant, err := s.views.Tenant(ctx, r.GetTenant(), newest, views.Blocking)
	if err != nil {
		return nil, err
	}
	if view.Bound == 0 { // writes are lost, and may be of that time
		return nil, consent.ErrStale
	}
	at, err := s.pastTimeOf(r, view)
	if err != nil {
		return nil, err
	}

	then, tenantErr := records.PastTenant(ctx, tenant.Name, at)
	past := pastQuestion{records: records, at: at}
	switch {
	case errors.Is(tenantErr, consent.ErrPastUnknown):
		// Each permission gets this error as its status. Today's policy gives their names.
		then = tenant
	case tenantErr != nil:
		return nil, tenantErr
	case then.Policy == nil && r.GetOrNewestPolicy():
		then = tenant
		past.byNewestPolicy = true
	case then.Policy == nil:
		return nil, rpcerror.Invalid("at", "it is before the tenant's first policy: "+
			"set or_newest_policy to have the newest policy decide")
	}

	read := func(
		ctx context.Context, q *consentv1.ExplainRequest, _ consent.View, x *explainer,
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

	for answer := range answers.Explained(response) {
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

// pastTimeOf validates a question about the past, and returns its time.
func (s *permissionService) pastTimeOf(
	r *consentv1.ExplainRequest, view consent.View,
) (consent.Time, error) {
	at := consent.TimeOf(r.GetAt().AsTime())
	switch {
	case r.GetAt().CheckValid() != nil || at < consent.MinTime:
		return 0, rpcerror.Invalid("at", "it isn't a time since 1970")
	case at > s.views.ClusterTime(view):
		return 0, rpcerror.Invalid("at", "it is in the future: omit it for the current answer")
	}

	for _, q := range append([]*consentv1.ExplainRequest{r}, r.GetAlso()...) {
		if len(q.GetSuppose()) > 0 {
			return 0, rpcerror.Invalid("suppose",
				"it can't be combined with at: a past answer has only what was recorded then")
		}
	}
	return at, nil
}

// readPast reads the records of a past time into an explainer. It also gives the explainer its
// hindsight: the records of that time by what is recorded today.
func (s *permissionService) readPast(
	ctx context.Context, question pastQuestion, r *consentv1.ExplainRequest, x *explainer,
) error {
	p := x.person
	field, problem := p.SetIDs(x.tenant.KeepsCase(), r.GetSubject(), r.GetAlsoKnownAs())
	if problem != "" {
		return rpcerror.Invalid(field, "it %s", problem)
	}

	var then, today [1 + answers.MaxFurtherIDs]consent.PersonRecord
	var recordedThen, hindsight [1 + answers.MaxFurtherIDs]consent.Record
	for i, id := range p.IDs[:p.N] {
		past, err := question.records.PastRecord(ctx, x.tenant, id, question.at)
		if err != nil {
			return err
		}
		recordedThen[i] = past.Then.Served

		// A shop moves to consentd in June, and imports Anna's consent of March. No check was
		// answered in April and nothing was recorded then, so the only answer is in hindsight.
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
		x.unlinked = answers.Join(x.tenant, then[0].IDs[0].Own, p.Records[1:p.N]...)
	}
	x.moment.Times = consent.Instant(question.at)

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
		appliedThen = nil // no check was answered, so no event has applied
	}
	x.hindsight.setEvents(x.aliases, today[:p.N], appliedThen)
	x.hindsight.history = nil // the hindsight names only events of other ids
	return nil
}

// withRecords returns an explainer without steps for the same question. It decides from other
// records of the subject and its aliases.
func (x *explainer) withRecords(records []consent.Record) *explainer {
	return &explainer{
		person:    x.person,
		tenant:    x.tenant,
		question:  x.question,
		signals:   x.signals,
		moment:    x.moment,
		omitSteps: true,
		record:    answers.Join(x.tenant, records[0], records[1:]...),
	}
}

// withoutOutlook removes two times from a past answer: when it may change, and when the person may
// be asked again. Both may have passed, or later events may have changed them.
func withoutOutlook(answer *consentv1.Answer) *consentv1.Answer {
	answer.NextChange, answer.MayAskFrom = nil, nil
	return answer
}
