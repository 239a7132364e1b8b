// Package auth implements authentication, authorization, admission control and the audit log. A
// call passes the [Gate] in this order:
//
//  1. Authentication finds the caller by its bearer token or its client certificate.
//  2. Authorization compares the caller's roles with the table of all methods. A method that isn't
//     in the table keeps the server from starting. Without a callers file, the roles depend on the
//     local user who owns the connection.
//  3. Each request is checked for the tenants and kinds of events that the caller may send, and
//     against its rate limit.
//  4. Admission reserves capacity, or refuses the call at once. A write of only blocking events is
//     always admitted.
//
// A [Stream] repeats step 3 for each message, and its handler acquires capacity for each unit of
// work. The stream is closed if its caller expires or the caller's roles or tenants change.
//
// Admission is in this package because its limits are per caller. Fixed per-caller shares would
// need configuration and be wasted on idle callers. Instead, a caller may hold as much capacity as
// remains free. The trade-off is that a single caller can use only half of the capacity.
package auth

import (
	"context"
	"log/slog"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/logs"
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

// Options configure a Gate. Capacity, Logger and Now are required.
type Options struct {
	Callers       *callers.File // nil disables authentication
	AdminUsers    []int         // without Callers, the uids that have every role; nil for all users
	IsSidecar     bool          // without Callers, a sidecar leaves tokens to the replicas
	RequireTenant bool          // refuses requests without a tenant
	Capacity      int64         // the total weight of the calls that may run at once
	Logger        *slog.Logger
	Now           func() time.Time
}

// Gate authenticates, authorizes and admits the calls of one server. It is safe for concurrent use.
type Gate struct {
	callers       *callers.File // nil without authentication
	adminUsers    []int         // nil with authentication, or if every user has every role
	isSidecar     bool
	requireTenant bool
	now           func() time.Time
	loads         *callerLoads

	log        *slog.Logger
	logLimiter *logs.Limiter
	refused    *prometheus.CounterVec

	// Padding prevents false sharing between the read-only fields and the admission counter, which
	// every call updates.
	_         [64]byte
	admission admission
}

// NewGate returns an idle gate.
func NewGate(o Options) *Gate {
	if o.Callers != nil {
		o.AdminUsers = nil
	}

	return &Gate{
		callers:       o.Callers,
		adminUsers:    o.AdminUsers,
		isSidecar:     o.IsSidecar,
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

// Collectors returns the per-caller metrics, or nil if authentication is disabled.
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

// AcquireLarge is like Acquire, but reserves capacity for many checks. Such requests may use only
// half of the capacity, though an idle server admits a request of any size.
func (g *Gate) AcquireLarge(ctx context.Context, checks int) (Reservation, error) {
	return g.admission.acquireLarge(g.loads.of(callerOf(ctx)), checks)
}

// AcquireList is like AcquireLarge for a batch or a segment chunk. Small lists may use three
// quarters of the capacity, so that bulk jobs can't starve them.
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

// Check charges a unary request to its caller and authorizes its contents. It fails if the caller
// is over its rate limit or isn't allowed to send the request.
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

// Acquire reserves capacity for a unary request, or rejects it without waiting.
func (c *Call) Acquire(request any) (Reservation, error) {
	switch request := request.(type) {
	case *healthpb.HealthCheckRequest, *consentv1.GetClusterStatusRequest:
		// These calls bypass admission control, so that they work on an overloaded server.
		return Reservation{}, nil
	case *consentv1.WriteEventsRequest:
		// Never shed opt-outs under load.
		if areAllBlocking(request.GetEvents()) {
			return c.gate.admission.acquireAlways(), nil
		}
	case *consentv1.RecordFormRequest:
		if len(request.GetRefused()) > 0 {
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

// AdmitQuestion authorizes and admits one check on a StreamCheck stream, which has already counted
// it. The stream is shared, so an error must fail only that check.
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

// HasRateLimit reports whether the caller has max_checks_per_second.
func (c *Call) HasRateLimit() bool { return c.load != nil && c.load.maxChecks.Load() != 0 }

// Context returns the context for the call's handler. To save allocations, it attaches the caller
// only if the handler reserves capacity itself, and the caller's name only if the store or the
// audit log records it.
func (c *Call) Context(ctx context.Context) context.Context {
	if c.caller == nil {
		return ctx
	}

	switch c.method {
	case consentv1.PermissionService_BatchCheck_FullMethodName,
		consentv1.PermissionService_CheckDeletion_FullMethodName,
		consentv1.PermissionService_Compare_FullMethodName,
		consentv1.PermissionService_Explain_FullMethodName:
		ctx = context.WithValue(ctx, callerKey{}, c.caller)
	}

	access := methodAccess[c.method]
	if needsName := access.writes || access.logged || access.person; needsName {
		return backend.WithCaller(ctx, c.caller.Name)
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
