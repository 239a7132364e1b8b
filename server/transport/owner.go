package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"

	"github.com/consentd/consentd/internal/lib/sockowner"
	"google.golang.org/grpc/credentials"
)

// socket is an accepted connection, whose owner is looked up on first use.
type socket struct {
	conn net.Conn

	mu      sync.Mutex
	isKnown bool
	uid     int
}

// owner returns the user at the other end. A failure isn't cached, because it may be temporary.
func (s *socket) owner() (uid int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.isKnown {
		s.uid, err = sockowner.Lookup(withoutTLS(s.conn))
		s.isKnown = err == nil
	}
	return s.uid, err
}

// withoutTLS returns the connection that a listener has accepted, before TLS.Listener wrapped it.
func withoutTLS(conn net.Conn) net.Conn {
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	if tracked, ok := conn.(*tlsConn); ok {
		return tracked.Conn
	}
	return conn
}

// socketKey is the key of the *socket in the context of an HTTP request.
type socketKey struct{}

// WithSocket is an http.Server.ConnContext that enables OwnerOf for a connection's requests.
func WithSocket(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, socketKey{}, &socket{conn: conn})
}

// KeepSockets wraps a gRPC server's credentials, and enables OwnerOf for its calls.
func KeepSockets(next credentials.TransportCredentials) credentials.TransportCredentials {
	return socketKeeper{next}
}

type socketKeeper struct {
	credentials.TransportCredentials
}

// ServerHandshake implements credentials.TransportCredentials. Its AuthInfo is a *ConnInfo.
func (k socketKeeper) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, handshake, err := k.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}

	info, hasTLS := handshake.(*ConnInfo)
	if !hasTLS {
		info = new(ConnInfo)
		info.SecurityLevel = credentials.NoSecurity
	}
	info.socket = &socket{conn: raw}
	return conn, info, nil
}

// OwnerOf returns the id of the local user who opened a call's connection. It asks the kernel once
// per connection. The error wraps errors.ErrUnsupported if the system doesn't report owners.
func OwnerOf(ctx context.Context) (uid int, err error) {
	if info, _ := ConnInfoOf(ctx); info != nil && info.socket != nil {
		return info.socket.owner()
	}
	if accepted, ok := ctx.Value(socketKey{}).(*socket); ok {
		return accepted.owner()
	}
	return 0, errors.New("the call has no connection")
}
