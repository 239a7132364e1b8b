package client

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/balancer"
)

// route stores the replica of a call's last attempt, which the next attempt avoids.
type route struct {
	last atomic.Pointer[replica]
	// avoidsOutdated is set once a replica was too old for the call.
	avoidsOutdated atomic.Bool
	// refusedBy has a bit for the replica.order of each target that has refused the call.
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

// picker is a round robin that skips avoided replicas, the replica of the call's previous attempt,
// targets that have refused the call, and fallbacks, if there are others.
type picker struct {
	balancer.Picker
	replicas *atomic.Int64
}

// Pick returns the connection for a call, and stores its replica in the call's route.
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	call := routeOf(info.Ctx)

	// The round robin is asked until it offers a replica without a cost. It gets more tries than
	// there are replicas, because other callers advance it meanwhile. A single replica gets two.
	var best balancer.PickResult
	var chosen *replica
	var least int
	for tries := 4 * p.replicas.Load(); ; tries-- {
		result, err := p.Picker.Pick(info)
		r, ok := result.SubConn.(*replica)
		if err != nil || !ok {
			return result, err
		}

		if cost := r.costFor(call); chosen == nil || cost < least {
			best = result
			chosen = r
			least = cost
		}
		if least == 0 || tries <= 3 {
			break
		}
	}

	if call != nil {
		call.last.Store(chosen)
	}
	best.SubConn = chosen.SubConn
	return best, nil
}

// costFor ranks the replica for a call, whose route may be nil. The first target costs 0, and a
// fallback its order. So a fallback is better than a replica that the call avoids.
func (r *replica) costFor(call *route) int {
	const refused, avoided = math.MaxInt, math.MaxInt - 1
	switch {
	case call != nil && call.refusedBy.Load()>>r.order&1 != 0:
		return refused
	case r.isAvoided():
		return avoided
	case call == nil:
		return r.order
	case call.last.Load() == r:
		// The call's previous attempt went to this replica.
		return avoided
	case call.avoidsOutdated.Load() && time.Now().UnixNano() < r.outdatedUntil.Load():
		return avoided
	default:
		return r.order
	}
}
