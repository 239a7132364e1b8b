package direct

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	// MaxListBytes limits the total size of a list's ids. It fits 2,000 SHA-256 hashes in
	// hexadecimal.
	MaxListBytes = 128 << 10
	// maxListMessageBytes leaves room for the lengths of the ids.
	maxListMessageBytes = MaxListBytes + 8<<10

	// maxListConns limits a stream's open connections for lists, and thus the size of their buffers.
	maxListConns = 32
)

// ErrUnanswered means that no connection was idle, or that it broke. The caller should use gRPC.
var ErrUnanswered = errors.New("no direct connection has answered the list")

// Lists is a pool of one stream's connections for lists. They are separate from the connections for
// checks, so that a check never waits for a list. It is safe for concurrent use.
type Lists struct {
	dial  func() (*Conn, error)
	spawn func(func())

	mu   sync.Mutex
	open int // includes failed dials, which aren't retried
	idle []*Conn
}

// NewLists returns an empty pool for the stream with the given key. Its connections are closed when
// the stream's context ends. spawn starts a goroutine.
func NewLists(ctx context.Context, path, key string, spawn func(func())) *Lists {
	greeting := listsPreface + key
	return &Lists{dial: func() (*Conn, error) { return dial(ctx, path, greeting) }, spawn: spawn}
}

// Call runs CheckSegment with one chunk. It returns a gRPC status error or ErrUnanswered.
//
// The server receives the context's deadline. It notices a cancellation only when it responds,
// because watching the socket would take a second goroutine.
func (l *Lists) Call(ctx context.Context, segment, chunk, response any) error {
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	conn := l.take()
	if conn == nil {
		return ErrUnanswered
	}

	timeout := time.Duration(math.MaxInt64)
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		timeout = time.Until(deadline)
	}

	// Closing the connection also unblocks a write, and keeps a late response from the next caller.
	keepOpen := context.AfterFunc(ctx, conn.close)
	result, err := conn.exchangeList(timeout, segment, chunk, response)
	if keepOpen() && err == nil {
		l.release(conn)
		return status.ErrorProto(result)
	}

	l.discard(conn)
	if err := ctx.Err(); err != nil {
		return status.FromContextError(err).Err()
	}
	return ErrUnanswered
}

// exchangeList sends a list. It fills in response, or else returns the status of the failed call.
func (c *Conn) exchangeList(
	timeout time.Duration, segment, chunk, response any,
) (*statuspb.Status, error) {
	if err := c.SendMsg(durationpb.New(timeout), segment, chunk); err != nil {
		return nil, err
	}

	result := new(statuspb.Status)
	if err := c.RecvMsg(result); err != nil {
		return nil, err
	}
	if result.GetCode() != int32(codes.OK) {
		return result, nil
	}
	return nil, c.RecvMsg(response)
}

// take returns an idle connection, or nil. It dials in the background, so it never waits.
func (l *Lists) take() *Conn {
	l.mu.Lock()
	defer l.mu.Unlock()

	if n := len(l.idle); n > 0 {
		conn := l.idle[n-1]
		l.idle = l.idle[:n-1]
		return conn
	}

	if l.open < maxListConns {
		l.open++
		l.spawn(func() {
			if conn, err := l.dial(); err == nil {
				l.release(conn)
			}
		})
	}
	return nil
}

func (l *Lists) release(conn *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idle = append(l.idle, conn)
}

// discard closes a connection, and makes room for a new one.
func (l *Lists) discard(conn *Conn) {
	conn.close()

	l.mu.Lock()
	defer l.mu.Unlock()
	l.open--
}
