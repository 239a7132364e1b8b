package server

import (
	"context"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/checkcount"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/tasks"
	"github.com/consentd/consentd/server/internal/views"
)

// sharedState is the state that all services share.
type sharedState struct {
	Options

	// batchState is the State if it reads several records at once, and otherwise nil.
	batchState BatchState
	// cache is the State of a sidecar. It is nil on a replica.
	cache CacheState

	gate     *auth.Gate
	audit    *auth.AuditLog
	statuses *statusMapper

	checkCounter *checkcount.Counter
	decisions    *decisionCounts
	comparisons  *comparisonCounts
	ignored      ignoredCounts
	load         *loadMonitor
	watchMetrics *watchMetrics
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
		decisions:    new(decisionCounts),
		comparisons:  &comparisonCounts{byOwn: map[bool]*decisionCounts{false: {}, true: {}}},
		watchMetrics: newWatchMetrics(),
		pacer:        pacerOf(o.State),
		blocks:       sync.Pool{New: func() any { return new(block) }},
		persons:      sync.Pool{New: func() any { return new(person) }},
		views:        loader,
		tasks:        tasks.NewGroup(o.Logger),
		propagation: propagation.NewWaiter(propagation.Options{
			State: o.State, Views: loader, IsSidecar: o.Records == nil,
		}),
	}
	if o.Upstream != nil {
		c.Upstream = checkcount.Forwarding(o.Upstream)
		c.cache = &recoveringCache{o.State.(CacheState), c} //nolint:errcheck // validated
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
