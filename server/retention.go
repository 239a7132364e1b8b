package server

import (
	"context"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// tenantPurger is a Cluster that can purge tenants. cluster.Node implements it.
type tenantPurger interface {
	PurgeTenant(
		ctx context.Context, r *consentv1.PurgeTenantRequest,
	) (*consentv1.PurgeTenantResponse, error)
}

// PurgeTenant deletes a tenant completely, or counts its records.
func (s *clusterService) PurgeTenant(
	ctx context.Context, r *consentv1.PurgeTenantRequest,
) (*consentv1.PurgeTenantResponse, error) {
	purger, ok := s.Cluster.(tenantPurger)
	if !ok {
		return nil, rpcerror.ErrUnimplemented
	}
	if err := checkRemovedTenant(r.GetTenant()); err != nil {
		return nil, err
	}

	response, err := purger.PurgeTenant(ctx, r)
	return response, rpcerror.Public(err)
}

// policyChecker is optionally implemented by Policies, as cluster.Node does. It checks whether a
// new policy is still safe, given the expired records that were already deleted.
type policyChecker interface {
	CheckPolicy(tenant string, pol *policy.Policy, document []byte) error
}

// checkRetention returns an error if the state machine's retention check would reject the policy.
func (s *policyService) checkRetention(put backend.PolicyPut, pol *policy.Policy) error {
	if checker, ok := s.Policies.(policyChecker); ok {
		return checker.CheckPolicy(put.Tenant, pol, put.Document)
	}
	return nil
}

// protoRetention returns the counts of a sample, scaled up to all records.
func protoRetention(
	counts *retention.Counter, fraction impact.Fraction,
) *consentv1.RetentionEffects {
	return &consentv1.RetentionEffects{
		DeletedSubjects: fraction.Scale(counts.Deleted),
		KeptSubjects:    fraction.Scale(counts.Kept),
	}
}
