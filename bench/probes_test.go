package bench

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// scriptedClient returns a scripted sequence of decisions, followed by DENY.
type scriptedClient struct {
	consentv1.PermissionServiceClient
	answers []consentv1.Decision // DECISION_UNSPECIFIED yields a STALE error
	asked   time.Time            // time of the last scripted response
}

func (s *scriptedClient) Check(
	context.Context, *consentv1.CheckRequest, ...grpc.CallOption,
) (*consentv1.CheckResponse, error) {
	decision := consentv1.Decision_DECISION_DENY
	if len(s.answers) > 0 {
		decision, s.answers, s.asked = s.answers[0], s.answers[1:], time.Now()
	}
	if decision == consentv1.Decision_DECISION_UNSPECIFIED {
		return nil, status.Error(codes.Unavailable, "stale")
	}
	return &consentv1.CheckResponse{Results: []*consentv1.CheckResult{
		{Result: &consentv1.CheckResult_Answer{Answer: &consentv1.Answer{Decision: decision}}},
	}}, nil
}

// Errors don't count as denials: an ALLOW may follow them.
func TestLastAllowComesAfterErrors(t *testing.T) {
	s := &scriptedClient{answers: make([]consentv1.Decision, 3*finalDenials)}
	s.answers = append(s.answers, consentv1.Decision_DECISION_ALLOW)
	last, err := (&poller{permissions: s}).lastAllow(t.Context())
	if err != nil || last.Before(s.asked) || s.asked.IsZero() {
		t.Errorf("lastAllow() = %s, %v, want %s or later", last, err, s.asked)
	}
}
