package server

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
)

const (
	// ctxCheckInterval is the number of records to process between cancellation checks.
	ctxCheckInterval = 256
	// maxRefusedNames limits the opted-out names listed in a response.
	maxRefusedNames = 5
)

// PolicyEffects returns the counts of PutPolicy for a version that was stored without this server.
// policy is that version's parsed document. It uses about half of the time until ctx's deadline,
// and estimates if that isn't enough. The result is empty if counting fails.
func (s *Server) PolicyEffects(
	ctx context.Context, tenant string, version int64, pol *policy.Policy,
) *consentv1.PutPolicyResponse {
	return (&policyService{sharedState: s.shared}).recount(ctx, tenant, version, true, pol)
}

// countAffected is a best-effort comparePolicies. The result is an estimate if time runs out, and
// empty if the comparison fails.
func (s *policyService) countAffected(
	ctx context.Context, tenant string, before backend.PolicyVersion, to *policy.Policy,
) *consentv1.PutPolicyResponse {
	spare := spareTime(ctx)
	end := sampleEnd{time.Now().Add(spare)}

	// Let the last sampling step overrun the sampling deadline, but leave time for the rest of the
	// call.
	ctx, cancel := context.WithTimeout(ctx, spare+spare/4)
	defer cancel()

	response := &consentv1.PutPolicyResponse{Policy: &consentv1.Policy{Tenant: tenant}}
	if err := s.comparePolicies(ctx, response, before, to, rules.Question{}, end); err != nil {
		s.Logger.LogAttrs(ctx, slog.LevelWarn, "failed to count people affected by a policy",
			slog.String("tenant", tenant), slog.Any("error", err))
		response.Reset()
	}
	return response
}

// comparePolicies fills in the response fields that describe the impact of a policy. before may be
// empty. It reads the tenant's records until the sampling deadline, without blocking writes.
func (s *policyService) comparePolicies(
	ctx context.Context, response *consentv1.PutPolicyResponse, before backend.PolicyVersion,
	to *policy.Policy, question rules.Question, end sampleEnd,
) error {
	view, err := s.views.View(ctx, consent.Consistency{})
	if err != nil {
		return err
	}

	response.AllParametersCompared = true
	tenant := view.Tenants[response.GetPolicy().GetTenant()]
	if tenant == nil { // a new tenant has no records
		response.Opened = &consentv1.PeopleCount{}
		return nil
	}
	from, to, err := bindPolicies(tenant, before, to)
	if err != nil {
		return err
	}

	compared := impact.New(from, to)
	needsSaleDay := slices.ContainsFunc(to.Permissions, func(p policy.Permission) bool {
		return p.SaleDayNeeded && p.HasBasis(consent.BasisExistingCustomer)
	})
	// optOuts counts the newly allowed people who have an earlier opt-out, keyed by the name that
	// they opted out of.
	optOuts := map[event.NameID]int{}

	now := consent.TimeOf(s.Now())
	var deletions *retention.Counter
	if retention.IsEnabled(to) {
		deletions = retention.NewCounter(&policy.Tenant{Policy: to, Names: tenant.Names}, now)
	}

	fraction, err := s.sampleRecords(ctx, tenant, end, func(record rules.Record) error {
		if compared.Compared%ctxCheckInterval == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if needsSaleDay && record.LacksSaleDay() {
			response.WithoutSaleDay++
		}
		if deletions != nil {
			deletions.Add(record)
		}

		nowAllowed := compared.Add(record, record, question, now)
		if nowAllowed != "" {
			for _, name := range record.OptOuts() {
				optOuts[name]++
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	response.Estimate = protoEstimate(compared.Compared, fraction)
	compared.Scale(fraction)

	response.WithoutSaleDay = fraction.Scale(response.WithoutSaleDay)
	if deletions != nil {
		response.Retention = protoRetention(deletions, fraction)
	}
	response.Subjects = compared.Compared
	response.Opened = &consentv1.PeopleCount{
		People:       compared.Opened.Number,
		Refused:      compared.Opened.Refused,
		RefusedNames: mostFrequentNames(optOuts, tenant.Names),
	}
	response.Flips = protoFlips(compared)
	for _, permission := range slices.Sorted(maps.Keys(compared.Retitled)) {
		response.Retitled = append(response.Retitled,
			&consentv1.Retitled{Permission: permission, People: compared.Retitled[permission]})
	}
	return nil
}

// bindPolicies binds a stored version and a new policy to the tenant's name table, so that both can
// evaluate its records. from is nil if before is empty.
func bindPolicies(
	tenant *policy.Tenant, before backend.PolicyVersion, pol *policy.Policy,
) (from, to *policy.Policy, err error) {
	names := tenant.Names
	if before.Version > 0 {
		parsed, err := rules.ParsePolicyBy(before.Document, before.Rules)
		if err != nil {
			return nil, nil, err
		}
		from, names, err = parsed.Replacing(tenant.Policy).Bind(0, names)
		if err != nil {
			return nil, nil, err
		}
	}

	to, _, err = pol.Replacing(tenant.Policy).Bind(0, names)
	return from, to, err
}

// mostFrequentNames returns up to maxRefusedNames names, the name with the highest count first.
func mostFrequentNames(counts map[event.NameID]int, names *event.Names) (list []string) {
	ids := slices.SortedFunc(maps.Keys(counts), func(a, b event.NameID) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})

	for _, id := range ids[:min(len(ids), maxRefusedNames)] {
		_, name := names.Name(id)
		list = append(list, cmp.Or(name, "everything")) // an opt-out of everything has no name
	}
	return list
}

// protoFlips returns the changed decisions by permission, the most frequent first.
func protoFlips(compared *impact.Comparison) (flips []*consentv1.Flip) {
	for change, people := range compared.Flips {
		flip := &consentv1.Flip{
			Permission: change.Permission,
			FromReason: consentv1.Reason(change.From),
			ToReason:   consentv1.Reason(change.To),
			Subjects:   people.Number,
			Refused:    people.Refused,
		}

		// A zero reason means that the policy doesn't declare the permission, so leave the decision
		// unset.
		if change.From != 0 {
			flip.FromDecision = convert.Decision(change.From.Allows())
		}
		if change.To != 0 {
			flip.ToDecision = convert.Decision(change.To.Allows())
		}
		flips = append(flips, flip)
	}

	slices.SortFunc(flips, func(a, b *consentv1.Flip) int {
		return cmp.Or(
			cmp.Compare(a.Permission, b.Permission),
			cmp.Compare(b.Subjects, a.Subjects),
			cmp.Compare(a.FromReason, b.FromReason),
			cmp.Compare(a.ToReason, b.ToReason),
		)
	})
	return flips
}

// sampleRecords calls f for a tenant's records until the sampling deadline.
func (s *policyService) sampleRecords(
	ctx context.Context, t *policy.Tenant, end sampleEnd, f func(rules.Record) error,
) (impact.Fraction, error) {
	fraction, err := s.Records.SampleRecords(ctx, t, end.isReached, f)
	return impact.Fraction(fraction), err
}
