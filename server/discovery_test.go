package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/peerrpc"
	"github.com/consentd/consentd/server/transport"
)

// TestDiscoveryRoundTrip calls the discovery RPCs over TCP and over a unix socket.
func TestDiscoveryRoundTrip(t *testing.T) {
	r := newRig(t)
	tcp := mustListen(t, "127.0.0.1:0")
	socket := "unix://" + testnet.SocketPath(t)
	unix := mustListen(t, socket)
	addresses := []string{tcp.Addr().String(), socket}
	served := make(chan error, 1)
	server := must[*Server](t)(New(Options{State: r.memory, Discovery: r.replica}))
	go func() { served <- server.Serve(tcp, unix) }()
	peers := peerrpc.NewClient(peerrpc.ClientOptions{})
	for _, address := range addresses {
		if reply := must[*peerv1.IntroduceResponse](t)(peers.Introduce(
			background(t), address,
		)); reply.GetNodeId() != "b" {
			t.Errorf("Introduce(%s) = %v, want node id b", address, reply)
		}
		if err := peers.Promise(background(t), address, &peerv1.PromiseRequest{
			FounderId: "a", ClusterId: "one", KeyCheck: []byte{1},
		}); err != nil {
			t.Error(err)
		}
		reply := must[*peerv1.EnrolResponse](t)(peers.Enrol(
			background(t), address, &peerv1.EnrolRequest{
				NodeId: "a", Address: "localhost:1", KeyCheck: []byte{1},
			}))
		if reply.GetClusterId() != "one" {
			t.Errorf("Enrol() = %v, want cluster id \"one\"", reply)
		}
	}
	r.memory.failWith(func(string) error {
		return fmt.Errorf("%w: it is bound to c", consent.ErrMembership)
	})
	err := peers.Promise(background(t), addresses[0], &peerv1.PromiseRequest{
		FounderId: "a", ClusterId: "one", KeyCheck: []byte{1},
	})
	if !errors.Is(err, consent.ErrMembership) ||
		!strings.Contains(err.Error(), "it is bound to c") {
		t.Errorf("Promise() = %v, want ErrMembership with the backend's message", err)
	}
	if err := errors.Join(server.Drain(background(t)), <-served, peers.Close()); err != nil {
		t.Error(err)
	}
	if _, err := peers.Introduce(background(t), addresses[0]); err == nil ||
		!strings.Contains(err.Error(), addresses[0]) {
		t.Errorf("Introduce(stopped server) = %v, want an error containing the address", err)
	}
}

// TestDiscoveryIsAnsweredBeforeReady checks that the discovery, status and join RPCs work before
// the server is ready.
func TestDiscoveryIsAnsweredBeforeReady(t *testing.T) {
	r := newRig(t, func(o *Options) { o.Ready = func() error { return consent.ErrNotReady } })
	for _, name := range []string{
		"Introduce", "Promise", "Enrol", "GetClusterStatus", "JoinCluster",
	} {
		if err := everyClusterCall(
			r, "b", "localhost:1", "check",
		)[name](background(t)); err != nil {
			t.Errorf("%s() before the server is ready = %v, want nil", name, err)
		}
	}
}

// peerTLS returns the certificates of a replica.
func peerTLS(t *testing.T, ca *testca.CA, id string) transport.PeerTLS {
	t.Helper()
	mux := must[*cluster.PeerMux](t)(cluster.OpenPeerMux(t.Context(), cluster.PeerMuxOptions{
		Listen: "127.0.0.1:0", TLS: (*cluster.TLSFiles)(ca.Issue(t, id)),
	}))
	t.Cleanup(func() { mux.Close() })
	return mux
}

// TestDiscoveryAuthentication tests mutual TLS authentication of discovery calls between replicas.
func TestDiscoveryAuthentication(t *testing.T) {
	ca, foreign := testca.New(t), testca.New(t)
	api := testca.New(t).Issue(t, "api")
	tests := []struct {
		name   string
		server *transport.TLSOptions // nil: no TLS
		far    bool
		client transport.ReplicaDialer
		want   string // error substring; empty if the call succeeds
	}{
		{name: "mutual TLS", far: true,
			server: &transport.TLSOptions{
				Cert: api.Cert, Key: api.Key, Replicas: peerTLS(t, ca, "b"),
			},
			client: transport.ReplicaDialer{TLS: peerTLS(t, ca, "a"), RequireTLS: true}},
		{name: "a server for replicas alone", far: true,
			server: &transport.TLSOptions{Replicas: peerTLS(t, ca, "b")},
			client: transport.ReplicaDialer{TLS: peerTLS(t, ca, "a"), RequireTLS: true}},
		{name: "a foreign caller", far: true,
			server: &transport.TLSOptions{Replicas: peerTLS(t, ca, "b")},
			client: transport.ReplicaDialer{TLS: peerTLS(t, foreign, "a")},
			want:   "unknown authority"},
		{name: "an unproven caller of this machine",
			server: &transport.TLSOptions{Replicas: peerTLS(t, ca, "b")},
			want:   "only replicas may call"},
		{name: "an unproven caller of another", far: true,
			server: &transport.TLSOptions{Replicas: peerTLS(t, ca, "b")},
			want:   "or it requires TLS"},
		{name: "no certificates on this machine",
			server: &transport.TLSOptions{Cert: api.Cert, Key: api.Key}},
		{name: "certificates of the caller alone",
			server: &transport.TLSOptions{Cert: api.Cert, Key: api.Key},
			client: transport.ReplicaDialer{TLS: peerTLS(t, ca, "a")},
			want:   "accept peer certificates"},
		{name: "a server without TLS", client: transport.ReplicaDialer{TLS: peerTLS(t, ca, "a")}},
		{name: "a server without TLS, which is required",
			client: transport.ReplicaDialer{TLS: peerTLS(t, ca, "a"), RequireTLS: true},
			want:   "doesn't use TLS"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			o := Options{State: r.memory, Discovery: r.replica}
			withCallers(t)(&o)
			if tt.server != nil {
				secured := must[*transport.TLS](t)(transport.NewTLS(*tt.server))
				defer secured.Close()
				o.TransportCredentials = secured
			}
			server, served := must[*Server](t)(New(o)), make(chan error, 1)
			listener := mustListen(t, "127.0.0.1:0")
			address := listener.Addr().String()
			if tt.far {
				listener = farListener{listener}
			}
			go func() { served <- server.Serve(listener) }()
			peers := peerrpc.NewClient(peerrpc.ClientOptions{Discovery: tt.client})
			reply, err := peers.Introduce(background(t), address)
			switch {
			case tt.want == "" && (err != nil || reply.GetNodeId() != "b"):
				t.Errorf("Introduce() = %v, %v, want node id b", reply, err)
			case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
				t.Errorf("Introduce() = %v, want an error containing %q", err, tt.want)
			}
			peers.Close()
			if err := server.Drain(background(t)); err != nil {
				t.Error(err)
			}
			if err := <-served; err != nil {
				t.Error(err)
			}
		})
	}
}
