package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"golang.org/x/sync/errgroup"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
)

// maxOwnDecisions limits the decisions in one Compare call.
const maxOwnDecisions = 1000

// Compare implements shadow mode: it compares an application's decisions with consentd's, and
// counts the outcomes. A sidecar counts its callers' comparisons, even if it proxies the checks.
func (s *permissionService) Compare(
	ctx context.Context, r *consentv1.CompareRequest,
) (*consentv1.CompareResponse, error) {
	own := r.GetDecisions()
	if err := checkOwnDecisions(own); err != nil {
		return nil, err
	}

	held, err := s.gate.AcquireLarge(ctx, len(own))
	if err != nil {
		return nil, err
	}
	defer held.Release()

	// If the view can't be loaded, the whole call fails instead of each comparison.
	_, _, err = s.views.Tenant(ctx, r.GetTenant(), r.GetConsistency(), readview.Blocking)
	if err != nil && !s.needsReplica(err, false) {
		return nil, err
	}

	s.comparisons.AddUnanswered(uint64(r.GetUnanswered()))
	differences, err := s.compareAll(ctx, r)
	if err != nil {
		return nil, err
	}

	response := new(consentv1.CompareResponse)
	for i, difference := range differences {
		if difference != nil {
			difference.Index = uint32(i)
			response.Differences = append(response.Differences, difference)
		}
	}
	return response, nil
}

// checkOwnDecisions validates the number of an application's decisions, and their values.
func checkOwnDecisions(list []*consentv1.OwnDecision) error {
	if n := len(list); n == 0 || n > maxOwnDecisions {
		return rpcerror.Invalid("decisions", "expected 1 to %d, got %d", maxOwnDecisions, n)
	}

	for i, own := range list {
		d := own.GetDecision()
		if d != consentv1.Decision_DECISION_ALLOW && d != consentv1.Decision_DECISION_DENY {
			return rpcerror.Invalid(fmt.Sprintf("decisions[%d].decision", i),
				"missing: send the application's own decision, DECISION_ALLOW or DECISION_DENY")
		}
	}
	return nil
}

// compareAll returns one difference per decision, which is nil if the application and consentd
// agree. Checks that would block, such as sidecar cache misses, run in separate goroutines.
func (s *permissionService) compareAll(
	ctx context.Context, r *consentv1.CompareRequest,
) ([]*consentv1.Difference, error) {
	differences := make([]*consentv1.Difference, len(r.GetDecisions()))
	var waiting errgroup.Group

	loop := s.pacer.Loop()
	for i, own := range r.GetDecisions() {
		loop.Pace()

		var err error
		differences[i], err = s.compare(ctx, r, own, readview.NonBlocking)
		if errors.Is(err, readview.ErrWouldBlock) {
			waiting.Go(func() (err error) {
				defer s.tasks.Recover(ctx, &err)
				differences[i], err = s.compare(ctx, r, own, readview.Blocking)
				return err
			})
		}
	}

	err := waiting.Wait()
	return differences, err
}

// compare runs and counts one comparison. It returns nil if the decisions agree. The only error is
// readview.ErrWouldBlock.
func (s *permissionService) compare(
	ctx context.Context, r *consentv1.CompareRequest, own *consentv1.OwnDecision,
	mode readview.Mode,
) (*consentv1.Difference, error) {
	q := &wire.Question{
		Tenant:       r.GetTenant(),
		Subject:      own.GetSubject(),
		Permissions:  []string{own.GetPermission()},
		SubjectType:  own.GetSubjectType(),
		SimilarGoods: own.GetSimilarGoods(),
		AlsoKnownAs:  own.GetAlsoKnownAs(),
		Signals:      wire.SignalsOf(own.GetSignals()),
		Consistency:  r.GetConsistency(),
	}
	response, err := s.check(ctx, q, newResponse(q), mode, nil)
	if errors.Is(err, readview.ErrWouldBlock) {
		return nil, err
	}

	decision, reason, failure := onlyResult(response)
	if err != nil {
		failure = s.statuses.ofItem(ctx, err)
	}
	if failure != nil {
		s.comparisons.AddUnanswered(1)
		return &consentv1.Difference{Status: failure}, nil
	}

	isAllowed := own.GetDecision() == consentv1.Decision_DECISION_ALLOW
	counted := consent.Reason(reason) // a newer replica may have other reasons
	s.comparisons.Add(isAllowed, own.GetPermission(), counted)
	if decision == own.GetDecision() {
		return nil, nil // no difference
	}
	return &consentv1.Difference{Reason: reason}, nil
}

// onlyResult extracts the result from the response to a single-permission check.
func onlyResult(
	response any,
) (decision consentv1.Decision, reason consentv1.Reason, failure *statuspb.Status) {
	switch response := response.(type) {
	case *wire.Reply:
		result := &response.Results[0]
		return result.Decision, result.Reason, result.Status
	case *consentv1.CheckResponse: // the check was proxied
		for _, result := range response.GetResults() {
			decision = result.GetAnswer().GetDecision()
			reason = result.GetAnswer().GetReason()
			failure = result.GetStatus()
		}
	}
	return decision, reason, failure
}
