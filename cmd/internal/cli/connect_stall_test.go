package cli

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// stallingServer stops sending on its first connection once it receives a health check.
type stallingServer struct {
	healthpb.UnimplementedHealthServer
	net.Listener

	hasAccepted, isStalled atomic.Bool
}

func (s *stallingServer) Check(
	context.Context, *healthpb.HealthCheckRequest,
) (*healthpb.HealthCheckResponse, error) {
	s.isStalled.Store(true)
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
}

func (s *stallingServer) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil || s.hasAccepted.Swap(true) {
		return conn, err
	}
	return stallingConn{conn, &s.isStalled}, nil
}

type stallingConn struct {
	net.Conn
	isStalled *atomic.Bool
}

func (c stallingConn) Write(p []byte) (int, error) {
	if c.isStalled.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// startStalling starts a stallingServer, and returns a Context with its address.
func startStalling(t *testing.T) *Context {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stalling := &stallingServer{Listener: listener}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, stalling)
	go server.Serve(stalling) // returns after Stop
	t.Cleanup(server.Stop)

	c := new(Context)
	c.Addr = listener.Addr().String()
	c.Timeout = time.Minute
	return c
}

// TestConnectOutlastsStall checks that Connect gives a busy server the full --timeout to respond.
func TestConnectOutlastsStall(t *testing.T) {
	t.Parallel()
	conn, err := startStalling(t).Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

// TestSharedConnectionOutlastsStall checks that calls keep their client, even if it has to replace
// its first connection.
func TestSharedConnectionOutlastsStall(t *testing.T) {
	t.Parallel()
	c := startStalling(t)
	defer c.ShareConnection()()

	clients := map[*Connection]bool{}
	for range 3 {
		err := c.Call(t.Context(), func(_ context.Context, server *Connection) error {
			clients[server] = true
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(clients) != 1 {
		t.Errorf("three calls used %d clients, want 1", len(clients))
	}
}
