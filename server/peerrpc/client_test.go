package peerrpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/telemetry"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.uber.org/goleak"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/testing/protocmp"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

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

// clientWith returns a Client that uses dial to connect to peers.
func clientWith(dial func(ctx context.Context, id, address string) (net.Conn, error)) *Client {
	return NewClient(ClientOptions{Dial: dial})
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

// fakeReplica is a peer RPC backend that returns canned responses.
type fakeReplica struct {
	propose func(ctx context.Context, commands [][]byte) ([][]byte, error)
	report  *peerv1.ReportResponse

	mu     sync.Mutex
	change *peerv1.ChangeMembershipRequest
}

func (f *fakeReplica) Term(context.Context) (uint64, error) { return 7, nil }

func (f *fakeReplica) ReadIndex(context.Context) (uint64, error) { return 42, nil }

func (f *fakeReplica) Propose(ctx context.Context, commands [][]byte) ([][]byte, error) {
	return f.propose(ctx, commands)
}

func (f *fakeReplica) Report(context.Context) (*peerv1.ReportResponse, error) {
	return f.report, nil
}

func (f *fakeReplica) ChangeMembership(
	_ context.Context, change *peerv1.ChangeMembershipRequest,
) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.change = change
	return nil
}

func echo(_ context.Context, commands [][]byte) ([][]byte, error) { return commands, nil }

// peerRig is a loopback peer server and a Client that calls it. Tests can close the connections
// between them.
type peerRig struct {
	peers   *Client
	to      Peer
	replica *fakeReplica
	log     *logtest.Recorder
	metrics *prometheus.Registry // registry of the last server started

	mu    sync.Mutex
	conns []*trackedConn
}

// trackedConn records whether it was closed.
type trackedConn struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

func (c *trackedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func newPeerRig(t *testing.T, replica *fakeReplica) *peerRig {
	t.Helper()
	r := &peerRig{replica: replica, log: new(logtest.Recorder)}
	r.to = Peer{ID: "b", Address: r.serve(t, "127.0.0.1:0").address}
	r.peers = clientWith(r.dial)
	t.Cleanup(func() {
		if err := r.peers.Close(); err != nil {
			t.Error(err)
		}
	})
	return r
}

// servedReplica is a running server.
type servedReplica struct {
	address string
	server  *Server
	stop    func()
}

func (r *peerRig) serve(t *testing.T, address string) servedReplica {
	t.Helper()
	r.metrics = prometheus.NewRegistry()
	server := must[*Server](t)(NewServer(ServerOptions{
		Backend: r.replica, Logger: slog.New(slog.NewTextHandler(r.log, nil)),
		Registerer: r.metrics,
	}))
	var config net.ListenConfig
	listener := must[net.Listener](t)(config.Listen(t.Context(), "tcp", address))
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	stop := sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := errors.Join(server.Stop(ctx), <-served); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return servedReplica{listener.Addr().String(), server, stop}
}

func (r *peerRig) dial(ctx context.Context, _, address string) (net.Conn, error) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	counted := &trackedConn{Conn: conn, closed: make(chan struct{})}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns = append(r.conns, counted)
	return counted, nil
}

func (r *peerRig) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.Close()
	}
}

func (r *peerRig) dialed() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.conns)
}

func TestPeers(t *testing.T) {
	report := &peerv1.ReportResponse{
		Term: 7, LastIndex: 9, Applied: 8, Version: "1", Ready: true,
		Listen: []string{"127.0.0.1:1"},
	}
	r := newPeerRig(t, &fakeReplica{propose: echo, report: report})
	ctx := t.Context()
	if term := must[uint64](t)(r.peers.Term(ctx, r.to)); term != 7 {
		t.Errorf("Term() = %d, want 7", term)
	}
	if index := must[uint64](t)(r.peers.Cover(ctx, r.to)); index != 42 {
		t.Errorf("Cover() = %d, want 42", index)
	}
	large := bytes.Repeat([]byte("x"), 5<<20)
	commands := [][]byte{[]byte("small"), {}, large}
	if back := must[[][]byte](t)(r.peers.Propose(
		ctx, r.to, commands,
	)); !slices.EqualFunc(back, commands, bytes.Equal) {
		t.Errorf("Propose() returned %d mismatched results, want the 3 commands echoed back",
			len(back))
	}
	if diff := cmp.Diff(
		report, must[*peerv1.ReportResponse](t)(r.peers.Report(ctx, r.to)), protocmp.Transform(),
	); diff != "" {
		t.Errorf("Report() mismatch (-want +got):\n%s", diff)
	}
	change := &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_REMOVE, NodeId: "c",
	}
	if err := r.peers.ChangeMembership(ctx, r.to, change); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(change, r.replica.change, protocmp.Transform()); diff != "" {
		t.Errorf("received change mismatch (-want +got):\n%s", diff)
	}
	if n := r.dialed(); n != 1 {
		t.Errorf("dialed %d connections to one replica, want 1", n)
	}
	if _, err := r.peers.Propose(ctx, r.to, [][]byte{make([]byte, maxPeerBytes)}); err == nil ||
		errors.Is(err, consent.ErrUnreached) {
		t.Errorf("Propose(oversized command) = %v, want an error other than ErrUnreached", err)
	}
}

// TestPeersNameCallers checks that Propose forwards each command's caller name to the leader.
func TestPeersNameCallers(t *testing.T) {
	var got []string
	r := newPeerRig(t, &fakeReplica{
		propose: func(ctx context.Context, commands [][]byte) ([][]byte, error) {
			got = backend.CallersOf(ctx)
			return commands, nil
		},
	})
	commands := [][]byte{[]byte("a"), []byte("b")}
	for _, want := range [][]string{{"crm", ""}, nil} {
		ctx := t.Context()
		if want != nil {
			ctx = backend.WithCallers(ctx, want)
		}
		must[[][]byte](t)(r.peers.Propose(ctx, r.to, commands))
		if !slices.Equal(got, want) {
			t.Errorf("callers received by the leader = %q, want %q", got, want)
		}
	}
}

// TestPeerErrorRoundTrip checks that every API error is preserved across a peer RPC.
func TestPeerErrorRoundTrip(t *testing.T) {
	var failure error
	r := newPeerRig(t, &fakeReplica{
		propose: func(context.Context, [][]byte) ([][]byte, error) { return nil, failure },
	})
	sentinels := []error{}
	for _, known := range apierrors.Table {
		// Skip ErrUnreached: an error response proves that the peer was reached.
		if known.Err != nil && !errors.Is(known.Err, consent.ErrUnreached) {
			sentinels = append(sentinels, known.Err)
		}
	}
	for _, sentinel := range sentinels {
		t.Run(rpcerror.Lookup(sentinel).Reason.String(), func(t *testing.T) {
			failure = fmt.Errorf("the reason is this: %w", sentinel)
			_, err := r.peers.Propose(t.Context(), r.to, nil)
			for _, other := range append(sentinels, consent.ErrUnreached) {
				if is := errors.Is(err, other); is != errors.Is(failure, other) {
					t.Errorf("errors.Is(%v, %v) = %t, want %t", err, other, is, !is)
				}
			}
			if err == nil || !strings.Contains(err.Error(), "the reason is this") ||
				!strings.Contains(err.Error(), "b at 127.0.0.1") {
				t.Errorf("Propose() = %v, want an error with the original message and the peer's "+
					"address", err)
			}
		})
	}
	failure = consent.ErrUnreached
	if _, err := r.peers.Propose(t.Context(), r.to, nil); errors.Is(err, consent.ErrUnreached) {
		t.Errorf("Propose() = %v, want an error from the peer not to match ErrUnreached", err)
	}
	first := errors.Join(consent.ErrNotReady, consent.ErrOutcomeUnknown)
	failure = first
	if _, err := r.peers.Propose(t.Context(), r.to, nil); !errors.Is(
		err, consent.ErrOutcomeUnknown,
	) {
		t.Errorf("Propose() with joined backend errors = %v, want ErrOutcomeUnknown", err)
	}
	failure = errors.New(strings.Repeat("ä", 1<<20))
	if _, err := r.peers.Propose(t.Context(), r.to, nil); err == nil ||
		len(err.Error()) > 2*rpcerror.MaxMessageBytes {
		t.Errorf("Propose() = %.40v (%d bytes), want an error of at most %d bytes",
			err, len(fmt.Sprint(err)), 2*rpcerror.MaxMessageBytes)
	}
	if log := r.log.String(); log != "" {
		t.Errorf("server log = %q, want it empty", log)
	}
}

// TestUnreachedIsCertain checks that a call returns ErrUnreached only if it never had a connection.
func TestUnreachedIsCertain(t *testing.T) {
	arrived := make(chan struct{})
	var r *peerRig
	r = newPeerRig(t, &fakeReplica{propose: func(
		ctx context.Context, commands [][]byte,
	) ([][]byte, error) {
		if string(commands[0]) == "cut" {
			r.cut()
		}
		close(arrived)
		<-ctx.Done()
		return nil, ctx.Err()
	}})
	mute := must[net.Listener](t)(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	defer mute.Close()
	refuse := clientWith(func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("it is a stranger")
	})
	defer refuse.Close()
	hang := clientWith(func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	defer hang.Close()
	closed := clientWith(r.dial)
	closed.Close()

	tests := []struct {
		name    string
		peers   *Client
		to      Peer
		command string
		within  time.Duration
		reached bool
		words   string
	}{
		{"nobody listens", r.peers, Peer{"c", deadAddress(t)}, "", time.Minute, false,
			"connection refused"},
		{"nobody speaks", r.peers, Peer{"d", mute.Addr().String()}, "", 100 * time.Millisecond,
			false, ""},
		{"a stranger", refuse, r.to, "", time.Minute, false, "it is a stranger"},
		{"no answer to the dialing", hang, r.to, "", 50 * time.Millisecond, false, ""},
		{"closed", closed, r.to, "", time.Minute, false, "closing"},
		{"cut while it runs", r.peers, r.to, "cut", time.Minute, true, ""},
		{"too late", r.peers, r.to, "", 100 * time.Millisecond, true, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			arrived = make(chan struct{})
			ctx, cancel := context.WithTimeout(context.Background(), tt.within)
			defer cancel()
			_, err := tt.peers.Propose(ctx, tt.to, [][]byte{[]byte(tt.command)})
			if err == nil || errors.Is(err, consent.ErrUnreached) == tt.reached ||
				!strings.Contains(err.Error(), tt.words) {
				t.Errorf("Propose() = %v, want an error containing %q (ErrUnreached: %t)",
					err, tt.words, !tt.reached)
			}
			if late := tt.within < time.Minute; late && !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Propose() = %v, want DeadlineExceeded", err)
			}
			if tt.reached {
				<-arrived
			}
		})
	}
}

// TestPeersReconnect checks that the client reconnects promptly when a replica restarts after a
// minute of downtime.
func TestPeersReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Pointer[bufconn.Listener]
		start := func() (stop func()) {
			listener := bufconn.Listen(1 << 16)
			server := must[*Server](t)(NewServer(ServerOptions{
				Backend: &fakeReplica{propose: echo},
			}))
			served := make(chan error, 1)
			go func() { served <- server.Serve(listener) }()
			running.Store(listener)
			return func() {
				running.Store(nil)
				if err := errors.Join(server.Stop(context.Background()), <-served); err != nil {
					t.Error(err)
				}
			}
		}
		peers := clientWith(func(ctx context.Context, _, _ string) (net.Conn, error) {
			if listener := running.Load(); listener != nil {
				return listener.DialContext(ctx)
			}
			return nil, errors.New("nobody listens")
		})
		defer peers.Close()
		to := Peer{ID: "c"}
		stop := start()
		must[uint64](t)(peers.Term(t.Context(), to))
		stop()
		for down := time.Now(); time.Since(down) < time.Minute; time.Sleep(100 * time.Millisecond) {
			if _, err := peers.Term(t.Context(), to); !errors.Is(err, consent.ErrUnreached) {
				t.Fatalf("Term() on a stopped replica = %v, want ErrUnreached", err)
			}
		}
		defer start()()
		back := time.Now()
		for err := consent.ErrUnreached; err != nil; time.Sleep(10 * time.Millisecond) {
			_, err = peers.Term(t.Context(), to)
		}
		if took := time.Since(back); took > 2*lastPeerBackoff {
			t.Errorf("reconnect took %v, want at most %v", took, 2*lastPeerBackoff)
		}
	})
}

func TestKeepClosesOthers(t *testing.T) {
	r := newPeerRig(t, &fakeReplica{propose: echo})
	other := Peer{"c", r.to.Address}
	for _, to := range []Peer{r.to, other, r.to} {
		must[uint64](t)(r.peers.Term(t.Context(), to))
	}
	if n := r.dialed(); n != 2 {
		t.Fatalf("dialed %d connections to two replicas, want 2", n)
	}
	r.peers.Keep([]Peer{r.to, {"d", "127.0.0.1:1"}})
	<-r.conns[1].closed
	select {
	case <-r.conns[0].closed:
		t.Error("Keep() closed the connection to a listed peer, want it open")
	default:
	}
	must[uint64](t)(r.peers.Term(t.Context(), other))
	if n := r.dialed(); n != 3 {
		t.Errorf("dialed %d connections after reconnecting to the dropped peer, want 3", n)
	}
}

func TestPeerServerPanic(t *testing.T) {
	r := newPeerRig(t, &fakeReplica{
		propose: func(context.Context, [][]byte) ([][]byte, error) { panic("at the disco") },
	})
	if _, err := r.peers.Propose(t.Context(), r.to, nil); err == nil ||
		errors.Is(err, consent.ErrUnreached) {
		t.Errorf("Propose() with a panicking handler = %v, want an error other than ErrUnreached",
			err)
	}
	must[uint64](t)(r.peers.Term(t.Context(), r.to))
	if !strings.Contains(r.log.String(), "at the disco") {
		t.Errorf("server log = %q, want it to contain the panic message", r.log.String())
	}
}

// TestPeerCallsAreCounted checks that peer RPC metrics are exported and can share a registry with
// the API metrics.
func TestPeerCallsAreCounted(t *testing.T) {
	r := newPeerRig(t, &fakeReplica{propose: func(context.Context, [][]byte) ([][]byte, error) {
		return nil, consent.ErrNoLeader
	}})
	must[uint64](t)(r.peers.Term(t.Context(), r.to))
	if _, err := r.peers.Propose(t.Context(), r.to, nil); !errors.Is(err, consent.ErrNoLeader) {
		t.Fatal(err)
	}
	for _, collector := range telemetry.NewCalls(nil).Collectors() {
		r.metrics.MustRegister(collector)
	}
	scraped := httptest.NewRecorder()
	promhttp.HandlerFor(r.metrics, promhttp.HandlerOpts{}).ServeHTTP(scraped,
		httptest.NewRequest(http.MethodGet, "/metrics", http.NoBody))
	for _, want := range []string{
		`consentd_peers_grpc_server_handled_total{grpc_code="OK",grpc_method="Term",` +
			`grpc_service="peer.v1.PeerService",grpc_type="unary"} 1`,
		`consentd_peers_grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Propose"`,
		`consentd_peers_grpc_server_handling_seconds_count{grpc_method="Propose"`,
	} {
		if !strings.Contains(scraped.Body.String(), want) {
			t.Errorf("metrics output does not contain %s:\n%s", want, scraped.Body)
		}
	}
}

// TestPeerServerStops checks that Stop waits for in-flight calls unless its context is canceled
// first.
func TestPeerServerStops(t *testing.T) {
	for name, patient := range map[string]bool{"patiently": true, "at once": false} {
		t.Run(name, func(t *testing.T) {
			arrived, release := make(chan struct{}), make(chan struct{})
			r := newPeerRig(t, &fakeReplica{propose: func(
				ctx context.Context, _ [][]byte,
			) ([][]byte, error) {
				close(arrived)
				select {
				case <-release:
					return [][]byte{[]byte("done")}, nil
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}})
			s := r.serve(t, "127.0.0.1:0")
			asked := make(chan error, 1)
			go func() {
				_, err := r.peers.Propose(context.Background(), Peer{"c", s.address}, nil)
				asked <- err
			}()
			<-arrived
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			defer cancel()
			stopped := make(chan error, 1)
			go func() { stopped <- s.server.Stop(ctx) }()
			testwait.For(t, "new calls to be refused", func() bool {
				_, err := r.peers.Term(context.Background(), Peer{"d", s.address})
				return errors.Is(err, consent.ErrUnreached)
			})
			if patient {
				close(release)
			} else {
				cancel()
			}
			if err := <-stopped; (err == nil) != patient {
				t.Errorf("Stop() = %v, want error: %t", err, !patient)
			}
			if err := <-asked; (err == nil) != patient || errors.Is(err, consent.ErrUnreached) {
				t.Errorf("in-flight Propose() = %v, want error: %t (never ErrUnreached)",
					err, !patient)
			}
		})
	}
}

// tappedConn records all bytes sent and received.
type tappedConn struct {
	net.Conn
	sent, received *logtest.Recorder
}

func (c tappedConn) Write(p []byte) (int, error) {
	c.sent.Write(p)
	return c.Conn.Write(p)
}

func (c tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Write(p[:n])
	return n, err
}

// TestPeerWindowsAreStatic inspects a connection's HTTP/2 frames. Neither side may send pings to
// size its flow-control window, and the largest message must fit without a window update.
func TestPeerWindowsAreStatic(t *testing.T) {
	r := newPeerRig(t, &fakeReplica{})
	sent, received := new(logtest.Recorder), new(logtest.Recorder)
	peers := clientWith(func(ctx context.Context, id, address string) (net.Conn, error) {
		conn, err := r.dial(ctx, id, address)
		return tappedConn{conn, sent, received}, err
	})
	defer peers.Close()
	for range 5 {
		must[uint64](t)(peers.Cover(t.Context(), r.to))
	}

	for side, frames := range map[string]string{
		"client": strings.TrimPrefix(sent.String(), http2.ClientPreface),
		"server": received.String(),
	} {
		var pings, ofStream uint32
		ofConnection := uint32(65535) // RFC 9113, 6.9.2

		framer := http2.NewFramer(nil, strings.NewReader(frames))
		for frame, err := framer.ReadFrame(); err == nil; frame, err = framer.ReadFrame() {
			switch frame := frame.(type) {
			case *http2.PingFrame:
				pings++
			case *http2.SettingsFrame:
				size, _ := frame.Value(http2.SettingInitialWindowSize)
				ofStream = max(ofStream, size)
			case *http2.WindowUpdateFrame:
				ofConnection += frame.Increment
			}
		}

		if pings > 0 || min(ofStream, ofConnection) < maxPeerBytes {
			t.Errorf("%s: %d pings, stream window %d, connection window %d, want 0 pings and "+
				"windows >= %d", side, pings, ofStream, ofConnection, maxPeerBytes)
		}
	}
}
