package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"golang.org/x/sync/errgroup"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
)

const maxOwnDecisions = 1000 // in a call

// Compare decides what an application has decided itself, and counts where both agree. A sidecar
// counts the decisions of its callers, also those that a replica makes for it.
func (s *permissionService) Compare(
	ctx context.Context, r *consentv1.CompareRequest,
) (*consentv1.CompareResponse, error) {
	own := r.GetDecisions()
	if n := len(own); n == 0 || n > maxOwnDecisions {
		return nil, rpcerror.Invalid("decisions", "send 1 to %d, not %d", maxOwnDecisions, n)
	}
	for i, o := range own {
		if d := o.GetDecision(); d != consentv1.Decision_DECISION_ALLOW &&
			d != consentv1.Decision_DECISION_DENY {
			return nil, rpcerror.Invalid(fmt.Sprintf("decisions[%d].decision", i), "missing: send the "+
				"application's own decision, DECISION_ALLOW or DECISION_DENY")
		}
	}
	held, err := s.admission.acquireLarge(s.callerLoad(ctx), len(own))
	if err != nil {
		return nil, err
	}
	defer held.release()
	_, _, err = s.viewTenant(ctx, r.GetTenant(), r.GetConsistency(), blocking)
	if err != nil && !s.needsReplica(err, false) {
		return nil, err
	}
	s.comparisons.unanswered.Add(uint64(r.GetUnanswered()))
	differences := make([]*consentv1.Difference, len(own)) // nil where both agree
	var waiting errgroup.Group
	loop := s.pacer.Loop()
	for i, o := range own {
		loop.Pace()
		differences[i], err = s.compare(ctx, r, o, nonBlocking)
		if errors.Is(err, errWouldBlock) {
			waiting.Go(func() (err error) {
				defer s.recoverTo(ctx, &err)
				differences[i], err = s.compare(ctx, r, o, blocking)
				return err
			})
		}
	}
	if err := waiting.Wait(); err != nil {
		return nil, err
	}
	reply := new(consentv1.CompareResponse)
	for i, d := range differences {
		if d != nil {
			d.Index = uint32(i) //nolint:gosec // below maxOwnDecisions
			reply.Differences = append(reply.Differences, d)
		}
	}
	return reply, nil
}

// compare decides and counts one question. It returns nil if the application has decided alike. The
// only error is errWouldBlock.
func (s *permissionService) compare(
	ctx context.Context, r *consentv1.CompareRequest, own *consentv1.OwnDecision, mode blockingMode,
) (*consentv1.Difference, error) {
	q := &wire.Question{
		Tenant: r.GetTenant(), Subject: own.GetSubject(), Permissions: []string{own.GetPermission()},
		SubjectType: own.GetSubjectType(), SimilarGoods: own.GetSimilarGoods(),
		AlsoKnownAs: own.GetAlsoKnownAs(), Signals: wire.SignalsOf(own.GetSignals()),
		Consistency: r.GetConsistency(),
	}
	reply, err := s.check(ctx, q, newReply(q), mode)
	if errors.Is(err, errWouldBlock) {
		return nil, err
	}
	var decision consentv1.Decision
	var reason consentv1.Reason
	var failure *statuspb.Status
	switch reply := reply.(type) {
	case *wire.Reply:
		result := &reply.Results[0]
		decision, reason, failure = result.Decision, result.Reason, result.Status
	case *consentv1.CheckResponse: // of a replica
		for _, result := range reply.GetResults() {
			answer := result.GetAnswer()
			decision, reason, failure = answer.GetDecision(), answer.GetReason(), result.GetStatus()
		}
	}
	if err != nil {
		failure = s.itemStatus(ctx, err)
	}
	if failure != nil {
		s.comparisons.unanswered.Add(1)
		return &consentv1.Difference{Status: failure}, nil
	}
	isAllowed := own.GetDecision() == consentv1.Decision_DECISION_ALLOW
	s.comparisons.byOwn[isAllowed].forPermission(own.GetPermission()).
		add(consent.Reason(reason), 1) //nolint:gosec // a replica's may be of a later version
	if decision == own.GetDecision() {
		return nil, nil //nolint:nilnil // no difference
	}
	return &consentv1.Difference{Reason: reason}, nil
}
