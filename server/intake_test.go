package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/gateway"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
)

// roundCounter is an intake.Scheduler that counts the rounds of paced calls.
type roundCounter struct {
	rounds atomic.Int64
	held   atomic.Pointer[chan struct{}] // if set, rounds wait until it is closed
}

func (c *roundCounter) YieldToNetwork() {
	c.rounds.Add(1)
	if held := c.held.Load(); held != nil {
		<-*held
	}
}

// hold keeps rounds from beginning until the returned function is called.
func (c *roundCounter) hold() (release func()) {
	held := make(chan struct{})
	c.held.Store(&held)
	return func() { close(held) }
}

// socketKind describes a gRPC connection, and the types in the peer of its calls.
type socketKind struct {
	name           string
	isUnix, hasTLS bool
	peerTypes      string
}

var socketKinds = []socketKind{
	{"TCP", false, false, "*net.TCPAddr *net.TCPAddr insecure.info"},
	{"TLS", false, true, "*net.TCPAddr *net.TCPAddr *transport.ConnInfo"},
	{"Unix", true, false, "*net.UnixAddr *net.UnixAddr insecure.info"},
	{"Unix with TLS", true, true, "*net.UnixAddr *net.UnixAddr *transport.ConnInfo"},
}

// intakeRig is a server on real sockets with a fake scheduler. Each client uses one connection.
type intakeRig struct {
	httpRig
	scheduler *roundCounter
	dial      func() *grpc.ClientConn
}

func newIntakeRig(t *testing.T, kind socketKind, change ...func(*Options)) *intakeRig {
	t.Helper()
	memory := newMemory()
	memory.put(t, defaultTenant, testPolicy)
	o := Options{
		State: memory, Records: memory, Policies: memory,
		HTTP: &HTTPOptions{Listener: mustListen(t, "127.0.0.1:0")},
	}

	scheme, address := "passthrough:///", "127.0.0.1:0"
	if kind.isUnix {
		scheme, address = "unix://", "unix://"+testnet.SocketPath(t)
	}
	listener := mustListen(t, address)
	creds := insecure.NewCredentials()
	if kind.hasTLS {
		o.TransportCredentials, creds = newCredentials(t)
	}
	for _, f := range change {
		f(&o)
	}

	r := &intakeRig{scheduler: new(roundCounter)}
	r.rig = &rig{memory: memory, server: must[*Server](t)(newServer(o, r.scheduler))}
	served := make(chan error, 1)
	go func() { served <- r.server.Serve(listener) }()
	t.Cleanup(func() {
		if err := r.server.Drain(background(t)); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})

	r.url = "http://" + o.HTTP.Listener.Addr().String()
	r.client = &http.Client{Transport: &http.Transport{MaxConnsPerHost: 1}}
	t.Cleanup(r.client.CloseIdleConnections)
	r.dial = func() *grpc.ClientConn {
		conn := must[*grpc.ClientConn](t)(grpc.NewClient(scheme+listener.Addr().String(),
			grpc.WithTransportCredentials(creds)))
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	r.conn = r.dial()
	r.rig.connect(r.conn)
	return r
}

// newCredentials returns matching TLS credentials.
func newCredentials(t *testing.T) (server, client credentials.TransportCredentials) {
	t.Helper()
	ca := testca.New(t)
	files := ca.Issue(t, "api.example.org")
	secured := mustTLS(t, transport.TLSOptions{Cert: files.Cert, Key: files.Key})
	t.Cleanup(func() { secured.Close() })

	trusted := x509.NewCertPool()
	trusted.AddCert(ca.Certificate)
	return secured, credentials.NewTLS(&tls.Config{RootCAs: trusted, ServerName: "api.example.org"})
}

// peerRecorder is a stats.Handler that records the types in the peers of connections and calls.
type peerRecorder struct {
	payloadRecorder
	ofConn, ofCall atomic.Value
}

func (p *peerRecorder) TagConn(ctx context.Context, info *stats.ConnTagInfo) context.Context {
	from, _ := peer.FromContext(ctx)
	p.ofConn.Store(fmt.Sprintf("%T %T %T", info.LocalAddr, info.RemoteAddr, from.AuthInfo))
	return ctx
}

// HandleRPC reads the context that the interceptors and the handler get too.
func (p *peerRecorder) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if header, ok := event.(*stats.InHeader); ok {
		from, _ := peer.FromContext(ctx)
		p.ofCall.Store(fmt.Sprintf("%T %T %T", header.LocalAddr, from.Addr, from.AuthInfo))
	}
}

func TestStatsHandlerSeesStandardPeers(t *testing.T) {
	for _, kind := range socketKinds {
		t.Run(kind.name, func(t *testing.T) {
			recorder := new(peerRecorder)
			r := newIntakeRig(t, kind, func(o *Options) { o.StatsHandler = recorder })
			r.check(t, anna, "crm_storage")

			ofConn, ofCall := recorder.ofConn.Load(), recorder.ofCall.Load()
			if ofConn != kind.peerTypes || ofCall != kind.peerTypes {
				t.Errorf("peer types = %q for the connection and %q for the call, want %q",
					ofConn, ofCall, kind.peerTypes)
			}
		})
	}
}

// repeats is the number of calls or messages in a test: several rounds with GOMAXPROCS=1.
const repeats = 100

const (
	checkJSON   = `{"subject": "` + anna + `", "permissions": ["crm_storage"]}`
	segmentJSON = `{"segment": {"permission": "crm_storage"}}` + "\n"
	chunkJSON   = `{"subjects": {"ids": ["` + anna + `"]}}` + "\n"
)

// traffic is a kind of request, and whether a replica paces it.
type traffic struct {
	name    string
	isPaced bool
	send    func(*testing.T, *intakeRig)
}

// repeated returns a function that calls send many times.
func repeated(send func(*testing.T, *intakeRig)) func(*testing.T, *intakeRig) {
	return func(t *testing.T, r *intakeRig) {
		t.Helper()
		for range repeats {
			send(t, r)
		}
	}
}

func sendCheck(t *testing.T, r *intakeRig) {
	t.Helper()
	r.check(t, anna, "crm_storage")
}

func sendBatch(t *testing.T, r *intakeRig) {
	t.Helper()
	must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(background(t),
		&consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   []*consentv1.CheckQuestion{{Subject: anna}},
		}))
}

func sendList(t *testing.T, r *intakeRig) {
	t.Helper()
	sendChunks(t, r, 1)
}

// sendChunks sends a segment with one id in each chunk.
func sendChunks(t *testing.T, r *intakeRig, chunks int) {
	t.Helper()
	stream := must[consentv1.PermissionService_CheckSegmentClient](t)(
		r.permissions.CheckSegment(background(t)))
	send := func(request *consentv1.CheckSegmentRequest) {
		if err := stream.Send(request); err != nil {
			t.Fatal(err)
		}
	}

	send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
		Segment: &consentv1.Segment{Permission: "crm_storage"},
	}})
	for range chunks {
		send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Subjects{
			Subjects: &consentv1.SubjectList{Ids: []string{anna}},
		}})
		must[*consentv1.CheckSegmentResponse](t)(stream.Recv())
	}

	_ = stream.CloseSend() // Recv reports an error
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		t.Fatalf("Recv() after the last chunk = %v, want EOF", err)
	}
}

func sendOptOut(t *testing.T, r *intakeRig) {
	t.Helper()
	r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/email"))
}

func sendProbe(t *testing.T, r *intakeRig) {
	t.Helper()
	must[*healthpb.HealthCheckResponse](t)(
		healthpb.NewHealthClient(r.conn).Check(background(t), new(healthpb.HealthCheckRequest)))
}

func sendStream(t *testing.T, r *intakeRig) {
	t.Helper()
	stream, err := r.permissions.StreamCheck(background(t))
	if err != nil {
		t.Fatal(err)
	}

	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	for id := range uint64(repeats) {
		if err := stream.Send(ask(id, check)); err != nil {
			t.Fatal(err)
		}
		must[*consentv1.StreamCheckResponse](t)(stream.Recv())
	}
}

// overHTTP returns a function that sends a request, which must succeed.
func overHTTP(method, path, body string) func(*testing.T, *intakeRig) {
	return func(t *testing.T, r *intakeRig) {
		t.Helper()
		reply, text := r.do(t, r.request(t, method, path, body))
		if reply.StatusCode != http.StatusOK {
			t.Fatalf("%s %s = %s %s, want 200", method, path, reply.Status, text)
		}
	}
}

var (
	sendHTTPCheck = overHTTP(http.MethodPost, "/v1/check", checkJSON)
	sendHTTPProbe = overHTTP(http.MethodGet, "/readyz", "")

	sendHTTPOptOut = overHTTP(http.MethodPost, "/v1/events", `{"events": [{"subject": "`+anna+
		`", "kind": "EVENT_KIND_WITHDRAWN", "scope": {"permissions": ["newsletter/email"]}}]}`)
)

var grpcTraffic = []traffic{
	{"checks", true, repeated(sendCheck)},
	{"batches", true, repeated(sendBatch)},
	{"lists", true, repeated(sendList)},
	{"segment", false, func(t *testing.T, r *intakeRig) {
		t.Helper()
		sendChunks(t, r, repeats)
	}},
	{"opt-outs", false, repeated(sendOptOut)},
	{"probes", false, repeated(sendProbe)},
	{"stream", false, sendStream},
	{"stream after a check", false, func(t *testing.T, r *intakeRig) {
		t.Helper()
		sendCheck(t, r)
		sendStream(t, r)
	}},
}

var httpTraffic = []traffic{
	{"checks", true, repeated(sendHTTPCheck)},
	{"batches", true, repeated(overHTTP(http.MethodPost, "/v1/checks",
		`{"permissions": ["crm_storage"], "questions": [{"subject": "`+anna+`"}]}`))},
	{"lists", true, repeated(overHTTP(http.MethodPost, "/v1/segments", segmentJSON+chunkJSON))},
	{"segment", false, overHTTP(http.MethodPost, "/v1/segments",
		segmentJSON+strings.Repeat(chunkJSON, repeats))},
	{"forward auth", true, repeated(func(t *testing.T, r *intakeRig) {
		t.Helper()
		const path = gateway.ForwardAuthPath + "?permission=crm_storage"
		request := r.request(t, http.MethodGet, path, "")
		request.Header.Set(gateway.SubjectHeader, anna)
		r.do(t, request)
	})},
	{"connections", true, repeated(func(t *testing.T, r *intakeRig) {
		t.Helper()
		request := r.request(t, http.MethodGet, "/livez", "")
		request.Close = true
		r.do(t, request)
	})},
	{"opt-outs", false, repeated(sendHTTPOptOut)},
	{"probes", false, repeated(sendHTTPProbe)},
	{"stream", false, overHTTP(http.MethodPost, "/v1/checks:stream",
		strings.Repeat(`{"check": `+checkJSON+"}\n", repeats))},
}

func TestReplicaPacesOnlyCallsWithChecks(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	run := func(name string, kind socketKind, sent traffic) {
		t.Run(name+"/"+sent.name, func(t *testing.T) {
			r := newIntakeRig(t, kind)
			sent.send(t, r)

			// Unpaced traffic may need one round, for its HTTP connection or its only check.
			rounds := r.scheduler.rounds.Load()
			if isPaced := rounds > 1; isPaced != sent.isPaced {
				t.Errorf("paced = %t with %d rounds, want %t", isPaced, rounds, sent.isPaced)
			}
		})
	}

	for _, kind := range socketKinds {
		for _, sent := range grpcTraffic {
			run(kind.name, kind, sent)
		}
	}
	for _, sent := range httpTraffic {
		run("HTTP", socketKinds[0], sent)
	}
}

func TestSidecarPacesNothing(t *testing.T) {
	r := newIntakeRig(t, socketKinds[0], func(o *Options) { behindSidecar(t, o) })
	for _, sent := range append(grpcTraffic, httpTraffic...) {
		sent.send(t, r)
	}

	if rounds := r.scheduler.rounds.Load(); rounds != 0 {
		t.Errorf("rounds = %d, want 0", rounds)
	}
}

// blockChecks sends checks on a connection of their own, until that connection waits for a round.
// The round begins when the test ends.
func (r *intakeRig) blockChecks(t *testing.T) {
	t.Helper()
	before := r.scheduler.rounds.Load()
	t.Cleanup(r.scheduler.hold())

	ctx, cancel := context.WithCancel(background(t))
	defer cancel()
	client := consentv1.NewPermissionServiceClient(r.dial())
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	go func() {
		for ctx.Err() == nil {
			_, _ = client.Check(ctx, check)
		}
	}()

	testwait.For(t, "a check to wait", func() bool { return r.scheduler.rounds.Load() > before })
}

func TestOtherCallsPassWaitingChecks(t *testing.T) {
	r := newIntakeRig(t, socketKinds[0])
	sendHTTPProbe(t, r) // opens the HTTP connection
	r.blockChecks(t)

	for _, send := range []func(*testing.T, *intakeRig){
		sendOptOut, sendProbe, sendStream, sendHTTPOptOut, sendHTTPProbe,
	} {
		send(t, r)
	}
}

func TestDrainReleasesWaitingChecks(t *testing.T) {
	r := newIntakeRig(t, socketKinds[0])
	r.blockChecks(t)

	var isAdmitted atomic.Bool
	go func() {
		r.server.intake.AdmitHTTPConnection()
		isAdmitted.Store(true)
	}()
	go func() { _ = r.server.Drain(background(t)) }() // the rig's cleanup checks the result
	testwait.For(t, "the drain to release a waiter", isAdmitted.Load)
}

// TestExpiredCheckIsNotDecoded sends a malformed check, so a decoder would count it as invalid.
func TestExpiredCheckIsNotDecoded(t *testing.T) {
	r := newHTTPRig(t)
	request := r.request(t, http.MethodPost, "/v1/check", "{")
	request.Header.Set("Grpc-Timeout", "1n")

	r.do(t, request)
	wantCounted(t, r.server, r.registry, counted{"check failed DEADLINE_EXCEEDED": 1})
}
