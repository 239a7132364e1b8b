package server

import (
	"context"

	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/retention"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// PurgeTenant deletes a tenant completely, or counts its records.
func (s *clusterService) PurgeTenant(
	ctx context.Context, r *consentv1.PurgeTenantRequest,
) (*consentv1.PurgeTenantResponse, error) {
	if err := checkRemovedTenant(r.GetTenant()); err != nil {
		return nil, err
	}

	response, err := s.Cluster.PurgeTenant(ctx, r)
	return response, rpcerror.Public(err)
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
