package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// slowDiskHandover transfers leadership to another voter when the leader's disk is much slower.
// Every write waits for that disk, and Raft doesn't notice: it sends heartbeats while its log waits
// (hashicorp/raft issue 503). A slow disk of another voter delays nothing as long as a majority is
// fast, so the former leader stays a voter.
type slowDiskHandover struct {
	membership *membership
	slow       int // consecutive checks that found the leader's disk slow
	cooldown   cooldown
}

// slowDiskChecks is how many consecutive checks have to find the leader's disk slow. They are a
// second apart, and each has an entry stored. If the disk is fast again, the median is so after
// three of these, and a short hiccup doesn't change the leader.
const slowDiskChecks = 4

// check is called on the leader with the health of all members. While any disk is slow, it has an
// entry stored: without writes, the figures would stay as they are.
func (h *slowDiskHandover) check(ctx context.Context, all *health) {
	if slices.ContainsFunc(all.members, func(m member) bool { return all.slowDisk(&m) != "" }) {
		h.membership.node.probeDisks()
	}
	leader := all.find(all.leader)
	if leader == nil {
		return
	}
	if !all.majorityFaster(leader) {
		h.slow = 0
		return
	}
	next := all.fasterDisk(leader)
	if h.slow++; h.slow < slowDiskChecks || !h.cooldown.over() {
		return
	}
	h.slow = 0
	h.cooldown.start() // also after a failure: writes wait during each attempt
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := h.membership.transfer(ctx, next); err != nil {
		h.membership.log.Warn("leading with a slow disk: failed to transfer leadership", "replica",
			next.ID, "log_sync", leader.logSync(), "error", err)
		return
	}
	h.membership.log.Warn("transferred leadership, because the disk is slow", "replica", next.ID,
		"log_sync", leader.logSync(), "replica_log_sync", next.logSync())
}

// majorityFaster reports whether a majority of the voters is healthy and has much faster disks than
// a member. With fewer of them, every write waits for a slow disk, whoever leads, and so does every
// vote.
func (h *health) majorityFaster(than *member) bool {
	return countHealthy(h.fasterDisks(than)) >= quorumSize(len(h.voters()))
}

const (
	// defaultLeaderSync leaves time for an election: no write shall wait for more than 5 s in all.
	defaultLeaderSync = 3 * time.Second
	diskCheckInterval = 100 * time.Millisecond
)

// checkLeaderDisk has the other voters elect another leader when this one's disk hangs, unless a
// majority is as slow. slowDiskHandover can't do it: it needs Raft, which waits for the disk.
//
// Raft doesn't notice the next leader either before the disk answers, so checkLeaderDisk tells the
// leaderTracker. This replica then forwards its writes to that leader.
func (n *Node) checkLeaderDisk(ctx context.Context) {
	r := n.leader.current.Load()
	n.stallCanceller.set(!r.isRemote() || n.logs.SyncTime() < n.options.tuning.leaderSync)
	if next := n.otherLeader(); next.ID != "" && next != r.remote {
		select {
		case n.leader.observations <- raft.Observation{}:
		default:
		}
	}
	if r.local == nil || n.logs.SyncTime() < n.options.tuning.leaderSync {
		return
	}
	all := n.clusterHealth(ctx)
	self := all.find(n.dir.nodeID)
	if self != nil && all.majorityFaster(self) && n.transport.Abdicate(r.local.term) {
		n.log.Warn("gave up leadership, because the disk hangs", "log_sync", self.logSync())
	}
}

// stallCanceller ends calls that wait for newer local state while this replica can't get any, because its
// disk hangs and another replica leads. Otherwise they would wait until their deadlines, and so
// would writes: some need the newest policy before the leader gets them.
type stallCanceller struct{ current atomic.Pointer[period] } // in which newer state can arrive

// set says whether newer state can arrive. It is called from one goroutine.
func (c *stallCanceller) set(possible bool) {
	now := c.current.Load()
	switch {
	case !possible && now != nil:
		now.end()
	case possible && (now == nil || now.ended.Err() != nil):
		c.current.Store(new(newPeriod()))
	}
}

// whilePossible calls wait with a context that also ends when no newer state can arrive. Then it
// returns consent.ErrStale.
func (c *stallCanceller) whilePossible(ctx context.Context, wait func(context.Context) error) error {
	now := c.current.Load()
	if now == nil { // before the first check of the disk
		return wait(ctx)
	}
	waiting, cancel := now.limit(ctx)
	defer cancel()
	err := wait(waiting)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return fmt.Errorf("%w (the disk of this replica hangs)", consent.ErrStale)
	}
	return err
}

// slowDisk describes a member's slow disk as the end of a sentence about it. It needs no leader.
func (h *health) slowDisk(m *member) string {
	const precision = 100 * time.Microsecond
	slow := fmt.Sprintf("has a slow disk: storing a log entry takes it %s",
		m.logSync().Round(precision))
	switch faster := newestLog(h.fasterDisks(m)); {
	case faster != nil:
		return fmt.Sprintf("%s, and %s %s", slow, faster.ID, faster.logSync().Round(precision))
	case m.logSync() >= verySlowSync:
		return slow
	default:
		return ""
	}
}
