package server

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/ops"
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
	server := httptest.NewServer(ops.NewHandler(ops.Options{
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
			t.Errorf("/metrics does not contain %s", line)
		}
	}
	for _, secret := range []string{"anna", "no/such"} {
		if strings.Contains(text, secret) {
			t.Errorf("/metrics contains %q, want no client input in labels", secret)
		}
	}
}

// TestChecksAreTimed checks that latency is recorded for one unary check and three streamed checks,
// one of which may block.
func TestChecksAreTimed(t *testing.T) {
	r := newRig(t)
	r.check(t, anna, "crm_storage")
	stream := must[consentv1.PermissionService_StreamCheckClient](t)(r.permissions.StreamCheck(
		background(t),
	))
	good := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	message := ask(0, &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{"crm_storage"},
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	})
	message.Also = []*consentv1.StreamCheckRequest{ask(1, good), ask(2, good)}
	if err := stream.Send(message); err != nil {
		t.Fatal(err)
	}
	for answered := 0; answered < 3; {
		answered += 1 + len(must[*consentv1.StreamCheckResponse](t)(stream.Recv()).GetAlso())
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err == nil {
		t.Error("Recv() after CloseSend succeeded, want the end of the stream")
	}
	if text := r.metrics(t); !strings.Contains(text, "\nconsentd_check_seconds_count 4\n") {
		t.Errorf("want consentd_check_seconds_count 4, got metrics:\n%s", text)
	}
}

// TestStatusHasLoad checks that the cluster status reports the load from an authenticated caller.
func TestStatusHasLoad(t *testing.T) {
	r := newRig(t, withCallers(t))
	r.server.shared.load.Sample(time.Now())
	if err := r.checkAs(as(background(t), "check")); err != nil {
		t.Fatal(err)
	}
	status := must[*consentv1.GetClusterStatusResponse](t)(r.cluster.GetClusterStatus(
		as(background(t), "operate"), &consentv1.GetClusterStatusRequest{},
	))
	if status.GetCheckP99().AsDuration() <= 0 ||
		status.GetCallerLoads()[0].GetName() != "check" {
		t.Errorf("GetClusterStatus() = %v, want a positive p99 and load for the caller \"check\"",
			status)
	}
}

func fetch(t *testing.T, server *httptest.Server, path string) (int, string) {
	t.Helper()
	reply, err := server.Client().Get(server.URL + path)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body := must[[]byte](t)(io.ReadAll(reply.Body))
	server.Client().CloseIdleConnections()
	return reply.StatusCode, string(body)
}
