package client

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	anna       = "anna@example.com" // has consented to the newsletter
	nobody     = "nobody@example.com"
	newsletter = "newsletter/email"
)

// fixture is a single node, preloaded with a policy and a subject, behind several servers. To
// clients, each server looks like a separate replica with no replication lag.
type fixture struct {
	node    *cluster.Node
	servers []*testServer
}

// testServer is one of a fixture's servers, listening on its own address.
type testServer struct {
	address string
	server  *server.Server
	state   *faultyState
	served  chan error
	stopped sync.Once
}

// faultyState wraps the node's state to inject errors.
type faultyState struct {
	server.State
	mu   sync.Mutex
	fail func(ctx context.Context) error
}

// failWith installs f as a hook that runs before every View call and can make the call fail.
func (s *faultyState) failWith(f func(context.Context) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = f
}

func (s *faultyState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	s.mu.Lock()
	fail := s.fail
	s.mu.Unlock()
	if fail != nil {
		if err := fail(ctx); err != nil {
			return backend.View{}, err
		}
	}
	return s.State.View(ctx, c)
}

// newFixture returns a fixture with a dedicated node.
func newFixture(tb testing.TB, servers int, change ...func(*server.Options)) *fixture {
	tb.Helper()
	node, err := openNode()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := node.Close(); err != nil {
			tb.Error(err)
		}
	})

	r := &fixture{node: node}
	r.fill(tb)
	r.serveAll(tb, servers, change...)
	return r
}

// sharedNode is shared by all read-only fixtures, because starting a node takes longer than most
// tests.
var sharedNode struct {
	sync.Mutex
	*cluster.Node
}

// readOnlyFixture returns a fixture for a test that changes no data.
func readOnlyFixture(tb testing.TB, servers int) *fixture {
	tb.Helper()
	sharedNode.Lock()
	defer sharedNode.Unlock()
	r := &fixture{node: sharedNode.Node}
	if r.node == nil {
		var err error
		if r.node, err = openNode(); err != nil {
			tb.Fatal(err)
		}
		AtExit = append(AtExit, r.node.Close)
		sharedNode.Node = r.node
		r.fill(tb)
	}
	r.serveAll(tb, servers)
	return r
}

// fixtureBound is the staleness bound of all fixtures. It tolerates a busy machine, and tests pass
// it with a jumpingClock.
const fixtureBound = time.Minute

func openNode() (*cluster.Node, error) {
	options := cluster.Options{InMemory: true, MaxStaleness: fixtureBound}
	return cluster.Open(context.Background(), options)
}

// AtExit holds functions that run after all tests and examples.
var AtExit []func() error

// suite runs the tests and then the AtExit functions.
type suite struct{ *testing.M }

func (s suite) Run() int {
	code := s.M.Run()
	for _, f := range AtExit {
		if err := f(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	return code
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(suite{m}) }

func (r *fixture) serveAll(tb testing.TB, servers int, change ...func(*server.Options)) {
	tb.Helper()
	awaitNil(tb, r.node.Ready)
	for range servers {
		r.servers = append(r.servers, r.serve(tb, testnet.FreeAddress(tb), change...))
	}
}

// serve starts a server on an address.
func (r *fixture) serve(
	tb testing.TB, address string, change ...func(*server.Options),
) *testServer {
	tb.Helper()
	s := &testServer{state: &faultyState{State: r.node}, served: make(chan error, 1)}
	o := server.Options{
		State: s.state, Records: r.node, Policies: r.node, Watching: r.node, Ready: r.node.Ready,
		Logger: slog.New(slog.DiscardHandler),
	}
	for _, f := range change {
		f(&o)
	}
	var err error
	if s.server, err = server.New(o); err != nil {
		tb.Fatal(err)
	}
	network, path := "tcp", address
	if socket, found := strings.CutPrefix(address, "unix://"); found {
		network, path = "unix", socket
	} else {
		testnet.WaitFree(tb, address)
	}
	listener, err := (&net.ListenConfig{}).Listen(tb.Context(), network, path)
	if err != nil {
		tb.Fatal(err)
	}
	if s.address = address; network == "tcp" {
		s.address = listener.Addr().String()
	}
	go func() { s.served <- s.server.Serve(listener) }()
	tb.Cleanup(func() { s.stop(tb) })
	return s
}

// stop drains the server. It may be called more than once.
func (s *testServer) stop(tb testing.TB) {
	tb.Helper()
	s.stopped.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := s.server.Drain(ctx); err != nil {
			tb.Error(err)
		}
		if err := <-s.served; err != nil {
			tb.Error(err)
		}
	})
}

// kill closes all connections immediately.
func (s *testServer) kill() {
	s.stopped.Do(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.server.Drain(ctx) // fails if calls are still in flight
		<-s.served
	})
}

// target returns the addresses of all servers.
func (r *fixture) target() string {
	var addresses []string
	for _, s := range r.servers {
		addresses = append(addresses, s.address)
	}
	return strings.Join(addresses, ",")
}

// dial returns a client connected to all servers.
func (r *fixture) dial(tb testing.TB, opts ...Option) *Client {
	tb.Helper()
	return dial(tb, r.target(), opts...)
}

func dial(tb testing.TB, target string, opts ...Option) *Client {
	tb.Helper()
	c, err := Dial(tb.Context(), target,
		append([]Option{WithTimeout(20 * time.Second)}, opts...)...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return c
}

func (r *fixture) fill(tb testing.TB) {
	tb.Helper()
	awaitNil(tb, r.node.Ready)
	document, err := os.ReadFile("../examples/shop/policy.yaml")
	if err != nil {
		tb.Fatal(err)
	}
	for _, tenant := range []string{defaultTenant, "other"} {
		put := backend.PolicyPut{
			Tenant: tenant, RequestID: backend.RequestID(uuid.NewV7()),
			Document: document,
		}
		if _, _, err := r.node.PutPolicy(tb.Context(), put); err != nil {
			tb.Fatal(err)
		}
	}
	scope, at := event.Scope{Permissions: []string{newsletter}}, time.Now().Add(-time.Hour)
	_, err = r.node.Write(tb.Context(), backend.Write{
		Tenant: defaultTenant, RequestID: backend.RequestID(uuid.NewV7()),
		Events: []event.SubjectEvent{
			{Subject: anna, Event: event.Event{
				Kind: event.Granted, OccurredAt: consent.TimeOf(at), Scope: scope,
				Evidence: event.Evidence{
					NoticeVersion: 3, Method: event.MethodWebForm, Source: "test",
					Reference: "forms/1",
				},
			}},
			{
				Subject: anna,
				Event: event.Event{
					Kind: event.Confirmed, OccurredAt: consent.TimeOf(at.Add(time.Minute)),
					Scope: scope,
				},
			},
		},
	})
	if err != nil {
		tb.Fatal(err)
	}
}

// awaitNil waits until f returns nil.
func awaitNil(tb testing.TB, f func() error) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	look := time.NewTicker(time.Millisecond)
	defer look.Stop()
	for f() != nil {
		select {
		case <-look.C:
		case <-ctx.Done():
			tb.Fatal(f())
		}
	}
}

// withdrawal returns a request that withdraws a subject's consent now.
func withdrawal(subject string) *consentv1.WriteEventsRequest {
	return &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		OccurredAt: timestamppb.Now(),
		Scope:      &consentv1.Scope{Permissions: []string{newsletter}},
	}}}
}

// fakeServer starts a gRPC server with the services that register adds.
func fakeServer(tb testing.TB, register func(*grpc.Server)) (address string) {
	tb.Helper()
	listener, err := (&net.ListenConfig{}).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	serveOn(tb, listener, health.NewServer(), register)
	return listener.Addr().String()
}

// fakeMemoryServer is like fakeServer, but uses an in-memory listener so that it works in synctest
// bubbles. It returns the client option that dials the server.
func fakeMemoryServer(tb testing.TB, register func(*grpc.Server)) Option {
	tb.Helper()
	listener := bufconn.Listen(1 << 20)
	serveOn(tb, listener, health.NewServer(), register)
	return WithDialOptions(grpc.WithContextDialer(func(
		ctx context.Context, _ string,
	) (net.Conn, error) {
		return listener.DialContext(ctx)
	}))
}

// serveOn serves services on a listener until the test ends.
func serveOn(
	tb testing.TB, listener net.Listener, ready healthpb.HealthServer, register func(*grpc.Server),
) {
	tb.Helper()
	s := grpc.NewServer()
	healthpb.RegisterHealthServer(s, ready)
	register(s)
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	tb.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil {
			tb.Error(err)
		}
	})
}
