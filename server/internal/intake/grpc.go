package intake

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/consentd/consentd/server/internal/auth"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

// Waiting in an interceptor would be too late for gRPC: the server would go on reading, and start
// up to 1,024 goroutines per connection. So a connection counts the calls in the bytes that it
// reads, and pays for them before its next read. It does so only after an interceptor has seen a
// check or a list on it. The messages of a stream aren't calls, and cost nothing.
//
// grpc.InTapHandle could count only the checks, but it adds an allocation to every call.

// ServerOptions returns options that install the credentials and the interceptors, and that pace
// the TCP and Unix connections with checks or lists.
func (q *Queue) ServerOptions(
	creds credentials.TransportCredentials,
	unary grpc.UnaryServerInterceptor,
	stream grpc.StreamServerInterceptor,
) []grpc.ServerOption {
	if q != nil {
		paced := &pacedCredentials{TransportCredentials: creds, queue: q}
		creds, unary, stream = paced, paced.noteCalls(unary), paced.noteStreams(stream)
	}
	return []grpc.ServerOption{
		grpc.Creds(creds), grpc.UnaryInterceptor(unary), grpc.StreamInterceptor(stream),
	}
}

// pacedCredentials wraps connections after their handshake. A listener can't do that, because gRPC
// and package direct need the concrete type of the accepted connection.
type pacedCredentials struct {
	credentials.TransportCredentials
	queue *Queue

	// conns holds each open *conn, keyed by the pointer to its local address. That pointer leads
	// from a call's peer to its connection, without a new type that a stats.Handler would see.
	conns sync.Map
}

// ServerHandshake implements credentials.TransportCredentials.
func (p *pacedCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := p.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}

	// Copy the address, because a listener may use one value for all of its connections.
	c := &conn{Conn: secured, owner: p, frames: newFrameScanner()}
	switch local := secured.LocalAddr().(type) {
	case *net.TCPAddr:
		c.local = new(*local)
	case *net.UnixAddr:
		c.local = new(*local)
	default:
		return secured, info, nil
	}

	p.conns.Store(c.local, c)
	return c, info, nil
}

// noteCalls returns an interceptor that marks connections with checks or writes, and calls next.
func (p *pacedCredentials) noteCalls(
	next grpc.UnaryServerInterceptor,
) grpc.UnaryServerInterceptor {
	return func(
		ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	) (any, error) {
		if c := p.connOf(ctx); c != nil {
			c.noteCall(info.FullMethod)
		}
		return next(ctx, request, info, handler)
	}
}

// noteStreams is like noteCalls for streaming methods, of which a list is one.
func (p *pacedCredentials) noteStreams(
	next grpc.StreamServerInterceptor,
) grpc.StreamServerInterceptor {
	return func(
		service any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
		handler grpc.StreamHandler,
	) error {
		if c := p.connOf(stream.Context()); c != nil {
			c.noteCall(info.FullMethod)
		}
		return next(service, stream, info, handler)
	}
}

// connOf returns the connection of a call, or nil if it is closed or isn't wrapped.
func (p *pacedCredentials) connOf(ctx context.Context) *conn {
	from, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}

	// Other types of addresses may not even be valid map keys.
	switch from.LocalAddr.(type) {
	case *net.TCPAddr, *net.UnixAddr:
		stored, _ := p.conns.Load(from.LocalAddr)
		c, _ := stored.(*conn)
		return c
	default:
		return nil
	}
}

// writerShare is the length of a turn for a connection that has carried a write, relative to other
// connections. A write can't overtake the checks in its socket, so that backlog has to stay short.
const writerShare = 4

// conn is a gRPC connection that waits for its turn between reads. gRPC has one reader at a time.
type conn struct {
	net.Conn
	owner         *pacedCredentials
	local         net.Addr
	carriesChecks atomic.Bool
	carriesWrites atomic.Bool

	frames frameScanner
	cost   int64 // the cost of the calls in the last read
}

func (c *conn) noteCall(method string) {
	switch {
	case isPaced(method):
		c.carriesChecks.Store(true)
	case auth.IsWrite(method):
		c.carriesWrites.Store(true)
	}
}

func (c *conn) Read(p []byte) (int, error) {
	c.awaitTurn()
	n, err := c.Conn.Read(p)
	c.cost = c.frames.costOf(p[:n])
	return n, err
}

// awaitTurn pays for the calls in the last read.
func (c *conn) awaitTurn() {
	cost := c.cost
	c.cost = 0
	if cost == 0 || !c.carriesChecks.Load() {
		return
	}

	if c.carriesWrites.Load() {
		cost = max(cost/writerShare, 1)
	}
	c.owner.queue.admit(cost)
}

func (c *conn) LocalAddr() net.Addr { return c.local }

func (c *conn) Close() error {
	c.owner.conns.Delete(c.local)
	return c.Conn.Close()
}

// SyscallConn implements syscall.Conn, through which channelz reads the socket's options.
func (c *conn) SyscallConn() (syscall.RawConn, error) {
	if socket, ok := c.Conn.(syscall.Conn); ok {
		return socket.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// The framing of HTTP/2, from sections 3.4, 4.1, 6.1 and 6.2 of RFC 9113.
const (
	prefaceBytes     = 24
	frameHeaderBytes = 9
	dataFrame        = 0x0
	headersFrame     = 0x1
	endStreamFlag    = 0x1
)

// frameScanner follows the frame boundaries in a client's bytes. It leaves validation to gRPC.
type frameScanner struct {
	skip   int // the number of bytes before the next frame header
	header [frameHeaderBytes]byte
	filled int // the number of bytes in header
}

func newFrameScanner() frameScanner { return frameScanner{skip: prefaceBytes} }

// costOf consumes the next bytes, and returns the cost of their calls. A gRPC client begins each
// call with one HEADERS frame, and sets END_STREAM on the call's last DATA frame.
func (s *frameScanner) costOf(data []byte) (cost int64) {
	for len(data) > s.skip {
		data = data[s.skip:]
		s.skip = 0

		copied := copy(s.header[s.filled:], data)
		data = data[copied:]
		s.filled += copied
		if s.filled < frameHeaderBytes {
			return cost
		}

		s.filled = 0
		s.skip = int(s.header[0])<<16 | int(s.header[1])<<8 | int(s.header[2])
		switch kind, flags := s.header[3], s.header[4]; {
		case kind == headersFrame:
			cost += grpcHeadersCost
		case kind == dataFrame && flags&endStreamFlag != 0:
			cost += grpcRequestCost
		}
	}

	s.skip -= len(data)
	return cost
}
