package server

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// maxCountedIDs limits the ids in a CountRecords call.
const maxCountedIDs = 1000

// CountRecords returns how many of the given ids have a record. Invalid ids are skipped.
func (s *recordService) CountRecords(
	ctx context.Context, r *consentv1.CountRecordsRequest,
) (*consentv1.CountRecordsResponse, error) {
	if n := len(r.GetSubjects()); n == 0 || n > maxCountedIDs {
		return nil, rpcerror.Invalid("subjects", "expected 1 to %d, got %d", maxCountedIDs, n)
	}
	_, tenant, err := s.views.Tenant(ctx, r.GetTenant(), nil, readview.Blocking)
	if err != nil {
		return nil, err
	}

	response := new(consentv1.CountRecordsResponse)
	buffer := new(rules.Buffer)
	for _, id := range r.GetSubjects() {
		subject, isUsable := subjectid.Normalize(id, tenant.KeepsCase())
		if !isUsable {
			continue
		}
		record, err := s.State.Record(ctx, tenant, subject, buffer)
		if err != nil {
			return nil, err
		}
		if len(record) > 0 {
			response.WithRecord++
		}
	}

	response.TenantHasRecords = response.GetWithRecord() > 0
	if !response.GetTenantHasRecords() {
		response.TenantHasRecords, err = s.hasRecords(ctx, tenant)
	}
	return response, err
}

// hasRecords reports whether anything is recorded for a tenant. It stops at the first record.
func (s *recordService) hasRecords(ctx context.Context, t *policy.Tenant) (bool, error) {
	found := errors.New("scan stopped at the first record")
	err := s.Records.EachRecord(ctx, t, func(rules.Record) error { return found })
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}
