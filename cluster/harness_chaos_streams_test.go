package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// streamFaults configures fault injection for messages between replicas and near caches. A zero
// field disables the corresponding fault.
type streamFaults struct {
	// These flags make streams long-lived, make them short-lived, or make all replicas unreachable.
	longStreams, shortStreams, disconnected atomic.Bool
	// Maximum delays for stream messages and Fill responses, in nanoseconds.
	messageDelay, fillDelay              atomic.Int64
	dropOneIn, duplicateOneIn, swapOneIn atomic.Int32 // each affects one message in n
	affected                             atomic.Int64
}

// heal ends all faults.
func (f *streamFaults) heal() {
	f.shortStreams.Store(false)
	f.disconnected.Store(false)
	f.messageDelay.Store(0)
	f.fillDelay.Store(0)
	for _, one := range []*atomic.Int32{&f.dropOneIn, &f.duplicateOneIn, &f.swapOneIn} {
		one.Store(0)
	}
}

// faultyConn routes each stream and each call to a random replica, so a Fill may reach a replica
// that lags behind the change stream. Streams have a limited lifetime even without faults, which
// forces clients to switch replicas.
type faultyConn struct {
	apis   *chaosAPIs
	faults *streamFaults
	life   context.Context
	close  context.CancelFunc

	mu  sync.Mutex
	rng *rand.Rand
}

var _ grpc.ClientConnInterface = (*faultyConn)(nil)

// maxStreamLife is the approximate maximum lifetime of a stream when no fault is active.
const maxStreamLife = 800 * time.Millisecond

func newFaultyConn(apis *chaosAPIs, faults *streamFaults, seed uint64) *faultyConn {
	c := &faultyConn{apis: apis, faults: faults, rng: rand.New(rand.NewPCG(seed, 4))}
	c.life, c.close = context.WithCancel(context.Background())
	return c
}

// randN returns a random number in [0, n).
func (c *faultyConn) randN(n int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rng.Int64N(n)
}

// affects reports whether to inject a fault into the current message, with probability 1/oneIn.
func (c *faultyConn) affects(oneIn *atomic.Int32) bool {
	n := oneIn.Load()
	if n == 0 || c.randN(int64(n)) > 0 {
		return false
	}
	c.faults.affected.Add(1)
	return true
}

// delay waits for a random time below limit. It doesn't wait if limit is 0.
func (c *faultyConn) delay(ctx context.Context, limit *atomic.Int64) error {
	if limit.Load() == 0 {
		return nil
	}
	c.faults.affected.Add(1)
	select {
	case <-time.After(time.Duration(c.randN(limit.Load()))):
		return nil
	case <-ctx.Done():
		return grpcstatus.FromContextError(ctx.Err()).Err()
	}
}

// anyReplica returns a running replica.
func (c *faultyConn) anyReplica() (string, *chaosAPI, error) {
	if c.faults.disconnected.Load() {
		return "", nil, errUnavailable
	}
	ids := c.apis.ids
	id := ids[c.randN(int64(len(ids)))]
	api, err := c.apis.api(id)
	if err == nil && api == nil {
		err = errUnavailable
	}
	return id, api, err
}

var errUnavailable = grpcstatus.Error(codes.Unavailable, "connection error: it doesn't run")

// Invoke implements grpc.ClientConnInterface.
func (c *faultyConn) Invoke(
	ctx context.Context, method string, args, reply any, opts ...grpc.CallOption,
) error {
	id, api, err := c.anyReplica()
	if err != nil {
		return err
	}
	if err := api.conn.Invoke(ctx, method, args, reply, opts...); err != nil {
		return err
	}
	if err := c.delay(ctx, &c.faults.fillDelay); err != nil {
		return err
	}
	if !c.apis.runs(id, api) {
		return errUnavailable
	}
	return nil
}

// NewStream implements grpc.ClientConnInterface.
func (c *faultyConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	id, api, err := c.anyReplica()
	if err != nil {
		return nil, err
	}
	life := maxStreamLife/8 + time.Duration(c.randN(int64(maxStreamLife)))
	switch {
	case c.faults.longStreams.Load():
		life = time.Hour
	case c.faults.shortStreams.Load():
		c.faults.affected.Add(1)
		life = time.Duration(c.randN(int64(maxStreamLife / 8)))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, life, errUnavailable)
	stream, err := api.conn.NewStream(ctx, desc, method, opts...)
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(c.life, cancel)
	runs := func() bool { return c.apis.runs(id, api) }
	return &faultyStream{ClientStream: stream, conn: c, ctx: ctx, runs: runs}, nil
}

// faultyStream is a stream whose messages are subject to streamFaults. Only one goroutine may
// receive from it.
type faultyStream struct {
	grpc.ClientStream
	conn  *faultyConn
	ctx   context.Context
	runs  func() bool
	queue []*consentv1.WatchResponse // messages pending delivery
}

// RecvMsg implements grpc.ClientStream.
func (s *faultyStream) RecvMsg(m any) error {
	to, ok := m.(*consentv1.WatchResponse)
	if !ok {
		return fmt.Errorf("RecvMsg() got %T, want *WatchResponse", m)
	}
	if len(s.queue) == 0 {
		if err := s.receive(); err != nil {
			return err
		}
	}
	if err := s.conn.delay(s.ctx, &s.conn.faults.messageDelay); err != nil {
		return err
	}
	if !s.runs() || s.conn.faults.disconnected.Load() {
		return errUnavailable
	}
	proto.Reset(to)
	proto.Merge(to, s.queue[0])
	s.queue = s.queue[1:]
	return nil
}

// receive appends one or more messages to the queue.
func (s *faultyStream) receive() error {
	t := s.conn.faults
	m, err := s.next()
	for err == nil && s.conn.affects(&t.dropOneIn) {
		m, err = s.next()
	}
	if err != nil {
		return err
	}
	s.queue = append(s.queue, m)
	if s.conn.affects(&t.duplicateOneIn) {
		s.queue = append(s.queue, m)
	}
	if s.conn.affects(&t.swapOneIn) {
		later, err := s.next()
		if err != nil {
			return err
		}
		s.queue = append([]*consentv1.WatchResponse{later}, s.queue...)
	}
	return nil
}

func (s *faultyStream) next() (*consentv1.WatchResponse, error) {
	m := &consentv1.WatchResponse{}
	return m, s.ClientStream.RecvMsg(m)
}
