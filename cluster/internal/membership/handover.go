package membership

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/diskwatch"
	"github.com/consentd/consentd/cluster/internal/membership/health"
)

// HandOverTimeout limits leadership transfer attempts. Beyond it, a regular election would be just
// as fast.
const HandOverTimeout = 3 * time.Second

// SpaceHandover transfers leadership when the leader's disk is nearly full.
//
// A leader with a nearly full disk accepts only blocking events, so it keeps trying to transfer
// leadership to a voter that has space. Elections ignore disk space: a replica that wins with a
// nearly full disk transfers leadership as soon as its term begins.
//
// Writes that the leader has no space for wait for the transfer, as they would for an election.
// They fail if no other voter can take over.
//
// If all voters are low on space and the leader can't even store blocking events, another voter may
// still be able to. Status reports don't distinguish these two levels, so leadership is passed to
// the next voter in id order, which passes it on if necessary. Each voter does so at most once per
// passOnInterval, so the rotation stops after one cycle.
type SpaceHandover struct {
	changer *Changer
	space   *diskwatch.Space

	fullSince time.Time // when this replica began leading with a nearly full disk
	cooldown  cooldown
	// passedOn is when this replica last tried to transfer leadership to a voter that is also low
	// on disk space.
	passedOn time.Time
}

// NewSpaceHandover returns a SpaceHandover that monitors the given disk space.
func NewSpaceHandover(c *Changer, space *diskwatch.Space) *SpaceHandover {
	return &SpaceHandover{changer: c, space: space}
}

// passOnInterval limits how often a leader with an exhausted disk tries to transfer leadership to a
// voter whose disk is nearly full too.
const passOnInterval = 5 * time.Minute

// Check transfers leadership if this replica leads with a nearly full disk. It is called
// from one goroutine.
func (h *SpaceHandover) Check(ctx context.Context, leads bool) {
	if leads && h.space.IsFull() {
		h.handOver(ctx)
		return
	}

	h.space.SetNoSuccessor(nil)
	h.fullSince = time.Time{}
}

// handOver transfers leadership to a voter with space, or records why there is none.
func (h *SpaceHandover) handOver(ctx context.Context) {
	c := h.changer
	ctx, cancel := context.WithTimeout(ctx, HandOverTimeout)
	defer cancel()

	h.fullSince = cmp.Or(h.fullSince, time.Now())
	if !h.cooldown.over() {
		h.keepLeading(errors.New("this replica was reelected right after transferring leadership"))
		return
	}

	all := c.replica.Health(ctx)
	// Successor's error is worded for membership changes, so a different one is built below.
	next, _ := all.Successor()
	if next == nil && h.mayPassOn() {
		h.passedOn = time.Now()
		all = c.waitHealthy(ctx) // voters may briefly look unhealthy after an election
		next = all.NextWithFullDisk(c.self)
	}

	var err error
	if next != nil {
		err = c.Transfer(ctx, next)
	} else {
		err = errors.New("no other voter can lead" + health.DescribeUnhealthy(all.Voters(c.self)))
	}
	if err == nil {
		h.cooldown.start()
		c.log.Warn("transferred leadership, because the disk is nearly full", "replica", next.ID)
		return
	}

	// Members may look unhealthy right after an election. If another voter has space, keep writes
	// waiting for up to settleTimeout instead of failing them.
	otherHasSpace := slices.ContainsFunc(all.Answering(c.self), func(m health.Member) bool {
		return !m.Report.GetStorageFull()
	})
	if !otherHasSpace || time.Since(h.fullSince) > c.settleTimeout {
		h.keepLeading(err)
	}
}

// mayPassOn reports whether leadership may be transferred to a voter whose disk is also nearly
// full. That helps only if this replica can't even store blocking events.
func (h *SpaceHandover) mayPassOn() bool {
	return h.space.IsExhausted() && time.Since(h.passedOn) > passOnInterval
}

// keepLeading records why leadership can't be transferred. Writes that this replica has no space
// for then fail with that reason, instead of waiting for a transfer.
func (h *SpaceHandover) keepLeading(reason error) {
	why := reason.Error()
	previous := h.space.SetNoSuccessor(&why)
	// Log only the first failure, because the transfer is retried as long as the disk is full.
	if previous == nil {
		h.changer.log.Warn("leading with a nearly full disk, because no other replica "+
			"can take over", "error", reason)
	}
}

// slowDiskHandover transfers leadership when the leader's disk is much slower than other voters'
// disks. Every write waits for the leader's disk, but Raft doesn't notice, because heartbeats
// continue during slow log writes (hashicorp/raft issue 503). The former leader stays a voter: a
// slow follower delays nothing as long as a quorum is fast.
type slowDiskHandover struct {
	changer  *Changer
	slow     int // consecutive checks that found the leader's disk slow
	cooldown cooldown
}

// slowDiskChecks is how many consecutive checks must find the leader's disk slow. Checks are a
// second apart, and each writes an entry. A disk is rated by the median of its recent syncs, which
// recovers after three fast syncs, so a brief stall doesn't change the leader.
const slowDiskChecks = 4

// check transfers leadership if the leader's disk is persistently slow. While any member's disk is
// slow, it also proposes an empty entry, because sync latency is only measured on writes.
func (h *slowDiskHandover) check(ctx context.Context, all *health.Cluster) {
	hasSlowDisk := func(m health.Member) bool { return all.SlowDisk(&m) != "" }
	if slices.ContainsFunc(all.Members, hasSlowDisk) {
		h.changer.replica.ProbeDisks()
	}

	leader := all.Find(all.Leader)
	if leader == nil {
		return // no longer the leader
	}
	if !all.MajorityFaster(leader) {
		h.slow = 0
		return
	}
	h.slow++
	if h.slow < slowDiskChecks || !h.cooldown.over() {
		return
	}

	// Start the cooldown even if the transfer fails, because every attempt stalls writes.
	h.slow = 0
	h.cooldown.start()

	next := all.FasterDisk(leader)
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	if err := h.changer.Transfer(ctx, next); err != nil {
		h.changer.log.Warn("leading with a slow disk: failed to transfer leadership", "replica",
			next.ID, "log_sync", leader.LogSync(), "error", err)
		return
	}
	h.changer.log.Warn("transferred leadership, because the disk is slow", "replica", next.ID,
		"log_sync", leader.LogSync(), "replica_log_sync", next.LogSync())
}

// cooldown is an exponential backoff for leadership transfers. It keeps leadership from bouncing
// between two voters whose disks are intermittently full or slow.
type cooldown struct {
	last time.Time     // the time of the last transfer
	wait time.Duration // minimum time between the last transfer and the next one
}

const minCooldown, maxCooldown = time.Second, time.Minute

// over reports whether the cooldown has expired.
func (c *cooldown) over() bool {
	since := time.Since(c.last)
	if since > maxCooldown {
		c.wait = 0 // a quiet period resets the backoff
	}
	return since >= c.wait
}

// start starts the cooldown after a transfer.
func (c *cooldown) start() {
	c.last = time.Now()
	c.wait = min(max(2*c.wait, minCooldown), maxCooldown)
}
