package server

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

func TestMetrics(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	r.check(t, anna, "recommendations/web", "crm_storage", "no/such")
	if _, err := segmentOnce(
		t, r, &consentv1.Segment{Permission: "crm_storage"}, packed("a", "b"),
	); err != nil {
		t.Fatal(err)
	}
	must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(
		background(t), &consentv1.BatchCheckRequest{
			Permissions: []string{"no/such"},
			Questions:   []*consentv1.CheckQuestion{{Subject: anna}},
		}))
	_, err := r.permissions.Check(background(t), &consentv1.CheckRequest{})
	wantError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	_, err = r.policies.PutPolicy(background(t), &consentv1.PutPolicyRequest{})
	wantError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	server := httptest.NewServer(OpsHandler(OpsOptions{
		Gatherer: r.registry, Ready: func() error { return nil },
	}))
	defer server.Close()
	_, text := fetch(t, server, "/metrics")
	for _, line := range []string{
		`consentd_decisions_total{decision="ALLOW",permission="recommendations/web",` +
			`reason="CONSENT"} 1`,
		`consentd_decisions_total{decision="DENY",permission="crm_storage",reason="NO_CONTRACT"} 3`,
		`consentd_writes_refused_total{reason="INVALID_ARGUMENT"} 1`,
		`consentd_writes_refused_total{reason="STORAGE_FULL"} 0`,
		`grpc_server_handled_total{grpc_code="OK",grpc_method="Check",` +
			`grpc_service="consent.v1.PermissionService",grpc_type="unary"} 1`,
		`grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Check",` +
			`grpc_service="consent.v1.PermissionService",grpc_type="unary"} 1`,
		`grpc_server_handling_seconds_bucket{grpc_method="Check",` +
			`grpc_service="consent.v1.PermissionService",grpc_type="unary",le="1e-05"}`,
	} {
		if !strings.Contains(text, line) {
			t.Errorf("/metrics lacks %s", line)
		}
	}
	for _, secret := range []string{"anna", "no/such"} {
		if strings.Contains(text, secret) {
			t.Errorf("/metrics has a label from a caller: %s", secret)
		}
	}
}

// TestDecisionLabelsAreBounded counts more permissions than have their own series.
func TestDecisionLabelsAreBounded(t *testing.T) {
	var d decisionCounts
	for i := range maxCountedPermissions + 10 {
		d.forPermission(fmt.Sprint(i)).add(1, 1)
	}
	collected := make(chan prometheus.Metric, 2*maxCountedPermissions)
	d.Collect(collected)
	if n := len(collected); n != maxCountedPermissions+1 {
		t.Errorf("%d series, want %d", n, maxCountedPermissions+1)
	}
}

// TestDecisionsOfAllGoroutinesAreCounted: the stripes add up.
func TestDecisionsOfAllGoroutinesAreCounted(t *testing.T) {
	var d decisionCounts
	var all sync.WaitGroup
	for range 100 {
		all.Go(func() {
			d.forPermission("newsletter/email").add(consent.ReasonConsent, 1)
			d.countAll("newsletter/email", &[maxReasons]uint64{consent.ReasonConsent: 2})
		})
	}
	all.Wait()
	if got := d.snapshot()["newsletter/email"].byReason(); got[consent.ReasonConsent] != 300 ||
		d.total() != 300 {
		t.Errorf("%v, %d in total, want 300 consents", got, d.total())
	}
}

func TestSlowCallsAreLogged(t *testing.T) {
	r := newRig(t)
	m := newCallMetrics(r.server.shared.Logger)
	m.newMethod(interceptors.Unary, "x", "Fast").PostCall(nil, time.Millisecond)
	m.newMethod(interceptors.Unary, "x", "Slow").PostCall(nil, time.Minute)
	wantLog(t, r, "x/Slow")
	if strings.Contains(r.log.String(), "x/Fast") {
		t.Error("a fast call is logged")
	}
}
