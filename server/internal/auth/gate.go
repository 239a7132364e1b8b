// Package auth implements authentication, authorization, admission control and the audit log. A
// call passes the [Gate] in this order:
//
//  1. Authentication finds the caller by its bearer token or its client certificate.
//  2. Authorization compares the caller's roles with the table of all methods. A method that isn't
//     in the table keeps the server from starting.
//  3. Each request is checked for the tenants and kinds of events that the caller may send, and
//     against its rate limit.
//  4. Admission reserves capacity, or refuses the call at once. A write of only blocking events is
//     always admitted.
//
// A [Stream] repeats step 3 for each message, and its handler acquires capacity for each unit of
// work. It ends when its caller expires, or the caller's roles or tenants change.
//
// Admission is in this package because its limits are per caller. Fixed per-caller shares would
// need configuration and be wasted on idle callers. Instead, a caller may hold as much capacity as
// remains free. The trade-off is that a single caller can use only half of the capacity.
package auth

import (
	"context"
	"log/slog"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/logs"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// refusalInterval is the minimum time between log lines for the same caller and method.
const refusalInterval = 10 * time.Second

// Options configure a Gate. Only Callers and RequireTenant are optional.
type Options struct {
	Callers       *callers.File // nil disables authentication
	RequireTenant bool          // refuses requests without a tenant
	Capacity      int64         // the total weight of the calls that may run at once
	Logger        *slog.Logger
	Now           func() time.Time
}

// Gate authenticates, authorizes and admits the calls of one server. It is safe for concurrent use.
type Gate struct {
	callers       *callers.File // nil without authentication
	requireTenant bool
	now           func() time.Time
	loads         *callerLoads

	log        *slog.Logger
	logLimiter *logs.Limiter
	refused    *prometheus.CounterVec

	// Every call writes to admission. The padding prevents false sharing with the read-only fields.
	_         [64]byte
	admission admission
}

// NewGate returns an idle gate.
func NewGate(o Options) *Gate {
	return &Gate{
		callers:       o.Callers,
		requireTenant: o.RequireTenant,
		now:           o.Now,
		loads:         newCallerLoads(),
		log:           o.Logger,
		logLimiter:    logs.NewLimiter(refusalInterval, o.Now),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "consentd_calls_refused_total",
			Help: "Total number of calls that failed authentication or authorization, by caller " +
				"and required role. The role \"extra\" marks optional calls.",
		}, []string{"caller", "role"}),
		admission: admission{capacity: o.Capacity},
	}
}

// Collectors returns the metrics by caller. There are none without authentication.
func (g *Gate) Collectors() []prometheus.Collector {
	if g.callers == nil {
		return nil
	}
	return []prometheus.Collector{g.refused, g.loads.requests, g.loads.refused}
}

// RequestCounts returns the per-caller request counts since startup.
func (g *Gate) RequestCounts() map[string]float64 {
	if g.callers == nil {
		return nil
	}

	counts := map[string]float64{}
	for _, caller := range g.callers.List().All() {
		var metric dto.Metric
		_ = g.loads.of(caller).requests.Write(&metric) // a counter returns no error
		counts[caller.Name] = metric.GetCounter().GetValue()
	}
	return counts
}

// Authorize authenticates the caller of a method, and returns an error if it may not call the
// method.
func (g *Gate) Authorize(ctx context.Context, method string) (Call, error) {
	caller, err := g.authorize(ctx, method)
	if err != nil {
		return Call{}, err
	}
	return g.newCall(method, caller), nil
}

// StreamCheckCall returns the StreamCheck call that a handler's context belongs to.
func (g *Gate) StreamCheckCall(ctx context.Context) Call {
	return g.newCall(consentv1.PermissionService_StreamCheck_FullMethodName, callerOf(ctx))
}

func (g *Gate) newCall(method string, caller *callers.Caller) Call {
	return Call{gate: g, method: method, caller: caller, load: g.loads.of(caller)}
}

// Acquire admits a unit of work for the caller in a handler's context.
func (g *Gate) Acquire(ctx context.Context) (Reservation, error) {
	return g.admission.acquire(g.loads.of(callerOf(ctx)))
}

// AcquireLarge is like Acquire for the given number of checks. Large work may use only half of the
// capacity, but work of any size fits on an idle server.
func (g *Gate) AcquireLarge(ctx context.Context, checks int) (Reservation, error) {
	return g.admission.acquireLarge(g.loads.of(callerOf(ctx)), checks)
}

// AcquireList is AcquireLarge for a batch or a chunk. If that is a small list, it may use three
// quarters of the capacity, so that jobs can't crowd it out.
func (g *Gate) AcquireList(ctx context.Context, checks int, isSmall bool) (Reservation, error) {
	if !isSmall {
		return g.AcquireLarge(ctx, checks)
	}
	return g.admission.acquireList(g.loads.of(callerOf(ctx)), checks)
}

// AcquireBackup admits a backup or a restore. It may use the whole capacity, so that batches don't
// block an operator.
func (g *Gate) AcquireBackup() (Reservation, error) { return g.admission.acquireBackup() }

// Call is an authorized call. Its individual requests still have to be checked.
type Call struct {
	gate   *Gate
	method string
	caller *callers.Caller // nil if the call needs no authentication
	load   *callerLoad     // nil without a caller
}

// Check counts the request of a unary call. It returns an error if the caller exceeds its rate
// limit, or may not send the request.
func (c *Call) Check(ctx context.Context, request any) error {
	if c.load != nil {
		requests, areChecks := requestsIn(request)
		c.load.requests.Add(float64(requests))

		if areChecks && c.exceedsRate(requests) {
			return errCallerOverloaded
		}
	}
	return c.authorizeMessage(ctx, request)
}

// Acquire admits the request of a unary call, or refuses it at once.
func (c *Call) Acquire(request any) (Reservation, error) {
	switch request := request.(type) {
	case *healthpb.HealthCheckRequest, *consentv1.GetClusterStatusRequest:
		// These calls need no capacity, so that they work on an overloaded server.
		return Reservation{}, nil
	case *consentv1.WriteEventsRequest:
		// Never shed opt-outs under load.
		if areAllBlocking(request.GetEvents()) {
			return c.gate.admission.acquireAlways(), nil
		}
	case *consentv1.RecordSignalRequest:
		// The consent string isn't decoded yet and may contain an opt-out, so always admit it.
		return c.gate.admission.acquireAlways(), nil
	case *wire.Question:
		if err := convert.CheckSize(request.Size()); err != nil {
			return Reservation{}, err
		}
	}
	return c.gate.admission.acquire(c.load)
}

// AdmitQuestion is Check and Acquire for one check of StreamCheck. Many requests share that stream,
// so a refusal must fail only its check. The stream has counted the check already.
func (c *Call) AdmitQuestion(ctx context.Context, q *wire.Question) (Reservation, error) {
	if err := c.authorizeMessage(ctx, q); err != nil {
		return Reservation{}, err
	}
	if err := convert.CheckSize(q.Size()); err != nil {
		return Reservation{}, err
	}
	if c.load != nil && c.exceedsRate(1) {
		return Reservation{}, errCallerOverloaded
	}
	return c.gate.admission.acquire(c.load)
}

// exceedsRate charges checks against the caller's rate limit, and counts a rejection.
func (c *Call) exceedsRate(checks int) bool {
	// Check for a limit before calling delay, to avoid reading the clock for unlimited callers.
	if c.load.maxChecks.Load() == 0 || c.load.delay(c.gate.now(), checks) == 0 {
		return false
	}
	c.load.refused.Inc()
	return true
}

// Context returns the context for the call's handler. Each value costs an allocation, so it carries
// the caller only if the handler acquires capacity, and the name only if the store or the audit log
// needs it.
func (c *Call) Context(ctx context.Context) context.Context {
	if c.caller == nil {
		return ctx
	}

	switch c.method {
	case consentv1.PermissionService_BatchCheck_FullMethodName,
		consentv1.PermissionService_Compare_FullMethodName,
		consentv1.PermissionService_Explain_FullMethodName:
		ctx = context.WithValue(ctx, callerKey{}, c.caller)
	}

	access := methodAccess[c.method]
	if needsName := access.writes || access.logged || access.person; needsName {
		return consent.WithCaller(ctx, c.caller.Name)
	}
	return ctx
}

// callerKey is the key of the *callers.Caller in a handler's context.
type callerKey struct{}

// callerOf returns the caller in a handler's context, or nil.
func callerOf(ctx context.Context) *callers.Caller {
	caller, _ := ctx.Value(callerKey{}).(*callers.Caller)
	return caller
}
