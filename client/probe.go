package client

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
)

// A process that is frozen or partitioned doesn't close its connections. Calls on them would block
// until gRPC's keepalive fails, which servers allow only every ten seconds. From outside, a long
// batch on a healthy replica looks the same and must not be cut off. A health check on the same
// connection tells the two apart, because a busy server answers it between its other work.
//
// So while a call waits, the replicas are probed. While a probe is overdue, new calls go to other
// replicas. If nothing at all was read from the connection in the meantime, it is closed: all of
// its calls fail at once and are retried elsewhere.
const (
	// probeInterval is how long a call waits before the first probe, and between probes.
	probeInterval = 150 * time.Millisecond
	// avoidDuration is how long a replica is avoided that is alive but doesn't answer questions.
	avoidDuration = 2 * time.Second

	// A connection is silent after probeTicks ticks without a byte. A tick is the connection's
	// latency within these limits, because answers of a distant replica take longer.
	probeTicks   = 4
	minProbeTick = 100 * time.Millisecond
	maxProbeTick = 500 * time.Millisecond

	// bulkFactor extends the time until a silent connection with an import, a backup or a restore
	// is closed: these keep a server busy, and would lose all of their work. New calls avoid the
	// connection as early as any other.
	bulkFactor = 5
)

// replica is a connection to a replica, or the attempts to establish one.
type replica struct {
	balancer.SubConn
	group        *group
	address      string
	order        int       // 0 for the first target, and ascending for fallbacks
	dialedAt     time.Time // start of the last attempt; guarded by the policy
	probing      atomic.Bool
	isSuspect    atomic.Bool  // whether a probe is overdue
	avoidedUntil atomic.Int64 // in nanoseconds of Unix time
	// outdatedUntil is until when the replica is taken as too old for questions with further ids
	// or signals, in nanoseconds of Unix time.
	outdatedUntil atomic.Int64
}

func (r *replica) isAvoided() bool {
	until := r.avoidedUntil.Load()
	return r.isSuspect.Load() || (until != 0 && time.Now().UnixNano() < until)
}

// avoid makes calls prefer other replicas for a while, and reports whether there are any.
func (r *replica) avoid() bool {
	if r == nil || r.group.policy.replicas.Load() < 2 {
		return false
	}
	r.avoidedUntil.Store(time.Now().Add(avoidDuration).UnixNano())
	return true
}

// noteOutdated notes that the replica's version is too old for questions with further ids or
// signals. They prefer other replicas for a while. It does nothing for a nil replica.
func (r *replica) noteOutdated() {
	if r != nil {
		r.outdatedUntil.Store(time.Now().Add(avoidDuration).UnixNano())
	}
}

// probeAll probes all connected replicas, because a retry could go to any of them. It does nothing
// for a nil replica.
func (r *replica) probeAll() {
	if r == nil {
		return
	}

	p := r.group.policy
	p.mu.Lock()
	defer p.mu.Unlock()
	for other, state := range p.states {
		if state == connectivity.Ready {
			other.probe()
		}
	}
}

// probe checks whether the replica responds, and closes its connection if it doesn't. It does
// nothing while another probe runs.
func (r *replica) probe() {
	if !r.probing.CompareAndSwap(false, true) {
		return
	}
	go func() {
		if conn := r.silentConn(); conn != nil {
			r.closeSilent(conn)
		}
		r.isSuspect.Store(false)
		r.probing.Store(false)
	}()
}

// closeSilent closes the replica's silent connection, so that its calls are retried elsewhere.
func (r *replica) closeSilent(conn *trackedConn) {
	p := r.group.policy
	p.mu.Lock()
	p.silences++
	p.silentAt = time.Now()
	p.mu.Unlock()

	// gRPC notices the closed connection a moment later. Without another replica, calls have to
	// wait for a new connection from now on.
	if p.replicas.Load() == 1 {
		r.group.UpdateState(connecting())
	}

	conn.closedSilent.Store(true)
	conn.Close() //nolint:errcheck // it is given up in any case
}

// connProducer gives access to a single connection.
type connProducer struct{}

// Build returns the connection itself.
func (connProducer) Build(conn any) (balancer.Producer, func()) { return conn, func() {} }

// calls returns the replica's connection for calls that mustn't go to another replica.
func (r *replica) calls() (conn grpc.ClientConnInterface, release func()) {
	producer, release := r.GetOrBuildProducer(connProducer{})
	return producer.(grpc.ClientConnInterface), release //nolint:errcheck // as gRPC guarantees
}

// silentConn sends a health check. It returns the connection if nothing is read from it in time, or
// else nil.
func (r *replica) silentConn() *trackedConn {
	calls, release := r.calls()
	defer release()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	// NewStream blocks while the connection has no free stream. That doesn't prove silence, so the
	// probe gives up.
	begin := time.AfterFunc(probeTicks*maxProbeTick, cancel)
	defer begin.Stop()
	check, err := calls.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err != nil || !begin.Stop() {
		return nil
	}

	conn := connOf(check.Context())
	if conn == nil {
		return nil
	}
	reads := conn.reads.Load()
	if sendCheck(check) != nil {
		return nil
	}

	tick := time.NewTicker(conn.tick())
	defer tick.Stop()

	// The time is counted in ticks, so that a pause of this process takes only one of them.
	for range r.ticksUntilSilent(conn) {
		select {
		case <-tick.C:
		case <-check.Context().Done(): // ends with the connection
			return nil
		}
		if conn.reads.Load() != reads {
			return nil
		}
		r.isSuspect.Store(true)
	}
	return conn
}

// ticksUntilSilent returns how many ticks a connection may go without a byte.
func (r *replica) ticksUntilSilent(conn *trackedConn) int {
	ticks := probeTicks
	if conn.bulkCalls.Load() > 0 {
		ticks *= bulkFactor
	}

	// Repeated silence suggests an overload, to which new connections and retries would add.
	p := r.group.policy
	p.mu.Lock()
	defer p.mu.Unlock()
	return ticks << min(p.recentSilences(), 4)
}

// maxLatencyChecks limits the health checks that measure a replica's latency.
const maxLatencyChecks = 3

// measureLatency corrects the latency of a connection that was slow to establish. The replica may
// not be distant, but have been frozen or busy at that moment.
func (r *replica) measureLatency() {
	calls, release := r.calls()
	defer release()
	ctx, cancel := context.WithTimeout(context.Background(), maxLatencyChecks*connectTimeout)
	defer cancel()

	for range maxLatencyChecks {
		began := time.Now()
		check, err := calls.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
		if err != nil || sendCheck(check) != nil ||
			check.RecvMsg(new(healthpb.HealthCheckResponse)) != nil {
			return
		}

		conn := connOf(check.Context())
		if conn == nil {
			return
		}
		conn.latency.Store(min(conn.latency.Load(), int64(time.Since(began))))
		if conn.tick() == minProbeTick {
			return
		}
	}
}

// sendCheck sends the request of a health check.
func sendCheck(check grpc.ClientStream) error {
	return errors.Join(check.SendMsg(&healthpb.HealthCheckRequest{}), check.CloseSend())
}

// probeReplicaOf probes the replicas on behalf of a stream with the given context.
func probeReplicaOf(stream context.Context) {
	if r := routeOf(stream); r != nil {
		r.last.Load().probeAll()
	}
}

// probeTimer probes the replicas while a call waits.
type probeTimer struct {
	route   *route
	timer   *time.Timer
	stopped atomic.Bool
}

// startProbes probes the replicas at intervals, until stop is called.
func (r *route) startProbes() *probeTimer {
	t := &probeTimer{route: r}
	// probe uses the field timer, so the timer mustn't fire before that is set.
	t.timer = time.AfterFunc(time.Hour, t.probe)
	t.timer.Reset(probeInterval)
	return t
}

func (t *probeTimer) probe() {
	if !t.stopped.Load() {
		t.route.last.Load().probeAll()
		t.timer.Reset(probeInterval)
	}
}

// stop ends the probes after the call. If the caller gave up, the replicas are probed once more.
// Otherwise callers with short deadlines would never leave a silent replica.
func (t *probeTimer) stop(ctx context.Context, err error) {
	t.stopped.Store(true)
	t.timer.Stop()
	if err != nil && ctx.Err() != nil {
		t.route.last.Load().probeAll()
	}
}

// probeUnary is an interceptor for unary calls.
func probeUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	ctx, r := ensureRoute(ctx)
	probes := r.startProbes()
	err := invoke(ctx, method, request, reply, conn, opts...)
	probes.stop(ctx, err)
	return err
}

// streamKind says how the client treats the streams of a method. For a method without a kind, a
// silent server is an outage, and a broken stream is retried.
type streamKind uint8

const (
	// An idle stream may be silent for long. Its readers have their own timeouts.
	idle streamKind = iota + 1
	// A bulk stream can't be retried without loss, see bulkFactor.
	bulk
)

var streams = map[string]streamKind{
	consentv1.PermissionService_StreamCheck_FullMethodName: idle,
	consentv1.WatchService_Watch_FullMethodName:            idle,
	healthpb.Health_Watch_FullMethodName:                   idle,
	consentv1.RecordService_ImportEvents_FullMethodName:    bulk,
	consentv1.ClusterService_BackUp_FullMethodName:         bulk,
	consentv1.ClusterService_Restore_FullMethodName:        bulk,
}

// probeStream is an interceptor for streams.
func probeStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	begin grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, r := ensureRoute(ctx)
	s, err := begin(ctx, desc, conn, method, opts...)
	if err != nil || streams[method] == idle {
		return s, err
	}

	if tracked := connOf(s.Context()); tracked != nil && streams[method] == bulk {
		tracked.bulkCalls.Add(1)
		context.AfterFunc(s.Context(), func() { tracked.bulkCalls.Add(-1) })
	}
	return &probedStream{s, ctx, r}, nil
}

type probedStream struct {
	grpc.ClientStream
	ctx   context.Context //nolint:containedctx // the context of the stream
	route *route
}

// RecvMsg probes the replicas while it waits.
func (s *probedStream) RecvMsg(m any) error {
	probes := s.route.startProbes()
	err := s.ClientStream.RecvMsg(m)
	probes.stop(s.ctx, err)
	return err
}

// trackedConn counts reads and measures its latency.
type trackedConn struct {
	net.Conn
	startedAt    time.Time
	latency      atomic.Int64 // time until the first byte, in nanoseconds
	reads        atomic.Uint64
	closedSilent atomic.Bool // closed because it was silent
	bulkCalls    atomic.Int32
}

// errSilent is the error of calls on a connection that was closed for its silence.
var errSilent = errors.New("the replica doesn't answer")

// Read returns errSilent after the connection was closed for its silence.
func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	switch {
	case err != nil && c.closedSilent.Load():
		return n, errSilent
	case c.reads.Add(1) == 1:
		c.latency.Store(int64(time.Since(c.startedAt)))
	}
	return n, err
}

// tick returns the length of a probe's tick on this connection.
func (c *trackedConn) tick() time.Duration {
	return min(max(time.Duration(c.latency.Load()), minProbeTick), maxProbeTick)
}

// LocalAddr returns an address that refers to the connection. A call exposes nothing else of its
// connection.
func (c *trackedConn) LocalAddr() net.Addr { return trackedAddr{c.Conn.LocalAddr(), c} }

type trackedAddr struct {
	net.Addr
	conn *trackedConn
}

// connOf returns the connection of the call with the given context, or nil.
func connOf(ctx context.Context) *trackedConn {
	if p, _ := peer.FromContext(ctx); p != nil {
		local, _ := p.LocalAddr.(trackedAddr)
		return local.conn
	}
	return nil
}
