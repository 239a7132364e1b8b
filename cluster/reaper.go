package cluster

import (
	"context"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/store"
)

const (
	// maxPassInterval is the maximum interval between scans for expired records. The retention
	// clock treats a gap of more than twice that as a clock jump.
	maxPassInterval = 24 * time.Hour
	// minPassInterval is the minimum interval between scheduled scans, and the retry delay.
	minPassInterval = time.Minute
	// restFactor limits scanning to 1/restFactor of the time, even if policies change often.
	restFactor = 10
)

// reaperLeader is the reaper's interface to the local replica.
type reaperLeader interface {
	Leads() bool
	Plan() store.RetentionPlan
	// DeleteExpired scans for expired records once, and returns the number deleted.
	DeleteExpired(context.Context) (deleted int, err error)
}

// reaper schedules scans that delete records once forget_after has passed. A scan runs after a
// leader or policy change, and at least daily. The reaper persists nothing, because a new leader
// always starts a new scan.
type reaper struct {
	leader reaperLeader
	log    *slog.Logger
	task   *logs.Task

	lastPlan store.RetentionPlan // plan used by the last completed scan in this term
	earliest time.Time           // earliest start of the next scan
	due      time.Time           // when the next scan is due even if nothing changes

	lastPass atomic.Pointer[time.Time]
}

// newReaper returns a reaper. The caller calls Check every second or so, from one goroutine.
func newReaper(leader reaperLeader, log *slog.Logger) *reaper {
	task := logs.NewTask(log,
		"failed to delete expired records, retrying", "deletion of expired records recovered")
	return &reaper{leader: leader, log: log, task: task}
}

// LastPass returns when the last scan completed. It returns the zero time if this replica isn't the
// leader or hasn't completed a scan. It is safe for concurrent use.
func (r *reaper) LastPass() time.Time {
	if at := r.lastPass.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// Check scans for expired records if a scan is due.
func (r *reaper) Check(ctx context.Context) {
	var plan store.RetentionPlan
	if r.leader.Leads() {
		plan = r.leader.Plan()
	}
	if len(plan.Policies) == 0 {
		r.earliest, r.due = time.Time{}, time.Time{}
		r.lastPass.Store(nil)
		return
	}

	began := time.Now()
	hasChanged := plan.Epoch != r.lastPlan.Epoch || !maps.Equal(plan.Policies, r.lastPlan.Policies)
	if began.Before(r.earliest) || (!hasChanged && began.Before(r.due)) {
		return
	}

	deleted, err := r.leader.DeleteExpired(ctx)
	ended := time.Now()
	if err != nil {
		r.earliest, r.due = ended.Add(minPassInterval), time.Time{}
		if ctx.Err() == nil && r.leader.Leads() {
			r.task.Failed(err)
		}
		return
	}

	took := ended.Sub(began)
	r.lastPlan = plan
	r.due = began.Add(passInterval(plan))
	r.earliest = began.Add(min(restFactor*took, maxPassInterval))
	r.lastPass.Store(&ended)
	r.task.Succeeded()
	r.report(deleted, took)
}

// passInterval returns the interval between scans, which is also how long an expired record may
// remain.
func passInterval(plan store.RetentionPlan) time.Duration {
	if plan.Shortest == 0 {
		return maxPassInterval
	}
	shortest := time.Duration(plan.Shortest) * time.Millisecond
	return min(max(shortest/4, minPassInterval), maxPassInterval)
}

func (r *reaper) report(deleted int, took time.Duration) {
	if deleted > 0 {
		r.log.Info("deleted expired records",
			"subjects", deleted, "took", took.Round(time.Millisecond))
	}
	if lag := time.Duration(r.leader.Plan().Lag) * time.Millisecond; lag > maxPassInterval {
		r.log.Warn("clock jumped ahead, delaying the deletion of expired records for up to 30 days",
			"jump", lag.Round(time.Hour),
			"hint", "check the clock; this is expected after a long downtime or a restore")
	}
}
