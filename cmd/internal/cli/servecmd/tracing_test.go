package servecmd

import (
	"context"
	"encoding/hex"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// collector is a fake OTLP trace collector. If hangs is set, it never responds.
type collector struct {
	coltracepb.UnimplementedTraceServiceServer
	url   string
	hangs bool

	mu       sync.Mutex
	received []*tracepb.ResourceSpans
}

func startCollector(t *testing.T, hangs bool) *collector {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &collector{url: "http://" + listener.Addr().String(), hangs: hangs}
	s := grpc.NewServer()
	coltracepb.RegisterTraceServiceServer(s, c)
	go s.Serve(listener)
	t.Cleanup(s.Stop)
	return c
}

// Export implements the OTLP trace service.
func (c *collector) Export(
	ctx context.Context, r *coltracepb.ExportTraceServiceRequest,
) (*coltracepb.ExportTraceServiceResponse, error) {
	if c.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received = append(c.received, r.GetResourceSpans()...)
	return new(coltracepb.ExportTraceServiceResponse), nil
}

// spans returns "service: name kind" for each span, ordered by start time, and a text dump of all
// received data.
func (c *collector) spans(traceID string) (names []string, all string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	type started struct {
		at   uint64
		name string
	}
	var found []started
	for _, r := range c.received {
		all += r.String()
		service := ""
		for _, a := range r.GetResource().GetAttributes() {
			if a.GetKey() == "service.name" {
				service = a.GetValue().GetStringValue()
			}
		}
		for _, scope := range r.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				if traceID == "" || hex.EncodeToString(s.GetTraceId()) == traceID {
					found = append(found, started{s.GetStartTimeUnixNano(), fmt.Sprintf(
						"%s: %s %s", service, s.GetName(),
						strings.TrimPrefix(s.GetKind().String(), "SPAN_KIND_"),
					)})
				}
			}
		}
	}
	slices.SortStableFunc(found, func(a, b started) int { return int(a.at) - int(b.at) })
	for _, s := range found {
		names = append(names, s.name)
	}
	return names, all
}

const (
	sampledTrace   = "0af7651916cd43dd8448eb211c80319c"
	unsampledTrace = "1af7651916cd43dd8448eb211c80319c"
)

// withTrace returns an outgoing context that carries a trace ID and the caller's sampling decision.
func withTrace(ctx context.Context, traceID, flags string) context.Context {
	return metadata.AppendToOutgoingContext(ctx,
		"traceparent", "00-"+traceID+"-b7ad6b7169203331-"+flags,
		"tracestate", "shop="+strings.ReplaceAll(clitest.Subject, "@", "-"),
		"baggage", "who="+clitest.Subject, "authorization", "Bearer cd_secret")
}

// TestTraceThroughSidecar sends a check that misses the sidecar's cache, a failing request, and
// requests that aren't traced. The spans are flushed when the processes stop.
func TestTraceThroughSidecar(t *testing.T) {
	t.Parallel()
	c := startCollector(t, false)
	flags := []string{"--trace-endpoint", c.url, "--trace-sample-ratio", "0"}
	replica := clitest.Checked.Replica(t, filepath.Join(clitest.ShortDir(t), "data"), flags...)
	recordConsent(t, replica.Addr)
	sidecar := clitest.Checked.Sidecar(t, replica.Addr, flags...)
	conn := clitest.Dial(t, sidecar.Addr)
	ctx := withTrace(t.Context(), sampledTrace, "01")
	if got := checkConsent(ctx, conn); got != "ALLOW" {
		t.Errorf("sampled checkConsent() = %s, want ALLOW", got)
	}
	if got := checkConsent(withTrace(t.Context(), unsampledTrace, "00"), conn); got != "ALLOW" {
		t.Errorf("unsampled checkConsent() = %s, want ALLOW", got)
	}
	checkConsent(t.Context(), conn)
	if _, err := consentv1.NewRecordServiceClient(conn).GetRecord(
		ctx, &consentv1.GetRecordRequest{Subject: clitest.Subject, Tenant: clitest.Subject},
	); err == nil {
		t.Error("GetRecord() for a tenant without a policy succeeded, want an error")
	}
	if err := conn.Invoke(ctx, "/"+clitest.Subject+"/Check", new(healthpb.HealthCheckRequest),
		new(healthpb.HealthCheckResponse)); err == nil {
		t.Error("Invoke(unknown method) succeeded, want an error")
	}
	if _, err := healthpb.NewHealthClient(conn).Check(ctx, nil); err != nil {
		t.Error(err)
	}
	sidecar.Stop(t)
	replica.Stop(t)

	names, all := c.spans("")
	want := []string{
		"consentd-sidecar: consent.v1.PermissionService/Check SERVER",
		"consentd-sidecar: consent.v1.RecordService/GetRecord SERVER",
		"consentd-sidecar: consent.v1.RecordService/GetRecord CLIENT",
		"consentd: consent.v1.RecordService/GetRecord SERVER",
	}
	if !slices.Equal(names, want) {
		t.Errorf("got spans:\n%s\nwant:\n%s", strings.Join(names, "\n"), strings.Join(want, "\n"))
	}
	if one, _ := c.spans(sampledTrace); len(one) != len(names) {
		t.Errorf("got %d spans with the caller's trace ID, want %d", len(one), len(names))
	}
	// The last string is part of the GetRecord error message.
	for _, secret := range []string{"anna", "example.com", "cd_secret", "apply a policy"} {
		if strings.Contains(all, secret) {
			t.Errorf("exported spans leak %q:\n%s", secret, all)
		}
	}
}

// TestTracesNameTheServer checks that traces include a replica's node ID, a sidecar's hostname, and
// the address of the HTTP listener.
func TestTracesNameTheServer(t *testing.T) {
	t.Parallel()
	c, dir := startCollector(t, false), clitest.ShortDir(t)
	flags := []string{"--trace-endpoint", c.url, "--trace-sample-ratio", "1"}
	socket := filepath.Join(dir, "http.sock")
	replica := clitest.Plain.Replica(t, filepath.Join(dir, "data"), append(flags,
		"--node-id", "replica-7", "--http-listen", "unix://"+socket)...)
	sidecar := clitest.Plain.Sidecar(t, replica.Addr, flags...)
	checkConsent(t.Context(), clitest.Dial(t, sidecar.Addr))
	transport := &http.Transport{DialContext: func(
		ctx context.Context, _, _ string,
	) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	reply, err := (&http.Client{Transport: transport}).Get("http://localhost/v1/policies")
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	sidecar.Stop(t)
	replica.Stop(t)
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	_, all := c.spans("")
	for _, name := range []string{"replica-7", host, socket} {
		if !strings.Contains(all, `string_value:"`+name+`"`) {
			t.Errorf("exported traces are missing the attribute value %q:\n%s", name, all)
		}
	}
	if strings.Contains(all, "bufconn") {
		t.Errorf("exported traces contain \"bufconn\", want the real listen address:\n%s", all)
	}
}

// TestTraceOfWrites sends one write to the leader and one to a follower. The spans must show
// forwarding to the leader, the log sync and replication to a quorum.
func TestTraceOfWrites(t *testing.T) {
	t.Parallel()
	spans := startCollector(t, false)
	c := clitest.Checked.NewCluster(t)
	for range 3 {
		c.Add(t, "--bootstrap-expect", "3", "--trace-endpoint", spans.url)
	}
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--join", strings.Join(c.Addrs(), ","))
		m.Launch(t)
	}
	for _, m := range c.Members {
		m.WaitReady(t)
	}
	leader := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3)).Leader
	atLeader := []string{"queue", "sync log", "replicate", "apply"}
	writes := []struct {
		trace string
		at    *clitest.Member
		steps []string
	}{
		{sampledTrace, c.Member(t, leader), atLeader},
		{unsampledTrace, c.Except(leader)[0], append([]string{"queue", "forward"}, atLeader...)},
	}
	for _, write := range writes {
		if _, err := consentv1.NewRecordServiceClient(clitest.Dial(t, write.at.Addr)).WriteEvents(
			withTrace(t.Context(), write.trace, "01"), &consentv1.WriteEventsRequest{
				Events: []*consentv1.Event{{
					Subject: clitest.Subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
					Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
				}},
			}); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		m.Stop(t)
	}
	for _, write := range writes {
		want := []string{"consentd: consent.v1.RecordService/WriteEvents SERVER"}
		for _, step := range write.steps {
			want = append(want, "consentd: "+step+" INTERNAL")
		}
		if got, _ := spans.spans(write.trace); !slices.Equal(got, want) {
			t.Errorf("spans of a write to %s (leader %s) = %q, want %q",
				write.at.ID, leader, got, want)
		}
	}
}

// TestTraceSampling samples half of the requests and checks that every sampled trace is
// complete.
func TestTraceSampling(t *testing.T) {
	t.Parallel()
	c := startCollector(t, false)
	flags := []string{"--trace-endpoint", c.url, "--trace-sample-ratio", "0.5"}
	replica := clitest.Plain.Replica(t, filepath.Join(clitest.ShortDir(t), "data"), flags...)
	sidecar := clitest.Plain.Sidecar(t, replica.Addr, flags...)
	conn := clitest.Dial(t, sidecar.Addr)
	const calls = 200
	for i := range calls {
		if _, err := consentv1.NewRecordServiceClient(conn).GetRecord(t.Context(),
			&consentv1.GetRecordRequest{Subject: fmt.Sprintf("%d@example.com", i)}); err != nil {
			t.Fatal(err)
		}
	}
	sidecar.Stop(t)
	replica.Stop(t)
	counts := map[string]int{}
	names, _ := c.spans("")
	for _, name := range names {
		if strings.Contains(name, "GetRecord") {
			counts[name]++
		}
	}
	for name, n := range counts {
		if n < calls/4 || n > calls*3/4 || n != counts[names[len(names)-1]] {
			t.Errorf("%d of %d requests have span %q, want about half and equal counts for all "+
				"spans: %v", n, calls, name, counts)
		}
	}
	if len(counts) != 3 {
		t.Errorf("span counts = %v, want 3 distinct spans", counts)
	}
}

// TestCollectorUnavailable traces every request while the collector is unreachable or hanging, and
// sends enough checks to overflow the span queue. The failure may be logged at most once. TestMain
// sets the export timeout to an hour, so the test fails if a check or shutdown blocks on an export.
func TestCollectorUnavailable(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, url := range map[string]string{
		"away": "http://" + testnet.FreeAddress(t), "hanging": startCollector(t, true).url,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			replica := clitest.Plain.Replica(t, filepath.Join(clitest.ShortDir(t), "data"),
				"--trace-endpoint", url, "--trace-sample-ratio", "1", "--drain-timeout", "1h")
			conn := clitest.Dial(t, replica.Addr)
			for range 3000 {
				if got := checkConsent(t.Context(), conn); got != "DENY" {
					t.Fatalf("checkConsent() = %s, want DENY", got)
				}
			}
			replica.Signal(t, syscall.SIGTERM)
			select {
			case <-replica.Log.Done:
			case <-time.After(clitest.Timeout):
				t.Error("timed out waiting for shutdown with an unavailable trace collector")
				replica.Kill(t)
				return
			}
			if code := replica.Wait(t); code != cli.ExitDone {
				t.Errorf("exit code after SIGTERM = %d, want 0", code)
			}
			if n := strings.Count(replica.Log.Text.String(), "failed to send traces"); n > 1 {
				t.Errorf("got %d \"failed to send traces\" log lines, want at most 1:\n%s",
					n, replica.Log.Text.String())
			}
		})
	}
}
