package server

import (
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

// TestCheckSignals sends requests with privacy signals to every check endpoint.
func TestCheckSignals(t *testing.T) {
	r := newRig(t)
	withdrawn := eventOf("withdrawn", consentv1.EventKind_EVENT_KIND_WITHDRAWN, web)
	r.write(t, grant(anna, web), withdrawn)
	tests := []struct {
		name, subject string
		further       []string
		signals       *consentv1.Signals
		want          consentv1.Reason
		considered    *consentv1.Considered
	}{
		{
			"a yes", "nobody", nil, &consentv1.Signals{TcString: agreed},
			consentv1.Reason_REASON_CONSENT, &consentv1.Considered{TcString: true},
		},
		{
			"consent before a withdrawal", "withdrawn", nil, &consentv1.Signals{TcString: agreed},
			consentv1.Reason_REASON_WITHDRAWN, &consentv1.Considered{TcString: true},
		},
		{
			"consent before another id's withdrawal", "nobody", []string{"withdrawn"},
			&consentv1.Signals{Gpp: gppAgreed, GppSid: []int32{2}},
			consentv1.Reason_REASON_WITHDRAWN, &consentv1.Considered{Gpp: true, AlsoKnownAs: 1},
		},
		{
			"a no", anna, nil, &consentv1.Signals{TcString: refused},
			consentv1.Reason_REASON_SIGNAL_REFUSED, &consentv1.Considered{TcString: true},
		},
		{
			"gpc", anna, nil, &consentv1.Signals{Gpc: true, TcString: agreed},
			consentv1.Reason_REASON_SIGNAL_OBJECTED,
			&consentv1.Considered{TcString: true, Gpc: true},
		},
		{
			"unreadable", anna, nil, &consentv1.Signals{TcString: "C"},
			consentv1.Reason_REASON_SIGNAL_INVALID, &consentv1.Considered{TcString: true},
		},
		{
			"over 8 KiB", anna, nil,
			&consentv1.Signals{TcString: agreed + "." + strings.Repeat("A", 9<<10)},
			consentv1.Reason_REASON_SIGNAL_INVALID, &consentv1.Considered{TcString: true},
		},
		{"empty", anna, nil, &consentv1.Signals{}, consentv1.Reason_REASON_CONSENT, nil},
	}
	for endpoint, check := range everyCheck(t, r) {
		for _, tt := range tests {
			t.Run(endpoint+"/"+tt.name, func(t *testing.T) {
				got := check(&consentv1.CheckRequest{
					Subject: tt.subject, Permissions: []string{web}, AlsoKnownAs: tt.further,
					Signals: tt.signals,
				})
				diff := cmp.Diff(tt.considered, got.considered, protocmp.Transform())
				if got.err != nil || got.reason != tt.want || diff != "" {
					t.Errorf("%s() = %v, %v, want %v; Considered diff (-want +got):\n%s",
						endpoint, got.reason, got.err, tt.want, diff)
				}
			})
		}
	}
}

// TestOtherPermissionsIgnoreSignals checks that signals affect only the permissions that are
// configured with tcf or gpc.
func TestOtherPermissionsIgnoreSignals(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "newsletter/phone"))
	reply := must[*consentv1.CheckResponse](t)(r.permissions.Check(background(t),
		&consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"newsletter/phone", web, "no/such"},
			Signals: &consentv1.Signals{TcString: refused, Gpc: true},
		}))
	results := reply.GetResults()
	if results[0].GetAnswer().GetReason() != consentv1.Reason_REASON_CONSENT ||
		results[1].GetAnswer().GetReason() != consentv1.Reason_REASON_SIGNAL_REFUSED ||
		results[2].GetStatus() == nil {
		t.Errorf("Check() results = %v, want CONSENT, SIGNAL_REFUSED and an error status", results)
	}
}

// TestExplainSignals checks that Explain reports why a TC string caused a denial.
func TestExplainSignals(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, web))
	for text, why := range map[string]string{
		refused: "refused purpose 1", undisclosed: "vendor 755 wasn't shown to the person",
	} {
		reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
			&consentv1.ExplainRequest{
				Subject: anna, Permissions: []string{web},
				Signals: &consentv1.Signals{TcString: text},
			}))
		found := false
		for _, step := range reply.GetExplanations()[0].GetSteps() {
			found = found ||
				step.GetMatched() && strings.Contains(strings.Join(step.GetFacts(), ", "), why)
		}
		if !found {
			t.Errorf("Explain() = %v, want a matched step containing %q",
				reply.GetExplanations()[0], why)
		}
	}
}
