package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// farListener makes accepted connections appear to come from a remote host.
type farListener struct{ net.Listener }

type farConn struct{ net.Conn }

func (l farListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return farConn{conn}, err
}

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

// TestRemovedSocket checks that the server recreates its unix socket if the file is deleted.
func TestRemovedSocket(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	path := testnet.SocketPath(t)
	l := mustListen(t, "unix://"+path)
	s := must[*Server](t)(New(Options{State: newMemory()}))
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	connect := func() error {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "unix", path)
		if err == nil {
			err = conn.Close()
		}
		return err
	}
	if err := errors.Join(connect(), os.Remove(path)); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "a new connection to succeed", func() bool { return connect() == nil })
	if err := s.Drain(background(t)); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Errorf("Serve() = %v, want nil", err)
	}
}

// TestUnixSocketWithTLS checks that a TLS server accepts both plaintext and TLS on a unix socket.
func TestUnixSocketWithTLS(t *testing.T) {
	r := newRig(t)
	ca := testca.New(t)
	files := ca.Issue(t, "api.example.org")
	secured := mustTLS(t, transport.TLSOptions{Cert: files.Cert, Key: files.Key})
	defer secured.Close()
	trusted := x509.NewCertPool()
	trusted.AddCert(ca.Certificate)
	client := &tls.Config{RootCAs: trusted, ServerName: "api.example.org"}

	socket := "unix://" + testnet.SocketPath(t)
	listener := mustListen(t, socket)
	server := must[*Server](t)(New(Options{
		State: r.memory, TransportCredentials: secured,
	}))
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	for name, by := range map[string]credentials.TransportCredentials{
		"plaintext": insecure.NewCredentials(),
		"TLS":       credentials.NewTLS(client),
	} {
		conn := must[*grpc.ClientConn](t)(grpc.NewClient(socket,
			grpc.WithTransportCredentials(by)))
		if _, err := healthpb.NewHealthClient(conn).Check(background(t),
			&healthpb.HealthCheckRequest{}); err != nil {
			t.Errorf("health Check() over %s = %v, want nil", name, err)
		}
		conn.Close()
	}
	if err := server.Drain(background(t)); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
