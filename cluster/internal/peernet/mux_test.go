package peernet

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// echo runs an echo server on l until l is closed.
func echo(t *testing.T, l net.Listener) {
	t.Helper()
	var serving sync.WaitGroup
	serving.Go(func() { serveEcho(l) })
	t.Cleanup(serving.Wait)
}

// serveEcho returns when the listener and all connections are closed.
func serveEcho(l net.Listener) {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		serving.Go(func() {
			defer conn.Close()
			io.Copy(conn, conn)
		})
	}
}

// roundTrip sends a message and returns an error unless it is echoed back.
func roundTrip(conn net.Conn, message string) error {
	if _, err := io.WriteString(conn, message); err != nil {
		return err
	}
	answer := make([]byte, len(message))
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	if string(answer) != message {
		return fmt.Errorf("echo response = %q, want %q", answer, message)
	}
	return nil
}

// withAndWithoutTLS returns Options constructors for plaintext and TLS nodes.
func withAndWithoutTLS(t *testing.T) map[string]func(nodeID string) Options {
	t.Helper()
	ca := newCA(t)
	return map[string]func(string) Options{
		"plaintext": func(string) Options { return Options{} },
		"TLS": func(nodeID string) Options {
			return Options{TLS: ca.issue(t, nodeID)}
		},
	}
}

// TestMux uses gRPC and Raft connections between two muxes in parallel, in both directions.
func TestMux(t *testing.T) {
	for way, options := range withAndWithoutTLS(t) {
		t.Run(way, func(t *testing.T) {
			a, b := openMuxAs(t, "a", options("a")), openMuxAs(t, "b", options("b"))
			for _, m := range []*Mux{a, b} {
				echo(t, m.PeerListener())
				echo(t, streamLayer{m.raft})
				t.Cleanup(func() { m.Close() })
			}
			var workers sync.WaitGroup
			for i := range 10 {
				workers.Go(func() {
					dialEcho(t, fmt.Sprintf("gRPC %d", i), "b", b.Address(), a.DialPeer)
				})
				workers.Go(func() {
					dialEcho(t, fmt.Sprintf("gRPC back %d", i), "a", a.Address(), b.DialPeer)
				})
				workers.Go(func() {
					dialEcho(t, fmt.Sprintf("Raft %d", i), "b", b.Address(), a.dialRaft)
				})
			}
			workers.Wait()
		})
	}
}

func (m *Mux) dialRaft(_ context.Context, id, address string) (net.Conn, error) {
	return streamLayer{m.raft}.Dial(raft.ServerAddress(id+"@"+address), defaultHandshakeTimeout)
}

// dialEcho connects to a node and exchanges messages with its echo server.
func dialEcho(
	t *testing.T, message, id, address string,
	dial func(context.Context, string, string) (net.Conn, error),
) {
	t.Helper()
	conn, err := dial(t.Context(), id, address)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	for range 20 {
		if err := roundTrip(conn, message); err != nil {
			t.Error(err)
		}
	}
}

// TestMuxRefusals checks that invalid connections are rejected, and verifies the error messages on
// both sides.
func TestMuxRefusals(t *testing.T) {
	ca, otherCA := newCA(t), newCA(t)
	secured := func(nodeID string, edits ...func(*x509.Certificate)) Options {
		return Options{TLS: ca.issue(t, nodeID, edits...)}
	}
	tests := []struct {
		name           string
		caller, called Options // options of nodes a and b
		// The dialer's cluster id and target node. They default to testClusterID and "b".
		cluster, wants string
		// Expected substrings of the DialPeer error and of the listener's warning.
		told, warned string
	}{
		{name: "another cluster", cluster: "other", told: "belongs to cluster other",
			warned: "belongs to cluster other"},
		{name: "another node", wants: "c", told: "tried to reach node c, but this is b",
			warned: "tried to reach node c, but this is b"},
		{name: "another node under TLS", caller: secured("a"), called: secured("b"), wants: "c",
			told: `valid for ["b"], not for node c`},
		{name: "wrong client name", caller: secured("x"), called: secured("b"),
			told: "not for node a", warned: "not for node a"},
		{name: "wildcard name", caller: secured("*"), called: secured("b"),
			told: "not for node a", warned: "not for node a"},
		{name: "wrong server name", caller: secured("a"), called: secured("x"),
			told: "not for node b"},
		{
			name: "untrusted client CA", caller: Options{TLS: &TLSFiles{
				Cert: otherCA.issue(t, "a").Cert, Key: "", CA: ca.issue(t, "a").CA,
			}}, called: secured("b"), told: "see its log", warned: "unknown authority",
		},
		{name: "untrusted server CA", caller: Options{TLS: otherCA.issue(t, "a")},
			called: secured("b"), told: "unknown authority", warned: "bad certificate"},
		{name: "expired client", caller: secured("a", expired), called: secured("b"),
			told: "see its log", warned: "expired"},
		{name: "expired server", caller: secured("a"), called: secured("b", expired),
			told: "expired", warned: "bad certificate"},
		{name: "plaintext to TLS", called: secured("b"), told: "the other replica doesn't use TLS",
			warned: "the other replica doesn't use TLS"},
		{name: "TLS to plaintext", caller: secured("a"), told: "the other replica doesn't use TLS",
			warned: "the other replica uses TLS"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if files := tt.caller.TLS; files != nil && files.Key == "" {
				files.Key = strings.TrimSuffix(files.Cert, "crt") + "key"
			}
			book := &logtest.Recorder{}
			tt.called.Logger = book.Logger()
			a, b := openMux(t, tt.caller), openMux(t, tt.called)
			// Bypass SetIdentity, which would validate the local certificate.
			a.identity.Store(&identity{clusterID: cmp.Or(tt.cluster, testClusterID), nodeID: "a"})
			b.identity.Store(&identity{clusterID: testClusterID, nodeID: "b"})
			conn, err := a.DialPeer(t.Context(), cmp.Or(tt.wants, "b"), b.Address())
			if err == nil {
				conn.Close()
				t.Fatal("DialPeer() succeeded, want an error")
			}
			if !strings.Contains(err.Error(), tt.told) {
				t.Errorf("DialPeer() error = %q, want it to contain %q", err, tt.told)
			}
			if tt.warned != "" {
				book.WaitWarning(t, tt.warned)
			}
		})
	}
}

// TestMuxURINames uses certificates with URI names, as SPIFFE does.
func TestMuxURINames(t *testing.T) {
	ca := newCA(t)
	named := func(id string) Options {
		return Options{TLS: ca.issue(t, id, func(c *x509.Certificate) {
			c.DNSNames, c.URIs = nil, []*url.URL{
				{Scheme: "spiffe", Host: "example.org", Path: "/consentd/" + id},
			}
		})}
	}
	a, b := openMuxAs(t, "a", named("a")), openMuxAs(t, "b", named("b"))
	echo(t, b.PeerListener())
	t.Cleanup(func() { b.Close() })
	dialEcho(t, "hello", "b", b.Address(), a.DialPeer)
}

func TestSetIdentityChecksCertificate(t *testing.T) {
	ca := newCA(t)
	onlyCalls := func(c *x509.Certificate) {
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	tests := []struct {
		name  string
		files *TLSFiles
		want  string
	}{
		{"another name", ca.issue(t, "b"), "not for node a"},
		{"the name in a host", ca.issue(t, "a.example.org"), "not for node a"},
		{"expired", ca.issue(t, "a", expired), "expired"},
		{"client auth only", ca.issue(t, "a", onlyCalls), "usage"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := openMux(t, Options{TLS: tt.files}).SetIdentity(testClusterID, "a")
			if err == nil || strings.Count(err.Error(), tt.want) != 1 {
				t.Errorf("SetIdentity() = %v, want an error containing %q exactly once",
					err, tt.want)
			}
		})
	}
}

// TestMuxReloadsCertificates replaces the certificates and then the CA of open muxes.
func TestMuxReloadsCertificates(t *testing.T) {
	ca := newCA(t)
	filesOfA, filesOfB := ca.issue(t, "a"), ca.issue(t, "b")
	book := &logtest.Recorder{}
	a, b := openMuxAs(t, "a", Options{TLS: filesOfA, Logger: book.Logger()}),
		openMuxAs(t, "b", Options{TLS: filesOfB})
	echo(t, b.PeerListener())
	t.Cleanup(func() { b.Close() })
	dialEcho(t, "hello", "b", b.Address(), a.DialPeer)

	successor := newCA(t)
	successor.issueInto(t, filesOfA, "a")
	successor.issueInto(t, filesOfB, "b")
	a.reverify()
	b.reverify()
	dialEcho(t, "hello again", "b", b.Address(), a.DialPeer)
	if _, err := a.certs.Current().Certificate.Leaf.Verify(
		x509.VerifyOptions{Roots: poolOf(successor)},
	); err != nil {
		t.Errorf("Verify(current certificate) against the new CA = %v, want nil", err)
	}

	if err := os.WriteFile(filesOfA.Key, []byte("half of a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	a.reverify()
	dialEcho(t, "still there", "b", b.Address(), a.DialPeer)
	book.WaitWarning(t, "failed to load")
}

func poolOf(a *testCA) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.Certificate)
	return pool
}

func TestOpenRefusals(t *testing.T) {
	tests := []struct {
		name    string
		options Options
		want    string
	}{
		{"all addresses without TLS", Options{Listen: ":0"}, "without TLS"},
		{"all addresses and none to advertise", Options{Listen: ":0", AllowPlaintext: true},
			"can't reach the address"},
		{"invalid address", Options{Listen: "127.0.0.1:0", Advertise: "here"},
			"use host:port"},
		{"no valid port", Options{Listen: "127.0.0.1:0", Advertise: "127.0.0.1:0"},
			"use host:port"},
		{"no CA", Options{Listen: "127.0.0.1:0", TLS: &TLSFiles{Cert: "a", Key: "b"}},
			"missing peer TLS CA"},
		{"no file", Options{Listen: "127.0.0.1:0",
			TLS: &TLSFiles{Cert: "a", Key: "b", CA: "c"}}, "no such file"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m, err := Open(t.Context(), tt.options)
			if err == nil {
				m.Close()
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Open() = %v, want an error containing %q", err, tt.want)
			}
		})
	}
}

func TestPlaintextStaysOnThisMachine(t *testing.T) {
	other := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1}
	for _, tt := range []struct {
		name    string
		options Options
		want    bool
	}{
		{"plaintext", Options{}, false},
		{"plaintext allowed", Options{AllowPlaintext: true}, true},
		{"TLS", Options{TLS: newCA(t).issue(t, "a")}, true},
	} {
		if got := openMux(t, tt.options).mayConnect(other); got != tt.want {
			t.Errorf("%s: mayConnect(remote address) = %t, want %t", tt.name, got, tt.want)
		}
	}
}

// TestMuxWithoutCluster checks that a mux with no identity rejects connections without logging a
// warning, because this is normal during bootstrap.
func TestMuxWithoutCluster(t *testing.T) {
	book := &logtest.Recorder{}
	a, b := openMuxAs(t, "a", Options{}),
		openMux(t, Options{Logger: book.Logger()})
	if _, err := a.DialPeer(t.Context(), "b", b.Address()); err == nil ||
		!strings.Contains(err.Error(), "not ready") {
		t.Errorf("DialPeer() to a mux without an identity = %v, want a \"not ready\" error", err)
	}
	if _, err := b.DialPeer(t.Context(), "a", a.Address()); !errors.Is(err, errNotReady) {
		t.Errorf("DialPeer() from a mux without an identity = %v, want errNotReady", err)
	}
	if lines := book.Warnings(); len(lines) > 0 {
		t.Errorf("logged warnings %q, want none", lines)
	}
}

// TestConnectionDuringShutdownLogsNoWarning covers a peer that reconnects during shutdown, after
// the listeners are closed but before the mux is.
func TestConnectionDuringShutdownLogsNoWarning(t *testing.T) {
	book := &logtest.Recorder{}
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{Logger: book.Logger()})
	if err := b.PeerListener().Close(); err != nil {
		t.Fatal(err)
	}

	conn, err := a.DialPeer(t.Context(), "b", b.Address())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("Read succeeded, want a closed connection")
	}
	if lines := book.Warnings(); len(lines) > 0 {
		t.Errorf("logged %q, want no warning", lines)
	}
}

// TestMuxInvalidInput checks that connections with invalid data are closed while a valid replica
// can still connect.
func TestMuxInvalidInput(t *testing.T) {
	t.Parallel()
	for way, options := range withAndWithoutTLS(t) {
		t.Run(way, func(t *testing.T) {
			book := &logtest.Recorder{}
			o := options("b")
			o.Logger, o.handshakeTimeout = book.Logger(), 500*time.Millisecond
			a, b := openMuxAs(t, "a", options("a")), openMuxAs(t, "b", o)
			echo(t, b.PeerListener())
			t.Cleanup(func() { b.Close() })
			good := preface{kind: kindGRPC, cluster: testClusterID, from: "a", to: "b"}.encode()
			for _, text := range [][]byte{
				[]byte("GET / HTTP/1.1\r\nHost: here\r\n\r\n"), bytes.Repeat([]byte{0xff}, 1000),
				make([]byte, 1000), good[:5], good[:len(good)-1],
				append([]byte(prefaceMagic), 99, 'r', 0, 0, 0),
				append([]byte(prefaceMagic), 1, 'x', 0, 0, 0), {0x16, 0x03, 0x01, 0xff, 0xff, 1},
			} {
				conn, err := net.Dial("tcp", b.Address())
				if err != nil {
					t.Fatal(err)
				}
				conn.Write(text)
				t.Cleanup(func() { conn.Close() })
				dialEcho(t, "meanwhile", "b", b.Address(), a.DialPeer)
				conn.SetReadDeadline(time.Now().Add(5 * time.Second))
				if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("connection stayed open after invalid input %q, want it closed", text)
				}
			}
			if lines := book.Warnings(); len(lines) != 1 {
				t.Errorf("got %d warnings for one remote address, want 1: %q", len(lines), lines)
			}
		})
	}
}

// TestMuxManyConnections exceeds the limit on pending handshakes. A replica can still connect,
// because the oldest idle connections are evicted.
func TestMuxManyConnections(t *testing.T) {
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	echo(t, b.PeerListener())
	t.Cleanup(func() { b.Close() })
	var crowd []net.Conn
	for range 2 * maxHandshakes {
		conn, err := net.Dial("tcp", b.Address())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		crowd = append(crowd, conn)
	}
	dialEcho(t, "let me in", "b", b.Address(), a.DialPeer)
	crowd[0].SetReadDeadline(time.Now().Add(defaultHandshakeTimeout / 2))
	if _, err := crowd[0].Read(make([]byte, 1)); err == nil ||
		errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read() on the oldest idle connection = %v, want a closed-connection error", err)
	}
}

// TestMuxCloseDuringHandshakes checks that Close aborts inbound and outbound handshakes.
func TestMuxCloseDuringHandshakes(t *testing.T) {
	for way, options := range withAndWithoutTLS(t) {
		t.Run(way, func(t *testing.T) {
			silent, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
			o := options("a")
			o.handshakeTimeout = time.Hour
			m := openMuxAs(t, "a", o)
			var dialing sync.WaitGroup
			for range 10 {
				conn, err := net.Dial("tcp", m.Address())
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { conn.Close() })
				dialing.Go(func() {
					if conn, err := m.DialPeer(
						t.Context(), "b", silent.Addr().String(),
					); err == nil {
						conn.Close()
						t.Error("DialPeer(unresponsive listener) succeeded, want an error")
					}
				})
			}
			testwait.For(t, "handshakes on both sides", func() bool {
				m.mu.Lock()
				defer m.mu.Unlock()
				return len(m.handshakes) == 10 && len(m.conns) == 20
			})
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				if err := m.Close(); err != nil {
					t.Error(err)
				}
				dialing.Wait()
			}()
			<-ended // must not wait for the handshake timeout
			if conn, err := m.DialPeer(t.Context(), "b", silent.Addr().String()); err == nil {
				conn.Close()
				t.Error("DialPeer() after Close succeeded, want an error")
			}
		})
	}
}

// TestDialPeerCancel checks that DialPeer returns when its context is canceled.
func TestDialPeerCancel(t *testing.T) {
	for way, options := range withAndWithoutTLS(t) {
		t.Run(way, func(t *testing.T) {
			silent, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(10*time.Millisecond, cancel)
			if _, err := openMuxAs(t, "a", options("a")).DialPeer(
				ctx, "b", silent.Addr().String(),
			); !errors.Is(err, context.Canceled) {
				t.Errorf("DialPeer() = %v, want context.Canceled", err)
			}
		})
	}
}

func FuzzReadPreface(f *testing.F) {
	f.Add(preface{kind: kindRaft, cluster: testClusterID, from: "a", to: "b"}.encode())
	f.Add(preface{kind: kindGRPC, cluster: "c", from: strings.Repeat("n", 64),
		to: "node-1"}.encode())
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add([]byte{0x16, 0x03, 0x01})
	f.Fuzz(func(t *testing.T, data []byte) {
		r := bytes.NewReader(data)
		p, err := readPreface(r)
		if err != nil {
			return
		}
		if again := p.encode(); !bytes.Equal(again, data[:len(data)-r.Len()]) {
			t.Errorf("readPreface(%q).encode() = %q, want the consumed input", data, again)
		}
	})
}

func TestPrefaceReplies(t *testing.T) {
	var b bytes.Buffer
	if err := errors.Join(writeResponse(&b, ""), readResponse(&b)); err != nil {
		t.Errorf("round trip of a success response = %v, want nil", err)
	}
	long := strings.Repeat("ü", 200)
	if err := writeResponse(&b, long); err != nil {
		t.Fatal(err)
	}
	if err := readResponse(&b); err == nil || !strings.Contains(err.Error(), long[:254]) {
		t.Errorf("readResponse(long rejection) = %v, want an error with the first 254 bytes", err)
	}
	if b.Len() != 0 {
		t.Errorf("readResponse() left %d unread bytes, want 0", b.Len())
	}
}
