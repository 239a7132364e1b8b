package auth

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/prometheus/client_golang/prometheus"
)

const (
	questionsPerUnit = 256 // number of batch checks that weigh as much as one call
	backupWeight     = 40  // a backup weighs as much as a batch of 10,000 checks
)

// admission limits concurrent load. Calls over capacity are rejected immediately, because queuing
// would only delay all calls. Large calls may use half of the capacity and small lists three
// quarters, so bulk jobs are shed first and single checks last.
type admission struct {
	capacity int64
	running  atomic.Int64 // the total weight of the running calls
}

// Reservation is the capacity held by an admitted call. The zero value holds nothing.
type Reservation struct {
	admission *admission
	caller    *callerLoad // nil without authentication
	weight    int64
}

// Release frees the reserved capacity. It must be called exactly once.
func (r Reservation) Release() {
	if r.admission != nil {
		r.admission.running.Add(-r.weight)
	}
	if r.caller != nil {
		r.caller.running.Add(-r.weight)
	}
}

// acquire admits a call, or returns rpcerror.ErrOverloaded or errCallerOverloaded.
func (a *admission) acquire(caller *callerLoad) (Reservation, error) {
	return a.reserve(caller, 1, a.capacity)
}

// acquireAlways admits a call even beyond the capacity. The call still counts toward the load.
func (a *admission) acquireAlways() Reservation {
	a.running.Add(1)
	return Reservation{admission: a, weight: 1}
}

// acquireLarge admits a large call, within half of the capacity.
func (a *admission) acquireLarge(caller *callerLoad, questions int) (Reservation, error) {
	half := max(a.capacity/2, 1)
	weight := min(1+int64(questions)/questionsPerUnit, half)
	return a.reserve(caller, weight, half)
}

// acquireList admits a call with a small list of checks. It may fill three quarters of the
// capacity, so large calls, which are limited to half, can't starve it.
func (a *admission) acquireList(caller *callerLoad, questions int) (Reservation, error) {
	quarter := a.capacity / 4
	weight := min(1+int64(questions)/questionsPerUnit, max(quarter, 1))
	return a.reserve(caller, weight, a.capacity-quarter)
}

// acquireBackup reserves capacity for a backup. Unlike other bulk work, a backup is admitted up to
// the server's full capacity.
func (a *admission) acquireBackup() (Reservation, error) {
	half := max(a.capacity/2, 1)
	return a.reserve(nil, min(backupWeight, half), a.capacity)
}

// reserve takes weight units of capacity for a call. It fails if too few are free, or if the caller
// already holds more than are free. The second rule limits a lone caller to about half of the
// capacity, gives several callers equal shares, and leaves room for a new caller.
func (a *admission) reserve(caller *callerLoad, weight, capacity int64) (Reservation, error) {
	// Add the weight optimistically and release it on rejection, to avoid a lock.
	held := Reservation{admission: a, caller: caller, weight: weight}
	heldByAll := a.running.Add(weight) - weight
	var heldByCaller int64
	if caller != nil {
		heldByCaller = caller.running.Add(weight) - weight
	}

	free := capacity - heldByAll
	switch {
	case weight > free:
		held.Release()
		return Reservation{}, rpcerror.ErrOverloaded
	case heldByCaller > free:
		held.Release()
		caller.refused.Inc()
		return Reservation{}, errCallerOverloaded
	default:
		return held, nil
	}
}

// errCallerOverloaded is returned for a caller above its concurrency limit or rate limit.
var errCallerOverloaded = rpcerror.WithText(consent.ErrOverloaded, "this caller exceeded its "+
	"concurrency limit or max_checks_per_second: retry with backoff")

// callerLoad is one caller's load on this server. Limits are per caller, not per connection or
// tenant: an application may open any number of connections, and many share a tenant. Without
// authentication, only the global limit applies.
type callerLoad struct {
	requests, refused prometheus.Counter

	running   atomic.Int64 // the total weight of the caller's running calls
	maxChecks atomic.Int64 // checks per second; 0 for no limit

	// rateSpentUntil is the rate limiter's virtual clock: the time, in Unix nanoseconds, through
	// which the caller's allowance is spent. Each check advances it.
	rateSpentUntil atomic.Int64
}

// callerLoads tracks each caller's load by name, across reloads of the callers file. Lookups are
// lock-free, because every check needs one.
type callerLoads struct {
	requests, refused *prometheus.CounterVec

	byName sync.Map // values are *callerLoad
}

func newCallerLoads() *callerLoads {
	return &callerLoads{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "consentd_caller_requests_total",
			Help: "Total number of requests, by caller. Each check in a stream, batch or segment " +
				"counts as one request, as does each event and imported row.",
		}, []string{"caller"}),
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "consentd_caller_overloads_total",
			Help: "Total number of calls and checks rejected by a caller's concurrency limit or " +
				"rate limit, by caller.",
		}, []string{"caller"}),
	}
}

// of returns the caller's load state, updated with its current rate limit, or nil if caller is nil.
func (l *callerLoads) of(caller *callers.Caller) *callerLoad {
	if caller == nil {
		return nil
	}

	found, isKnown := l.byName.Load(caller.Name)
	if !isKnown {
		found, _ = l.byName.LoadOrStore(caller.Name, &callerLoad{
			requests: l.requests.WithLabelValues(caller.Name),
			refused:  l.refused.WithLabelValues(caller.Name),
		})
	}
	load := found.(*callerLoad) //nolint:errcheck // the only type in the map

	// Reset the rate limiter if the callers file has changed the rate.
	if load.maxChecks.Load() != caller.MaxChecksPerSecond {
		load.maxChecks.Store(caller.MaxChecksPerSecond)
		load.rateSpentUntil.Store(0)
	}
	return load
}

// checksBurst is the rate limiter's burst allowance. A larger call is still answered in full, and
// subsequent calls wait until the debt is paid off.
const checksBurst = time.Second

// delay charges checks against the caller's rate limit, and returns 0. If the limit is exceeded, it
// charges nothing and returns the time to wait.
func (l *callerLoad) delay(now time.Time, checks int) time.Duration {
	rate := l.maxChecks.Load()
	if rate == 0 {
		return 0
	}

	cost := int64(float64(checks) / float64(rate) * float64(time.Second))
	for {
		usedUntil := l.rateSpentUntil.Load()
		if ahead := time.Duration(usedUntil - now.UnixNano()); ahead > checksBurst {
			return ahead - checksBurst
		}

		// Charge from no earlier than now, so that an idle caller accumulates no credit.
		if l.rateSpentUntil.CompareAndSwap(usedUntil, max(usedUntil, now.UnixNano())+cost) {
			return 0
		}
	}
}

// areAllBlocking reports whether events contains only blocking events.
func areAllBlocking(events []*consentv1.Event) bool {
	return !slices.ContainsFunc(events, func(e *consentv1.Event) bool {
		return !isBlocking(e.GetKind())
	})
}

// isBlocking reports whether events of a kind are blocking events.
func isBlocking(kind consentv1.EventKind) bool {
	// Check the range first: event.Kind is a byte, so a larger value would be truncated to a
	// different kind.
	return kind > 0 && kind <= math.MaxUint8 && event.Kind(kind).IsDenial()
}

// requestsIn returns the number of requests in a message, and whether they are checks. Each check,
// id, event and row is a request.
func requestsIn(message any) (requests int, areChecks bool) {
	switch message := message.(type) {
	case *wire.Question:
		return 1, true
	case *wire.Questions:
		return message.Checks(), true
	case *wire.BatchQuestions:
		return len(message.List), true
	case *consentv1.CompareRequest:
		return len(message.GetDecisions()), true
	case *consentv1.CheckDeletionRequest:
		return len(message.GetOwners()) + len(message.GetIdsToMatch()), true
	case *wire.Chunk:
		subjects := message.Other.GetSubjects()
		return len(message.Lengths) + len(subjects.GetIds()) + len(subjects.GetLengths()), true
	case *consentv1.WriteEventsRequest:
		return len(message.GetEvents()), false
	case *consentv1.ImportEventsRequest:
		return len(message.GetRows().GetRows()), false
	case *consentv1.WatchRequest:
		return max(1, len(message.GetFills().GetRequests())), false
	default:
		return 1, false
	}
}
