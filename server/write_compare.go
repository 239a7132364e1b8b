package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxCompared is the maximum number of answers in a comparison.
const maxCompared = 10_000

// compare returns the decisions before and after a pending write, and the preview that they come
// from. They are nil on failure, because a comparison must never prevent the write.
func (s *recordService) compare(
	ctx context.Context, target *writeTenant, write backend.Write, r *consentv1.WriteEventsRequest,
) (*consentv1.Comparison, *backend.WriteResult) {
	ctx, cancel := withSpareTime(ctx)
	defer cancel()

	if !target.newest && target.loadNewest(ctx) != nil {
		return nil, nil
	}
	if view, err := s.views.View(ctx, consent.Consistency{}); err != nil || view.Bound == 0 {
		return nil, nil // checks are suspended, so the decisions are unknown
	}

	further, spellings, ok := comparedIDs(r, target.tenant)
	if !ok {
		return nil, nil
	}
	write.Compared = further
	preview, err := s.Records.Preview(ctx, write)
	if err != nil {
		return nil, nil
	}

	var pol *policy.Policy
	if target.tenant != nil {
		pol = target.tenant.Policy
	}
	return protoComparison(&preview, pol, spellings), &preview
}

// comparedIDs returns the normalized ids from r.Compared. It also maps every normalized id in the
// request back to the string that the caller sent. ok is false if any id would be invalid in a
// check.
func comparedIDs(
	r *consentv1.WriteEventsRequest, tenant *policy.Tenant,
) (further []string, spellings map[string]string, ok bool) {
	furtherCount := min(len(r.GetCompared()), maxReported)
	ids := slices.Clone(r.GetCompared()[:furtherCount])
	for _, event := range r.GetEvents() {
		ids = append(ids, event.GetSubject())
		ids = append(ids, event.GetLinked()...)
	}

	spellings = map[string]string{}
	for i, id := range ids {
		normalized, problem := consent.CheckableSubject(id, tenant.KeepsCase())
		if problem != "" {
			return nil, nil, false
		}

		spellings[normalized] = id
		if i < furtherCount {
			further = append(further, normalized)
		}
	}
	return further, spellings, true
}

// protoComparison returns the answers before and after a previewed write, or nil if there are more
// than maxCompared. The policy may be nil.
func protoComparison(
	preview *backend.WriteResult, pol *policy.Policy, spellings map[string]string,
) *consentv1.Comparison {
	response := &consentv1.Comparison{AllChecksCompared: true}
	compared := impact.New(pol, pol)
	total := 0
	for _, change := range preview.Records {
		compared.Add(change.Before, change.After, rules.Question{}, preview.Stamp)

		// Subject is empty for linked ids that aren't in the request. List those only if a decision
		// changes.
		answers := comparedAnswers(change, pol, preview.Stamp)
		if change.Subject != "" || len(answers) > 0 {
			response.Subjects = append(response.Subjects, &consentv1.ComparedSubject{
				Subject: spellings[change.Subject],
				IsNew:   len(change.Before) == 0,
				Linked:  change.Before.LinkedAt() != 0,
				Answers: answers,
			})
		}

		total += len(answers)
		if total > maxCompared {
			return nil
		}
	}

	response.Opened = &consentv1.PeopleCount{
		People:  compared.Opened.Number,
		Refused: compared.Opened.Refused,
	}
	return response
}

// comparedAnswers returns a record's answers before and after a write. It covers all permissions
// for an id in the request, and only the changed ones for a linked id.
func comparedAnswers(
	change backend.RecordChange, pol *policy.Policy, now consent.Time,
) (list []*consentv1.ComparedAnswer) {
	if pol == nil {
		return nil
	}

	usual := rules.Question{}
	widest := impact.MostPermissive()
	for i := range pol.Permissions {
		p := &pol.Permissions[i]
		answer := &consentv1.ComparedAnswer{
			Permission:   p.Name,
			Before:       protoAnswer(rules.Decide(p, change.Before, usual, now)),
			After:        protoAnswer(rules.Decide(p, change.After, usual, now)),
			WidestBefore: protoAnswer(rules.Decide(p, change.Before, widest, now)),
			WidestAfter:  protoAnswer(rules.Decide(p, change.After, widest, now)),

			NeedsConfirmation: p.DoubleOptIn,
		}
		answer.OtherChecks = otherChecks(answer, p, change, now)

		gains := answerdiff.Gains(answer)
		if gains {
			answer.HadOptedOut = new(change.Before.HasOptedOutOf(p, now))
		}
		if change.Subject != "" || gains || answerdiff.Loses(answer) {
			list = append(list, answer)
		}
	}
	return list
}

// otherChecks returns the checks that allow before or after a write, except for those with the same
// decisions as the default or the widest check in listed.
func otherChecks(
	listed *consentv1.ComparedAnswer, p *policy.Permission, change backend.RecordChange,
	now consent.Time,
) (checks []*consentv1.ComparedCheck) {
	type decisions struct{ before, after bool }
	omitted := []decisions{
		{false, false},
		{listed.GetBefore().GetAllowed(), listed.GetAfter().GetAllowed()},
		{listed.GetWidestBefore().GetAllowed(), listed.GetWidestAfter().GetAllowed()},
	}

	for _, q := range impact.Questions() {
		if q == (rules.Question{}) || q == impact.MostPermissive() {
			continue
		}

		before := rules.Decide(p, change.Before, q, now)
		after := rules.Decide(p, change.After, q, now)
		if !slices.Contains(omitted, decisions{before.Allowed, after.Allowed}) {
			checks = append(checks, &consentv1.ComparedCheck{
				SubjectType:  consentv1.SubjectType(q.SubjectType),
				SimilarGoods: q.SimilarGoods,
				Before:       protoAnswer(before),
				After:        protoAnswer(after),
			})
		}
	}
	return checks
}
