package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// promoter promotes learners that stay healthy, unless they are to stay learners. It never removes
// a dead member, because it can't distinguish a dead member from an unreachable member.
//
// It is the leader's regular check of the members' health. So it also publishes figures about that
// health, and looks for a slow disk.
type promoter struct {
	membership *membership
	interval   time.Duration // the time between two checks of the members' health
	slowDisk   slowDiskHandover

	// These are the results of health.failuresTolerated and health.whyNoSpace at the last check.
	// They are -1 and nil while this replica doesn't lead.
	failuresTolerated atomic.Int64
	whyNoSpace        atomic.Pointer[string]

	// unhealthy maps the ids of unhealthy members to the time since which they are so, in seconds
	// since 1970. The map is nil while this replica doesn't lead.
	unhealthy atomic.Pointer[map[string]int64]
}

func newPromoter(m *membership, interval time.Duration) *promoter {
	p := &promoter{membership: m, interval: interval, slowDisk: slowDiskHandover{membership: m}}
	p.clearFigures()
	return p
}

// run promotes learners while this replica leads, until the context ends. leads reports whether it
// does, and returns a channel that is closed when this may have changed.
func (p *promoter) run(ctx context.Context, leads func() (isLeader bool, changed <-chan struct{})) {
	ticks := time.Tick(p.interval)
	var healthyLearners []string
	wasLeader := false
	for {
		// A new leader checks at once, and ignores the results of an earlier term.
		isLeader, changed := leads()
		if isLeader && !wasLeader {
			healthyLearners = p.check(ctx, nil)
		}
		wasLeader = isLeader

		due := ticks
		if !isLeader {
			due = nil
			p.clearFigures()
		}

		select {
		case <-due:
			healthyLearners = p.check(ctx, healthyLearners)
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// check returns the healthy learners that may vote. It promotes a learner that was healthy in the
// previous check too: a learner that is healthy only now and then would be a poor voter.
// autoPromote checks again, because meanwhile a learner may have been removed or demoted.
func (p *promoter) check(ctx context.Context, wereHealthy []string) []string {
	all := p.membership.node.clusterHealth(ctx)
	p.publishFigures(&all)
	p.slowDisk.check(ctx, &all)

	var healthy []string
	for _, m := range all.members {
		if !p.membership.isPromotable(&m) {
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

// publishFigures stores the figures of a check for other goroutines.
func (p *promoter) publishFigures(all *health) {
	p.failuresTolerated.Store(int64(all.failuresTolerated()))
	p.whyNoSpace.Store(all.whyNoSpace())

	// A member keeps its time while it stays unhealthy, and loses it as soon as it is healthy.
	before := *p.unhealthy.Load()
	since := map[string]int64{}
	for _, m := range all.members {
		if m.unhealthy != "" {
			since[m.ID] = cmp.Or(before[m.ID], time.Now().Unix())
		}
	}
	p.unhealthy.Store(&since)
}

// clearFigures stores the figures of a replica that doesn't lead.
func (p *promoter) clearFigures() {
	p.failuresTolerated.Store(-1)
	p.whyNoSpace.Store(nil)
	p.unhealthy.Store(new(map[string]int64))
}
