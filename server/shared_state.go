package server

import (
	"context"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/checkcount"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/proxy"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/tasks"
	"github.com/consentd/consentd/server/internal/telemetry"
	"github.com/consentd/consentd/server/internal/views"
)

// sharedState is the state that all services share.
type sharedState struct {
	Options

	// batchState is the State if it reads several records at once, and otherwise nil.
	batchState BatchState
	// cache is the State of a sidecar. It is nil on a replica.
	cache CacheState
	proxy *proxy.Proxy // nil on a replica

	gate     *auth.Gate
	audit    *auth.AuditLog
	statuses *statusMapper

	checkCounter *checkcount.Counter
	decisions    *telemetry.Decisions
	comparisons  *telemetry.Comparisons
	ignored      *telemetry.IgnoredSignals
	calls        *telemetry.Calls
	load         *telemetry.LoadMonitor
	pacer        *pacer.Pacer

	blocks  sync.Pool // holds *block
	batches sync.Pool // holds *batch
	persons sync.Pool // holds *person

	views       *views.Loader
	propagation *propagation.Waiter
	tasks       *tasks.Group
}

func newSharedState(o Options) *sharedState {
	batchState, _ := o.State.(BatchState)
	loader := views.NewLoader(views.Options{State: o.State, Bounds: o.Records, Now: o.Now})

	c := &sharedState{
		Options:    o,
		batchState: batchState,
		gate: auth.NewGate(auth.Options{
			Callers: o.Callers, RequireTenant: o.RequireTenant, Capacity: o.MaxInFlight,
			Logger: o.Logger, Now: o.Now,
		}),
		audit:        auth.NewAuditLog(o.Logger),
		statuses:     &statusMapper{state: o.State, ready: o.Ready, log: o.Logger},
		checkCounter: checkcount.New(),
		decisions:    new(telemetry.Decisions),
		comparisons:  new(telemetry.Comparisons),
		ignored:      telemetry.NewIgnoredSignals(o.Logger),
		calls:        telemetry.NewCalls(o.Logger, untimedServices(o)...),
		pacer:        pacerOf(o.State),
		blocks:       sync.Pool{New: func() any { return new(block) }},
		persons:      sync.Pool{New: func() any { return new(person) }},
		views:        loader,
		tasks:        tasks.NewGroup(o.Logger),
		propagation: propagation.NewWaiter(propagation.Options{
			State: o.State, Views: loader, IsSidecar: o.Records == nil,
		}),
	}
	c.load = telemetry.NewLoadMonitor(c.calls, c.decisions, c.gate)

	if o.Upstream != nil {
		c.Upstream = checkcount.Forwarding(o.Upstream)
		c.cache = &recoveringCache{o.State.(CacheState), c} //nolint:errcheck // validated
		c.proxy = proxy.New(proxy.Options{
			Upstream: c.Upstream, PlaintextUpstream: o.PlaintextUpstream,
			Views: c.views, Gate: c.gate, Propagation: c.propagation, Tasks: c.tasks,
			Pacer: c.pacer, Now: o.Now,
		})
	}
	return c
}

// ownRecord returns the records of a linked subject as LinkedRecords does.
func (c *sharedState) ownRecord(
	ctx context.Context, t *consent.Tenant, subject string,
) (own, served consent.Record, err error) {
	linked, ok := c.Records.(LinkedRecords)
	if !ok {
		return nil, nil, rpcerror.ErrUnimplemented
	}
	return linked.OwnRecord(ctx, t, subject)
}

// untimedServices returns the services whose slow calls aren't logged.
func untimedServices(o Options) []string {
	// Membership changes take long by nature.
	untimed := []string{consentv1.ClusterService_ServiceDesc.ServiceName}

	// The replicas log the slow calls that a sidecar proxies.
	if o.Upstream != nil {
		untimed = append(untimed, proxy.ServiceNames()...)
	}
	return untimed
}

// pacedState is a State with bulk work of its own, such as snapshots. A replica's node is one.
type pacedState interface {
	Pacer() *pacer.Pacer
}

// pacerOf returns the pacer for a server. It is shared with the state, because only the server
// knows whether there are checks.
func pacerOf(state State) *pacer.Pacer {
	if paced, ok := state.(pacedState); ok {
		return paced.Pacer()
	}
	return pacer.New()
}
