package checkcount

import (
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
)

// checksIn returns the number of checks in a request, or in a message of a stream.
func checksIn(request any) int {
	switch r := request.(type) {
	case *wire.Question:
		return 1
	case *wire.Questions:
		return r.Checks()
	case *wire.BatchQuestions:
		return len(r.List)
	case *wire.Chunk:
		subjects := r.Other.GetSubjects()
		return len(r.Lengths) + len(subjects.GetIds()) + len(subjects.GetLengths())
	case *consentv1.ExplainRequest:
		return 1 + len(r.GetAlso())
	case *consentv1.CompareRequest:
		return len(r.GetDecisions())
	default:
		return 0
	}
}

// checksSettledBy returns the number of checks completed by a stream response.
func checksSettledBy(response any) int {
	switch r := response.(type) {
	case *wire.Answers:
		return len(r.List)
	case *consentv1.StreamCheckResponse:
		return 1 + len(r.GetAlso())
	case *consentv1.CheckSegmentResponse:
		return int(r.GetSubjects())
	default:
		return 0
	}
}

// addFailuresIn counts the failed checks in a response, and returns their number. Local responses
// have the types of package wire, and proxied responses have the generated types.
func (s *series) addFailuresIn(response any) (failures int) {
	switch r := response.(type) {
	case *wire.Reply:
		return s.addFailure(firstWireFailure(nil, r.Results))
	case *consentv1.CheckResponse:
		return s.addFailure(firstFailure(nil, r.GetResults()))

	case *wire.Answers:
		for i := range r.List {
			failures += s.addFailure(firstWireFailure(r.List[i].Status, r.List[i].Check.Results))
		}
	case *consentv1.StreamCheckResponse:
		failures = s.addFailure(firstFailure(r.GetStatus(), r.GetCheck().GetResults()))
		for _, further := range r.GetAlso() {
			failures += s.addFailuresIn(further)
		}

	case *wire.BatchReply:
		for i := range r.Items {
			failures += s.addFailure(firstWireFailure(r.Items[i].Status, r.Items[i].Results))
		}
	case *consentv1.BatchCheckResponse:
		for _, item := range r.GetItems() {
			failures += s.addFailure(firstFailure(item.GetStatus(), item.GetResults()))
		}

	case *consentv1.CheckSegmentResponse:
		failures = len(r.GetUnusable())
		if failures > 0 {
			s.addUnanswered(consentv1.ErrorReason_INVALID_ARGUMENT.String(), failures)
		}
	case *consentv1.ExplainResponse:
		failures = s.addFailure(firstFailure(nil, r.GetExplanations()))
		for _, further := range r.GetAlso() {
			failures += s.addFailuresIn(further)
		}
	case *consentv1.CompareResponse:
		for _, difference := range r.GetDifferences() {
			failures += s.addFailure(difference.GetStatus())
		}
	}
	return failures
}

// addFailure counts one failed check unless failure is nil, and returns the number counted.
func (s *series) addFailure(failure *statuspb.Status) int {
	if failure == nil {
		return 0
	}
	s.addUnanswered(rpcerror.Label(status.FromProto(failure)), 1)
	return 1
}

// firstWireFailure returns the check-level error, or else the first per-permission error, or nil.
func firstWireFailure(whole *statuspb.Status, results []wire.Result) *statuspb.Status {
	if whole != nil {
		return whole
	}
	for i := range results {
		if failure := results[i].Status; failure != nil {
			return failure
		}
	}
	return nil
}

// firstFailure returns the check-level error, or else the first per-permission error, of a
// generated message.
func firstFailure[R interface{ GetStatus() *statuspb.Status }](
	whole *statuspb.Status, results []R,
) *statuspb.Status {
	if whole != nil {
		return whole
	}
	for _, result := range results {
		if failure := result.GetStatus(); failure != nil {
			return failure
		}
	}
	return nil
}

func reasonOfError(err error) string { return rpcerror.Label(rpcerror.Status(err)) }

// outcomeOf returns "rejected" if the caller has to correct its request or its credentials, and
// otherwise "failed". Only failed checks use up the error budget.
func outcomeOf(reason string) string {
	known := apierrors.Named(reason)
	switch {
	case reason == rpcerror.OtherLabel:
		return "failed"
	case known == nil:
		// Only the forward-auth endpoint uses reasons that package apierrors doesn't define. They
		// mean that the visitor id is invalid.
		return "rejected"
	case known.Repeat != 0:
		// A retry may succeed after these errors, which include client timeouts and cancellations.
		return "failed"
	default:
		return "rejected"
	}
}
