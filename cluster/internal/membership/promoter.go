package membership

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
)

// Promoter promotes healthy learners, except those configured as permanent learners. It never
// removes members, because a dead member can't be distinguished from an unreachable one.
//
// Because it polls the members on the leader, it also publishes health statistics and detects slow
// disks.
type Promoter struct {
	changer  *Changer
	interval time.Duration // the interval between checks of the members' health
	slowDisk slowDiskHandover

	// Results of the last health check. They are -1 and nil unless this replica is the leader.
	failuresTolerated atomic.Int64
	whyNoSpace        atomic.Pointer[string]

	// unhealthy maps member ids to the Unix time at which they became unhealthy. It is nil unless
	// this replica leads.
	unhealthy atomic.Pointer[map[string]int64]
}

// NewPromoter returns a Promoter that checks the members' health at an interval.
func NewPromoter(c *Changer, interval time.Duration) *Promoter {
	p := &Promoter{changer: c, interval: interval, slowDisk: slowDiskHandover{changer: c}}
	p.clear()
	return p
}

// Run promotes learners until ctx is done. The leads callback reports whether this replica is the
// leader, and returns a channel that is closed when that may have changed.
func (p *Promoter) Run(ctx context.Context, leads func() (isLeader bool, changed <-chan struct{})) {
	ticks := time.Tick(p.interval)
	var healthyLearners []string
	wasLeader := false
	for {
		// On becoming leader, check the learners immediately, discarding results from earlier
		// terms.
		isLeader, changed := leads()
		if isLeader && !wasLeader {
			healthyLearners = p.check(ctx, nil)
		}
		wasLeader = isLeader

		due := ticks
		if !isLeader {
			due = nil
			p.clear()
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

// FailuresTolerated returns how many more voters could fail at the last check, or -1 if this
// replica doesn't lead.
func (p *Promoter) FailuresTolerated() int { return int(p.failuresTolerated.Load()) }

// WhyNoSpace returns an explanation if the last check found too few voters with disk space for a
// quorum, and nil otherwise.
func (p *Promoter) WhyNoSpace() *string { return p.whyNoSpace.Load() }

// UnhealthySince returns the Unix time at which each member became unhealthy. It is nil unless this
// replica leads. The caller must not modify the map.
func (p *Promoter) UnhealthySince() map[string]int64 { return *p.unhealthy.Load() }

// check returns the healthy learners that are eligible for promotion. It promotes those that also
// passed the previous check, to avoid promoting a flapping learner. autoPromote revalidates each
// one, because it may have been removed or demoted in the meantime.
func (p *Promoter) check(ctx context.Context, wereHealthy []string) []string {
	all := p.changer.replica.Health(ctx)
	p.publish(&all)
	p.slowDisk.check(ctx, &all)

	var healthy []string
	for _, m := range all.Members {
		if !p.changer.isPromotable(&m) {
			continue
		}
		healthy = append(healthy, m.ID)

		if !slices.Contains(wereHealthy, m.ID) {
			continue
		}
		if err := p.changer.autoPromote(ctx, m.ID); err != nil && ctx.Err() == nil {
			p.changer.log.Warn("failed to promote a learner, retrying", "replica", m.ID,
				"error", err)
		}
	}
	return healthy
}

// publish stores the results of a check for other goroutines.
func (p *Promoter) publish(all *health.Cluster) {
	p.failuresTolerated.Store(int64(all.FailuresTolerated()))
	p.whyNoSpace.Store(all.WhyNoSpace())

	// Keep the original timestamp for as long as a member stays unhealthy.
	before := *p.unhealthy.Load()
	since := map[string]int64{}
	for _, m := range all.Members {
		if m.Unhealthy != "" {
			since[m.ID] = cmp.Or(before[m.ID], time.Now().Unix())
		}
	}
	p.unhealthy.Store(&since)
}

// clear resets the published results when this replica isn't the leader.
func (p *Promoter) clear() {
	p.failuresTolerated.Store(-1)
	p.whyNoSpace.Store(nil)
	p.unhealthy.Store(new(map[string]int64))
}
