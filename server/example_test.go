package server_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server"
	"github.com/prometheus/client_golang/prometheus"
)

// unreadyState is a State that is never ready. A real replica uses its cluster.Node instead.
type unreadyState struct{}

func (unreadyState) View(context.Context, consent.Consistency) (backend.View, error) {
	return backend.View{}, consent.ErrNotReady
}

func (unreadyState) Record(
	context.Context, *policy.Tenant, string, *rules.Buffer,
) (rules.Record, error) {
	return nil, consent.ErrNotReady
}

// A server handles calls on its listeners until it is drained.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	s, err := server.New(server.Options{State: unreadyState{}})
	if err != nil {
		fmt.Println(err)
		return
	}
	listener, err := server.Listen(ctx, "127.0.0.1:0", server.ListenOptions{})
	if err != nil {
		fmt.Println(err)
		return
	}
	served := make(chan error)
	go func() { served <- s.Serve(listener) }()
	fmt.Println("drained:", s.Drain(ctx))
	fmt.Println("served:", <-served)
	// Output:
	// drained: <nil>
	// served: <nil>
}

// Listen rejects addresses that are reachable from other machines, unless they are explicitly
// allowed.
func ExampleListen() {
	_, err := server.Listen(context.Background(), "0.0.0.0:0", server.ListenOptions{})
	fmt.Println(err)
	// Output:
	// listening on 0.0.0.0:0: other machines can reach this address, so it requires authentication and TLS: listen on 127.0.0.1, [::1] or a unix socket, or allow it explicitly
}

// The readiness probe returns the reason why a process isn't ready.
func ExampleOpsHandler() {
	ops := server.OpsHandler(server.OpsOptions{
		Gatherer: prometheus.NewRegistry(),
		Ready:    func() error { return consent.ErrNotReady },
	})
	reply := httptest.NewRecorder()
	ops.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, "/readyz", http.NoBody))
	fmt.Println(reply.Code, reply.Body)
	// Output: 503 not ready yet: try again
}

// exampleReplica is a stub PeerBackend. A real replica uses its cluster.Node instead.
type exampleReplica struct{ server.PeerBackend }

func (exampleReplica) Term(context.Context) (uint64, error) { return 7, nil }

// Propose rejects commands, because this replica isn't the leader.
func (exampleReplica) Propose(context.Context, [][]byte) ([][]byte, error) {
	return nil, fmt.Errorf("%w: a new one is being elected", consent.ErrNoLeader)
}

// Replicas call each other over connections dialed by package cluster. Errors from a remote replica
// can be matched with errors.Is.
func ExampleNewPeers() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	s, err := server.NewPeerServer(server.PeerServerOptions{Backend: exampleReplica{}})
	if err != nil {
		fmt.Println(err)
		return
	}
	served := make(chan error)
	go func() { served <- s.Serve(listener) }()
	peers := server.NewPeers(func(ctx context.Context, _, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
	other := server.Peer{ID: "b", Address: listener.Addr().String()}

	fmt.Println(peers.Term(ctx, other))
	_, err = peers.Propose(ctx, other, [][]byte{[]byte("a command")})
	fmt.Println("no leader:", errors.Is(err, consent.ErrNoLeader), "- unreached:",
		errors.Is(err, consent.ErrUnreached))
	fmt.Println("stopped:", errors.Join(s.Stop(ctx), <-served))
	fmt.Println("closed:", peers.Close())
	// Output:
	// 7 <nil>
	// no leader: true - unreached: false
	// stopped: <nil>
	// closed: <nil>
}
