package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/transport"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/timestamppb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const defaultTenant = "default"

const testPolicy = `
notice: {current: 3, min_material: 2}
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10]}
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email:
        bases: [consent, existing_customer]
        double_opt_in: true
      phone:
        bases: [consent]
  recommendations:
    bases: [consent]
    tcf: [1, 3, 4]
    gpc: objection
    channels:
      web:
        expires_after: 30d
  crm_storage:
    bases: [contract]
    necessary_for_contract: true
`

// withoutSignals returns testPolicy without the tcf and gpc settings of the recommendations
// purpose.
func withoutSignals() string {
	return strings.Replace(testPolicy, "    tcf: [1, 3, 4]\n    gpc: objection\n", "", 1)
}

// rig is a server over bufconn with a memory backend.
type rig struct {
	memory      *memoryBackend
	replica     *memoryCluster
	server      *Server
	conn        *grpc.ClientConn
	replicaConn *grpc.ClientConn // the same as conn, unless the server is a sidecar
	permissions consentv1.PermissionServiceClient
	records     consentv1.RecordServiceClient
	policies    consentv1.PolicyServiceClient
	cluster     consentv1.ClusterServiceClient
	watch       consentv1.WatchServiceClient
	callers     consentv1.CallerServiceClient
	discovery   peerv1.DiscoveryServiceClient
	registry    *prometheus.Registry
	log         *safeText
}

// safeText is a log buffer that is safe for concurrent use.
type safeText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *safeText) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *safeText) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// newRig starts a server. The policy of its default tenant is testPolicy.
func newRig(tb testing.TB, change ...func(*Options)) *rig {
	tb.Helper()
	memory := newMemory()
	memory.put(tb, defaultTenant, testPolicy)
	replica := &memoryCluster{memoryBackend: memory, backup: []byte("a backup")}
	r := &rig{
		memory: memory, replica: replica, registry: prometheus.NewRegistry(), log: new(safeText),
	}
	o := Options{
		State: memory, Records: memory, Policies: memory, Cluster: replica, Discovery: replica,
		Watching:   memory,
		Registerer: r.registry, Logger: slog.New(slog.NewTextHandler(r.log, nil)),
	}
	for _, f := range change {
		f(&o)
	}
	if usesSidecar(tb) {
		r.replicaConn = behindSidecar(tb, &o)
	}
	r.server, r.conn = serve(tb, o)
	if r.replicaConn == nil {
		r.replicaConn = r.conn
	}
	// A sidecar doesn't serve DiscoveryService.
	r.discovery = peerv1.NewDiscoveryServiceClient(r.replicaConn)
	r.connect(r.conn)
	return r
}

// behindSidecar starts a replica with o, then rewrites o to configure a sidecar in front of that
// replica. It returns a connection to the replica.
func behindSidecar(tb testing.TB, o *Options) *grpc.ClientConn {
	tb.Helper()
	replica := *o
	replica.Registerer, replica.MaxInFlight, replica.Ready, replica.HTTP = nil, 0, nil, nil
	_, conn := serve(tb, replica)
	o.Upstream = conn
	if o.Callers != nil {
		o.Upstream = asSidecar{conn}
	}
	o.State, o.Records, o.Policies, o.Cluster, o.Discovery =
		&memoryCache{State: o.State}, nil, nil, nil, nil
	o.Watching = nil
	return conn
}

// connect creates clients for the services that both replicas and sidecars provide.
func (r *rig) connect(conn *grpc.ClientConn) {
	r.permissions = consentv1.NewPermissionServiceClient(conn)
	r.records = consentv1.NewRecordServiceClient(conn)
	r.policies = consentv1.NewPolicyServiceClient(conn)
	r.cluster = consentv1.NewClusterServiceClient(conn)
	r.watch = consentv1.NewWatchServiceClient(conn)
	r.callers = consentv1.NewCallerServiceClient(conn)
}

// serve runs a server until the test ends, and returns a connection to it.
func serve(tb testing.TB, o Options) (*Server, *grpc.ClientConn) {
	tb.Helper()
	server := must[*Server](tb)(New(o))
	listener := bufconn.Listen(1 << 20)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	conn := must[*grpc.ClientConn](tb)(grpc.NewClient("passthrough:///rig",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}),
		grpc.WithMaxHeaderListSize(8<<10), // the limit of non-Go clients
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64<<20))))
	tb.Cleanup(func() {
		conn.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := server.Drain(ctx); err != nil {
			tb.Error(err)
		}
		if err := <-served; err != nil {
			tb.Error(err)
		}
	})
	return server, conn
}

// deadAddress returns an address that refuses connections until the test ends. It is the local end
// of a connection, so no other process can listen there in the meantime.
func deadAddress(t *testing.T) string {
	t.Helper()
	listener := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
	conn := must[net.Conn](t)(net.Dial("tcp", listener.Addr().String()))
	t.Cleanup(func() {
		conn.Close()
		listener.Close()
	})
	return conn.LocalAddr().String()
}

func background(tb testing.TB) context.Context {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	tb.Cleanup(cancel)
	return ctx
}

func must[T any](tb testing.TB) func(T, error) T {
	tb.Helper()
	return func(v T, err error) T {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		return v
	}
}

// wantError fails the test unless err is a status with the given code and exactly one ErrorInfo
// with the given reason. The status must have a BadRequest detail if the reason requires one, and
// must not leak the subject id.
func wantError(t *testing.T, err error, code codes.Code, reason string) *status.Status {
	t.Helper()
	if err == nil {
		t.Fatalf("error = nil, want %s", reason)
	}
	var given interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &given) {
		t.Fatalf("error = %v, want a gRPC status with reason %s", err, reason)
	}
	s := given.GRPCStatus()
	wantStatus(t, s, code, reason)
	return s
}

func wantStatus(t *testing.T, s *status.Status, code codes.Code, reason string) {
	t.Helper()
	var infos []*errdetails.ErrorInfo
	var bad *errdetails.BadRequest
	var retry *errdetails.RetryInfo
	for _, detail := range s.Details() {
		switch d := detail.(type) {
		case *errdetails.ErrorInfo:
			infos = append(infos, d)
		case *errdetails.BadRequest:
			bad = d
		case *errdetails.RetryInfo:
			retry = d
		}
	}
	if s.Code() != code || len(infos) != 1 || infos[0].GetReason() != reason ||
		infos[0].GetDomain() != "consentd" {
		t.Errorf("status = %v with details %v, want code %v and one ErrorInfo with reason %s",
			s, infos, code, reason)
	}
	if wants := reason == "INVALID_ARGUMENT" ||
		reason == "INVALID_POLICY"; wants != (len(bad.GetFieldViolations()) > 0) {
		t.Errorf("BadRequest for %s has field violations = %t, want %t: %v",
			reason, !wants, wants, bad)
	}
	wants := reason == "OVERLOADED" || reason == "RESTORING"
	if wants != (retry.GetRetryDelay() != nil) {
		t.Errorf("RetryInfo for %s has a retry delay = %t, want %t: %v",
			reason, !wants, wants, retry)
	}
	if strings.Contains(strings.ToLower(s.Proto().String()), "anna") {
		t.Errorf("status = %v, want it not to contain the subject id", s)
	}
}

// wantViolation fails the test unless err is InvalidArgument with a violation for field.
func wantViolation(t *testing.T, err error, field string) {
	t.Helper()
	s := wantError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	for _, detail := range s.Details() {
		if bad, ok := detail.(*errdetails.BadRequest); ok {
			for _, v := range bad.GetFieldViolations() {
				if v.GetField() == field {
					return
				}
			}
		}
	}
	t.Errorf("status = %v, want a field violation for %s", s.Proto(), field)
}

const anna = "anna@example.org"

func ago(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(-d)) }

// grant returns a GRANTED event with full proof, after applying any modifiers.
func grant(subject, permission string, change ...func(*consentv1.Event)) *consentv1.Event {
	e := &consentv1.Event{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_GRANTED, OccurredAt: ago(time.Hour),
		Scope: &consentv1.Scope{Permissions: []string{permission}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout",
			Reference: "forms/1",
		},
	}
	for _, f := range change {
		f(e)
	}
	return e
}

func eventOf(subject string, kind consentv1.EventKind, permissions ...string) *consentv1.Event {
	return &consentv1.Event{
		Subject: subject, Kind: kind, Scope: &consentv1.Scope{Permissions: permissions},
	}
}

func (r *rig) write(t *testing.T, events ...*consentv1.Event) *consentv1.WriteEventsResponse {
	t.Helper()
	return must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t),
		&consentv1.WriteEventsRequest{Events: events}))
}

func (r *rig) check(t *testing.T, subject string, permissions ...string) *consentv1.CheckResponse {
	t.Helper()
	return must[*consentv1.CheckResponse](t)(r.permissions.Check(
		background(t), &consentv1.CheckRequest{
			Subject: subject, Permissions: permissions,
		}))
}

// reasonOf returns the reason of the only result.
func reasonOf(t *testing.T, r *consentv1.CheckResponse) consentv1.Reason {
	t.Helper()
	if len(r.GetResults()) != 1 || r.GetResults()[0].GetAnswer() == nil {
		t.Fatalf("Check() results = %v, want exactly one answer", r.GetResults())
	}
	return r.GetResults()[0].GetAnswer().GetReason()
}

func (r *rig) checkTenant(
	t *testing.T, tenant, subject string, permissions ...string,
) *consentv1.CheckResponse {
	t.Helper()
	return must[*consentv1.CheckResponse](t)(r.permissions.Check(
		background(t), &consentv1.CheckRequest{
			Tenant: tenant, Subject: subject, Permissions: permissions,
		}))
}

// mustListen listens on a loopback address or a unix socket.
func mustListen(tb testing.TB, address string) net.Listener {
	tb.Helper()
	listener, err := transport.Listen(background(tb), address, transport.ListenOptions{})
	return must[net.Listener](tb)(listener, err)
}

// mustTLS returns the credentials of a server. The caller closes them.
func mustTLS(tb testing.TB, o transport.TLSOptions) *transport.TLS {
	tb.Helper()
	return must[*transport.TLS](tb)(transport.NewTLS(o))
}
