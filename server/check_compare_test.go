package server

import (
	"net/http/httptest"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/ops"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
)

// TestCompare checks that each kind of difference is reported in the response and in the metrics.
func TestCompare(t *testing.T) {
	const allow, deny = consentv1.Decision_DECISION_ALLOW, consentv1.Decision_DECISION_DENY
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	own := func(subject, permission string, decision consentv1.Decision) *consentv1.OwnDecision {
		return &consentv1.OwnDecision{Subject: subject, Permission: permission, Decision: decision}
	}
	objected := own(anna, "recommendations/web", allow)
	objected.Signals = &consentv1.Signals{Gpc: true}
	reply := must[*consentv1.CompareResponse](t)(r.permissions.Compare(background(t),
		&consentv1.CompareRequest{Unanswered: 3, Decisions: []*consentv1.OwnDecision{
			own(anna, "recommendations/web", allow),
			own(anna, "recommendations/web", deny),
			own("ben@example.com", "recommendations/web", allow),
			own("ben@example.com", "recommendations/web", deny),
			objected,
			own(anna, "no/such", allow),
			own("", "recommendations/web", allow),
		}}))
	want := []*consentv1.Difference{
		{Index: 1, Reason: consentv1.Reason_REASON_CONSENT},
		{Index: 2, Reason: consentv1.Reason_REASON_NO_CONSENT},
		{Index: 4, Reason: consentv1.Reason_REASON_SIGNAL_OBJECTED},
		{Index: 5}, {Index: 6},
	}
	if diff := cmp.Diff(want, reply.GetDifferences(), protocmp.Transform(),
		protocmp.IgnoreFields(new(consentv1.Difference), "status")); diff != "" {
		t.Errorf("Compare() differences mismatch (-want +got):\n%s", diff)
	}
	for i, reason := range map[int]string{3: "UNKNOWN_PERMISSION", 4: "INVALID_ARGUMENT"} {
		got := rpcerror.Reason(status.FromProto(reply.GetDifferences()[i].GetStatus()))
		if got != reason {
			t.Errorf("difference %d: error reason = %q, want %s", i, got, reason)
		}
	}
	ops := httptest.NewServer(ops.NewHandler(ops.Options{
		Gatherer: r.registry, Ready: func() error { return nil },
	}))
	defer ops.Close()
	_, text := fetch(t, ops, "/metrics")
	for _, line := range []string{
		`{decision="ALLOW",own="ALLOW",permission="recommendations/web",reason="CONSENT"} 1`,
		`{decision="ALLOW",own="DENY",permission="recommendations/web",reason="CONSENT"} 1`,
		`{decision="DENY",own="ALLOW",permission="recommendations/web",reason="NO_CONSENT"} 1`,
		`{decision="DENY",own="DENY",permission="recommendations/web",reason="NO_CONSENT"} 1`,
		`{decision="DENY",own="ALLOW",permission="recommendations/web",reason="SIGNAL_OBJECTED"} 1`,
	} {
		if !strings.Contains(text, "consentd_comparisons_total"+line) {
			t.Errorf("/metrics doesn't contain consentd_comparisons_total%s", line)
		}
	}
	if !strings.Contains(text, "consentd_comparisons_unanswered_total 5\n") || // 3 reported, 2 failed
		strings.Count(text, "\nconsentd_comparisons_total") != 5 {
		t.Errorf("want 5 comparison series and 5 unanswered comparisons in /metrics, got:\n%s",
			text)
	}
}

func TestCompareRefusesMissingDecisions(t *testing.T) {
	r := newRig(t)
	_, err := r.permissions.Compare(background(t), new(consentv1.CompareRequest))
	wantViolation(t, err, "decisions")
	_, err = r.permissions.Compare(background(t), &consentv1.CompareRequest{
		Decisions: []*consentv1.OwnDecision{{Subject: anna, Permission: "crm_storage"}},
	})
	wantViolation(t, err, "decisions[0].decision")
}
