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
	// How long a call waits before the first probe, and between probes.
	probeInterval = 150 * time.Millisecond
	// How long a replica is avoided that is alive but doesn't answer questions.
	avoidDuration = 2 * time.Second

	// A connection is silent after probeTicks ticks without a byte. A tick is the connection's
	// latency within these limits, because answers of a distant replica take longer.
	probeTicks   = 4
	minProbeTick = 100 * time.Millisecond // of a tick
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
	// Until when the replica counts as too old for questions with further ids or signals, in
	// nanoseconds of Unix time.
	outdatedUntil atomic.Int64
}

func (r *replica) isAvoided() bool {
	until := r.avoidedUntil.Load()
	return r.isSuspect.Load() || until != 0 && time.Now().UnixNano() < until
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
	for one, s := range p.states {
		if s == connectivity.Ready {
			one.probe()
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
			p := r.group.policy
			p.mu.Lock()
			p.silences, p.silentAt = p.silences+1, time.Now()
			p.mu.Unlock()
			if p.replicas.Load() == 1 {
				r.group.UpdateState(connecting()) // gRPC notices the closed connection a moment later
			}
			conn.closedSilent.Store(true)
			conn.Close() //nolint:errcheck // it is given up in any case
		}
		r.isSuspect.Store(false)
		r.probing.Store(false)
	}()
}

// connProducer gives access to a single connection.
type connProducer struct{}

// Build returns the connection itself.
func (connProducer) Build(conn any) (balancer.Producer, func()) { return conn, func() {} }

// calls returns the replica's connection for calls that mustn't go to another one.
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
	// For the case that the connection has no free stream.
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
	ticks, p := probeTicks, r.group.policy
	if conn.bulkCalls.Load() > 0 {
		ticks *= bulkFactor
	}
	p.mu.Lock()
	ticks <<= min(p.recentSilences(), 4) // new connections and repeated calls would add to a load
	p.mu.Unlock()
	// Counted in ticks, so that a pause of this process counts as one.
	for range ticks {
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

// route stores the replica of a call's last attempt, which the next attempt avoids.
type route struct {
	last atomic.Pointer[replica]
	// The call avoids replicas that are too old for it.
	avoidsOutdated atomic.Bool
	// The targets that have refused the call, by a bit for each replica.order.
	refusedBy atomic.Uint64
}

type routeKey struct{}

// withRoute returns a context whose consecutive calls go to different replicas.
func withRoute(ctx context.Context) context.Context {
	return context.WithValue(ctx, routeKey{}, new(route))
}

// routeOf returns the route of a call, or nil.
func routeOf(ctx context.Context) *route {
	r, _ := ctx.Value(routeKey{}).(*route)
	return r
}

// ensureRoute returns the context's route, and adds one if it has none.
func ensureRoute(ctx context.Context) (context.Context, *route) {
	if r := routeOf(ctx); r != nil {
		return ctx, r
	}
	ctx = withRoute(ctx)
	return ctx, routeOf(ctx)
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

func (r *route) startProbes() *probeTimer {
	w := &probeTimer{route: r}
	w.timer = time.AfterFunc(time.Hour, w.probe) // not before the field is set
	w.timer.Reset(probeInterval)
	return w
}

func (w *probeTimer) probe() {
	if !w.stopped.Load() {
		w.route.last.Load().probeAll()
		w.timer.Reset(probeInterval)
	}
}

// stop ends the probes after the call. If the caller gave up, the replicas are probed once more.
// Otherwise callers with short deadlines would never leave a silent replica.
func (w *probeTimer) stop(ctx context.Context, err error) {
	w.stopped.Store(true)
	w.timer.Stop()
	if err != nil && ctx.Err() != nil {
		w.route.last.Load().probeAll()
	}
}

// probeUnary is an interceptor for unary calls.
func probeUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	ctx, r := ensureRoute(ctx)
	w := r.startProbes()
	err := invoke(ctx, method, request, reply, conn, opts...)
	w.stop(ctx, err)
	return err
}

// streamKind says how the client treats the streams of a method. In others, a silent server is an
// outage, and a broken stream is retried.
type streamKind uint8

const (
	idle streamKind = iota + 1 // may be silent for long: its readers have their own timeouts
	bulk                       // can't be retried without loss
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
	w := s.route.startProbes()
	err := s.ClientStream.RecvMsg(m)
	w.stop(s.ctx, err)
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
