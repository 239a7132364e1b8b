package server

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
)

// DefaultInFlight is the default of Options.MaxInFlight.
const DefaultInFlight = 8192

// Limits of connections and messages. The handlers validate the other limits.
const (
	maxHeaderBytes   = 8 << 10
	maxStreams       = 1024             // of one connection
	minPingInterval  = 10 * time.Second // of clients; those that ping more often are disconnected
	idlePing         = time.Minute      // between pings, which detect dead connections
	idlePingTimeout  = 20 * time.Second
	questionsPerUnit = 256 // questions of a batch with the weight of one call
	backupWeight     = 40  // the weight of a batch of 10,000

	// streamWindow is the flow control window of a stream in bytes. It is fixed, because the
	// library's dynamic window sends a ping with nearly every message of a quiet connection. With a
	// round trip of 50 ms, an import still reaches 20 MB/s.
	streamWindow = 1 << 20
)

// serverLimits replaces the library's defaults: unlimited streams, 16 MiB of headers, and two
// minutes for the handshake. A connection that reaches its maximum age takes no new calls, but
// isn't closed, because imports, backups and change streams may last for hours.
func serverLimits(maxAge time.Duration) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(limits.MaxMessageBytes),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(streamWindow),
		grpc.ConnectionTimeout(limits.HandshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: minPingInterval, PermitWithoutStream: true,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: idlePing, Timeout: idlePingTimeout, MaxConnectionAge: maxAge,
		}),
	}
}

// admission limits the load of running calls. A call beyond the capacity is refused at once,
// because a queue would only delay all calls. Large calls may use half of the capacity, so they are
// shed before single checks.
type admission struct {
	capacity int64
	running  atomic.Int64
}

// reservation is the capacity that a call holds. The zero value is none.
type reservation struct {
	of     *admission
	by     *callerLoad // nil if callers aren't known
	weight int64
}

func (r reservation) release() {
	if r.of != nil {
		r.of.running.Add(-r.weight)
	}
	if r.by != nil {
		r.by.running.Add(-r.weight)
	}
}

// acquire admits a call, or returns rpcerror.ErrOverloaded or errCallerOverloaded.
func (g *admission) acquire(by *callerLoad) (reservation, error) {
	return g.reserve(by, 1, g.capacity)
}

// acquireLarge admits a call with so many questions, within the half for large calls. A call of any
// size fits if nothing else runs.
func (g *admission) acquireLarge(by *callerLoad, questions int) (reservation, error) {
	half := max(g.capacity/2, 1)
	return g.reserve(by, min(1+int64(questions)/questionsPerUnit, half), half)
}

// acquireBackup admits a backup to the whole capacity, so that batches don't block an operator.
func (g *admission) acquireBackup() (reservation, error) {
	return g.reserve(nil, min(backupWeight, max(g.capacity/2, 1)), g.capacity)
}

// reserve refuses a caller whose calls hold more than the free capacity. So one caller can use half
// of the capacity, and each of several an equal share, and a further one always finds room.
func (g *admission) reserve(by *callerLoad, weight, capacity int64) (reservation, error) {
	held, own := reservation{g, by, weight}, int64(0)
	free := capacity - (g.running.Add(weight) - weight)
	if by != nil {
		own = by.running.Add(weight) - weight
	}
	switch {
	case weight > free:
		held.release()
		return reservation{}, rpcerror.ErrOverloaded
	case own > free:
		held.release()
		by.refused.Inc()
		return reservation{}, errCallerOverloaded
	default:
		return held, nil
	}
}

// errCallerOverloaded is returned when one caller would crowd out others.
var errCallerOverloaded = rpcerror.WithText(consent.ErrOverloaded, "this caller has too many calls in "+
	"progress, or exceeds its max_checks_per_second: wait, then try again")

// callerLoad is the load of one caller on this server. Callers have limits, and connections and
// tenants don't: an application may open any number of connections, and many share a tenant. So
// without callers, there is only the limit of all calls.
type callerLoad struct {
	requests, refused prometheus.Counter

	running    atomic.Int64 // weight of its calls
	maxChecks  atomic.Int64 // a second; 0 for no limit
	checkedFor atomic.Int64 // time that its checks have used up, in nanoseconds since 1970
}

// callerLoads has the loads of all callers by name. They outlast changes of the callers file. Reads
// take no lock, because each check needs one.
type callerLoads struct {
	requests, refused *prometheus.CounterVec

	byName sync.Map // of *callerLoad
}

func newCallerLoads() *callerLoads {
	return &callerLoads{
		requests: newCounter("consentd_caller_requests_total", "Total number of requests, by "+
			"caller. Each check in a stream, batch or segment is a request, and so is each event "+
			"and imported row.", "caller"),
		refused: newCounter("consentd_caller_overloads_total", "Total number of calls and checks "+
			"refused because their caller would have crowded out others, by caller.", "caller"),
	}
}

// of returns the load of a caller, with its current limit.
func (l *callerLoads) of(caller *callers.Caller) *callerLoad {
	found, isKnown := l.byName.Load(caller.Name)
	if !isKnown {
		found, _ = l.byName.LoadOrStore(caller.Name, &callerLoad{
			requests: l.requests.WithLabelValues(caller.Name),
			refused:  l.refused.WithLabelValues(caller.Name),
		})
	}
	load := found.(*callerLoad) //nolint:errcheck // the map has no others
	if load.maxChecks.Load() != caller.MaxChecksPerSecond {
		load.maxChecks.Store(caller.MaxChecksPerSecond)
		load.checkedFor.Store(0) // it was used up at the former rate
	}
	return load
}

// callerLoad returns the load of the caller in a stream's or batch's context, or nil.
func (c *core) callerLoad(ctx context.Context) *callerLoad {
	caller, _ := ctx.Value(callerKey{}).(*callers.Caller)
	if caller == nil {
		return nil
	}
	return c.authorizer.loads.of(caller)
}

// checksBurst is the time for which a caller may exceed its rate. A call with more checks is
// answered as a whole, and the next ones have to wait for its share of the rate.
const checksBurst = time.Second

// delay counts checks, and returns 0 if they are within the caller's rate. Otherwise it counts none
// and returns the time until they are.
func (l *callerLoad) delay(now time.Time, checks int) time.Duration {
	if l == nil {
		return 0
	}
	most := l.maxChecks.Load()
	if most == 0 {
		return 0
	}
	cost := int64(float64(checks) / float64(most) * float64(time.Second))
	for {
		used := l.checkedFor.Load()
		if ahead := time.Duration(used - now.UnixNano()); ahead > checksBurst {
			return ahead - checksBurst
		}
		if l.checkedFor.CompareAndSwap(used, max(used, now.UnixNano())+cost) {
			return 0
		}
	}
}

// onlyDenies reports whether a request writes nothing but denials. No limit applies to them.
func onlyDenies(request any) bool {
	write, ok := request.(*consentv1.WriteEventsRequest)
	if !ok {
		_, ok = request.(*consentv1.RecordSignalRequest)
		return ok
	}
	return !slices.ContainsFunc(write.GetEvents(), func(event *consentv1.Event) bool {
		return !isDenial(event.GetKind())
	})
}

func isDenial(kind consentv1.EventKind) bool {
	return kind > 0 && kind <= math.MaxUint8 && consent.EventKind(kind).IsDenial()
}
