package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// promoter promotes learners that stay healthy, unless they are to stay learners. It never removes
// a dead member, because it can't distinguish a dead one from an unreachable one.
type promoter struct {
	membership        *membership
	interval          time.Duration // between two checks of the members' health
	slowDisk          slowDiskHandover
	failuresTolerated atomic.Int64           // at the last check; -1 while not leading
	whyNoSpace         atomic.Pointer[string] // health.whyNoSpace of the last check
	// since when members are unhealthy, in seconds since 1970, by id; nil while not leading
	unhealthy atomic.Pointer[map[string]int64]
}

func newPromoter(m *membership, interval time.Duration) *promoter {
	p := &promoter{membership: m, interval: interval, slowDisk: slowDiskHandover{membership: m}}
	p.failuresTolerated.Store(-1)
	p.unhealthy.Store(new(map[string]int64))
	return p
}

// run promotes learners while this replica leads, until the context ends. leads reports whether it
// does, and returns a channel that is closed when this may have changed.
func (p *promoter) run(ctx context.Context, leads func() (isLeader bool, changed <-chan struct{})) {
	checks := time.Tick(p.interval)
	var healthy []string
	for leading := false; ; {
		isLeader, changed := leads()
		if isLeader && !leading {
			healthy = p.check(ctx, nil)
		}
		leading = isLeader
		due := checks
		if !isLeader {
			due = nil
			p.failuresTolerated.Store(-1)
			p.whyNoSpace.Store(nil)
			p.unhealthy.Store(new(map[string]int64))
		}
		select {
		case <-due:
			healthy = p.check(ctx, healthy)
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// check returns the healthy learners that may vote, and promotes those that were healthy in the
// previous check too: a learner that is healthy only now and then would be a poor voter.
// autoPromote checks again, because meanwhile a learner may have been removed or demoted.
func (p *promoter) check(ctx context.Context, wereHealthy []string) []string {
	h := p.membership.node.clusterHealth(ctx)
	p.failuresTolerated.Store(int64(h.failuresTolerated()))
	p.whyNoSpace.Store(h.whyNoSpace())
	before, unhealthy := *p.unhealthy.Load(), map[string]int64{}
	for _, m := range h.members {
		if m.unhealthy != "" {
			unhealthy[m.ID] = cmp.Or(before[m.ID], time.Now().Unix())
		}
	}
	p.unhealthy.Store(&unhealthy)
	p.slowDisk.check(ctx, &h)
	var healthy []string
	for _, m := range h.members {
		if m.voter || m.unhealthy != "" || p.membership.node.staysLearner(m.ID) {
			continue
		}
		healthy = append(healthy, m.ID)
		if !slices.Contains(wereHealthy, m.ID) {
			continue
		}
		if err := p.membership.autoPromote(ctx, m.ID); err != nil && ctx.Err() == nil {
			p.membership.log.Warn("failed to promote a learner, retrying", "replica", m.ID,
				"error", err)
		}
	}
	return healthy
}
