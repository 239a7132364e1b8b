package restore

import (
	"context"
	"slices"
	"sync"
	"time"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Pacing a restore by commits isn't enough, because a commit only means that a quorum has stored
// the entry. A slow member would accumulate unapplied entries until its checks became stale. It
// would then block at the last step while building the restored state, which on the leader would
// also block all opt-outs.
//
// A restore is also used for disaster recovery, so no member may block it forever. The barrier
// doesn't wait for a member that is unreachable or makes no progress. Such a member applies the
// same steps later, and answers no check until it has caught up.

const (
	// reportTimeout limits each status report request.
	reportTimeout = 2 * time.Second
	// silenceLimit is how long the requests to a member may fail before it is considered down. It
	// is longer than reportTimeout, so that one lost request doesn't leave a member behind.
	silenceLimit = 3 * time.Second

	// applyStallTimeout is how long a member may take to apply its next entry.
	applyStallTimeout = 10 * time.Second
	// minBuildStallTimeout is the minimum time allowed for building each percent of the restored
	// state.
	minBuildStallTimeout = time.Minute

	// The polling interval is a tenth of the time waited so far, clamped to this range.
	minPause = 2 * time.Millisecond
	maxPause = 200 * time.Millisecond
)

// Cluster is the interface that a Barrier needs to poll the members.
type Cluster interface {
	// Servers returns all members, including the sender.
	Servers() []raft.Server
	// MemberReport requests a member's report.
	MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error)
	// Awaiting is called with the ids of the members that the barrier is waiting for.
	Awaiting(ids []string)
}

// Barrier tracks the members' progress during one restore. It isn't safe for concurrent use.
type Barrier struct {
	cluster Cluster
	began   time.Time
	members map[raft.ServerID]*member
	waits   int // the number of waits so far, including the current one

	// Requests keep running between calls of wait, so that only the first call is delayed by a
	// member that is down.
	requests sync.WaitGroup
	answers  chan answer
	ctx      context.Context // cancels the requests
	cancel   context.CancelFunc
}

// member holds the barrier's per-member state.
type member struct {
	report       *peerv1.ReportResponse // the newest report; nil before the first
	reportWait   int                    // which call of Barrier.wait requested the report
	isAsked      bool                   // a request is in flight
	failingSince time.Time              // the start of the current series of failures, or zero
	isDown       bool
	progressAt   time.Time
	isStalled    bool
}

// answer is the result of polling one member. The report is nil if the request failed.
type answer struct {
	of      *member
	wait    int // sequence number of the wait that sent the request
	askedAt time.Time
	report  *peerv1.ReportResponse
}

// NewBarrier returns a barrier for a restore that begins now. The caller must close it.
func NewBarrier(ctx context.Context, cluster Cluster) *Barrier {
	ctx, cancel := context.WithCancel(ctx)
	return &Barrier{
		cluster: cluster,
		began:   time.Now(),
		members: map[raft.ServerID]*member{},
		answers: make(chan answer),
		ctx:     ctx,
		cancel:  cancel,
	}
}

// Close cancels in-flight requests.
func (b *Barrier) Close() {
	b.cancel()
	b.requests.Wait()
}

// WaitApplied blocks until each member has applied the given index, is down, or is stalled. It
// fails only if ctx is done.
func (b *Barrier) WaitApplied(ctx context.Context, index uint64) error {
	return b.wait(ctx, goal{index: index, since: time.Now()})
}

// Build identifies the restored state that each member builds from the backup.
type Build struct {
	Epoch uint64 // identifies the restore
	Index uint64 // the log index of the RestoreVerify step, which ends the backup data
}

// Straggler is a member that hasn't finished building the restored state.
type Straggler struct {
	ID     string
	IsDown bool // true if unreachable, false if stalled
	Leads  bool // whether the member last reported being the leader
}

// WaitBuilt returns once each member has built the state, is down, or is stalled. It returns the
// members that haven't built the state, or the error of the context. It ignores earlier reports,
// because a member loses the built state when it restarts.
func (b *Barrier) WaitBuilt(ctx context.Context, build Build) ([]Straggler, error) {
	built := goal{index: build.Index, build: &build, since: time.Now()}
	if err := b.wait(ctx, built); err != nil {
		return nil, err
	}

	var stragglers []Straggler
	for _, server := range b.cluster.Servers() {
		if m := b.member(server.ID); !b.hasReached(m, built) {
			stragglers = append(stragglers, Straggler{
				ID:     string(server.ID),
				IsDown: m.isDown,
				Leads:  m.report.GetLeadsSinceS() != 0,
			})
		}
	}
	return stragglers, nil
}

// goal is the condition that Barrier.wait waits for each member to meet.
type goal struct {
	index uint64 // the log index that each member must have applied
	build *Build // the restore that each member must have built; nil for none
	since time.Time
}

// isReached reports whether a report meets the goal. The report may be nil.
func (g goal) isReached(report *peerv1.ReportResponse) bool {
	switch {
	case report == nil || report.GetApplied() < g.index:
		return false
	case g.build == nil:
		return true
	default:
		return report.GetRestore().GetBuiltEpoch() == g.build.Epoch
	}
}

// hasProgressed reports whether a member made progress between two reports. It ignores entries
// beyond the goal's index, because a member keeps applying those even if its restore is stuck.
// Decreasing counters indicate a restart, which counts as progress.
func (g goal) hasProgressed(before, after *peerv1.ReportResponse) bool {
	return before == nil ||
		min(before.GetApplied(), g.index) != min(after.GetApplied(), g.index) ||
		before.GetRestore().GetPercent() != after.GetRestore().GetPercent()
}

// wait polls the members until each has reached the goal, is down, or is stalled.
func (b *Barrier) wait(ctx context.Context, g goal) error {
	defer b.cluster.Awaiting(nil)
	b.waits++

	// Request reports even if the goal is already met, so that the next call has recent data.
	b.collect(g)
	b.askAll()

	nextRound := time.NewTimer(minPause)
	defer nextRound.Stop()
	for {
		awaited := b.awaited(g)
		if len(awaited) == 0 {
			return nil
		}

		select {
		case answer := <-b.answers:
			b.record(answer, g)
		case <-nextRound.C:
			b.cluster.Awaiting(awaited)
			b.askAll()
			nextRound.Reset(min(max(time.Since(g.since)/10, minPause), maxPause))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// collect records the responses received since the last wait.
func (b *Barrier) collect(g goal) {
	for {
		select {
		case answer := <-b.answers:
			b.record(answer, g)
		default:
			return
		}
	}
}

// askAll requests a report from each member that has no request in flight.
func (b *Barrier) askAll() {
	for _, server := range b.cluster.Servers() {
		m := b.member(server.ID)
		if m.isAsked {
			continue
		}

		m.isAsked = true
		result := answer{of: m, wait: b.waits, askedAt: time.Now()}
		b.requests.Go(func() {
			ctx, cancel := context.WithTimeout(b.ctx, reportTimeout)
			defer cancel()
			if report, err := b.cluster.MemberReport(ctx, server); err == nil {
				result.report = report
			}

			select {
			case b.answers <- result:
			case <-b.ctx.Done():
			}
		})
	}
}

// record updates a member's state from a response.
func (b *Barrier) record(a answer, g goal) {
	m := a.of
	m.isAsked = false

	if a.report == nil {
		if m.failingSince.IsZero() {
			m.failingSince = a.askedAt
		}
		m.isDown = m.report == nil || time.Since(m.failingSince) > silenceLimit
		return
	}
	m.failingSince = time.Time{}
	m.isDown = false

	isFine := g.hasProgressed(m.report, a.report) || g.isReached(a.report)
	m.report = a.report
	m.reportWait = a.wait
	if isFine {
		m.progressAt = time.Now()
		m.isStalled = false
		return
	}

	// Count idle time only since this call of Barrier.wait began, because the member may have had
	// no work before.
	idle := min(time.Since(m.progressAt), time.Since(g.since))
	if idle > b.stallTimeout(m, g) {
		m.isStalled = true
	}
}

// stallTimeout returns how long to wait for a member that is making no progress toward g.
func (b *Barrier) stallTimeout(m *member, g goal) time.Duration {
	if m.report.GetApplied() < g.index {
		return applyStallTimeout
	}

	// Scale the timeout with the duration of the restore, because larger backups progress more
	// slowly.
	return max(minBuildStallTimeout, 2*m.progressAt.Sub(b.began))
}

// awaited returns the sorted ids of the members that are still progressing toward a goal.
func (b *Barrier) awaited(g goal) (ids []string) {
	for _, server := range b.cluster.Servers() {
		m := b.member(server.ID)
		if !m.isDown && !m.isStalled && !b.hasReached(m, g) {
			ids = append(ids, string(server.ID))
		}
	}

	slices.Sort(ids)
	return ids
}

// hasReached reports whether a member is known to meet the goal of the current wait.
func (b *Barrier) hasReached(m *member, g goal) bool {
	isOutdated := g.build != nil && m.reportWait != b.waits
	return !isOutdated && g.isReached(m.report)
}

func (b *Barrier) member(id raft.ServerID) *member {
	if b.members[id] == nil {
		b.members[id] = &member{}
	}
	return b.members[id]
}
