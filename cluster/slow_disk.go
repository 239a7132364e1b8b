package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/raftconf"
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

// slowDiskChecks is how many consecutive checks have to find the leader's disk slow. The checks are
// a second apart, and each has an entry stored. A disk is rated by the median of its last syncs,
// which is low again after three fast syncs. So a short hiccup doesn't change the leader.
const slowDiskChecks = 4

// check is called on the leader with the health of all members. While any disk is slow, it has an
// entry stored: without writes, the figures would stay as they are.
func (h *slowDiskHandover) check(ctx context.Context, all *health) {
	if slices.ContainsFunc(all.members, func(m member) bool { return all.slowDisk(&m) != "" }) {
		h.membership.node.probeDisks()
	}

	leader := all.find(all.leader)
	if leader == nil {
		return // the leadership has ended meanwhile
	}
	if !all.majorityFaster(leader) {
		h.slow = 0
		return
	}
	h.slow++
	if h.slow < slowDiskChecks || !h.cooldown.over() {
		return
	}

	// The cooldown also follows a failure, because writes wait during each attempt.
	h.slow = 0
	h.cooldown.start()

	next := all.fasterDisk(leader)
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
	return countHealthy(h.fasterDisks(than)) >= raftconf.QuorumSize(len(h.voters()))
}

const (
	// defaultLeaderSync is how long the leader's disk may take for a sync. It leaves time for an
	// election: no write shall wait for more than 5 s in all.
	defaultLeaderSync = 3 * time.Second

	// diskCheckInterval is the time between two checks for a hanging or a full disk.
	diskCheckInterval = 100 * time.Millisecond
)

// checkLeaderDisk has the other voters elect another leader when this replica leads and its disk
// hangs, unless a majority is as slow. slowDiskHandover can't do it: it needs Raft, which waits for
// the disk.
func (n *Node) checkLeaderDisk(ctx context.Context) {
	epoch := n.leader.current.Load()

	// A follower whose disk hangs can't store what its leader sends. Its callers are sent away only
	// while another replica leads, because only then is there a better replica to ask.
	isStalled := epoch.isRemote() && n.logSyncHangs()
	n.stallCanceller.set(!isStalled)

	// Raft doesn't announce the next leader before the disk answers, so the leaderTracker is woken
	// here. This replica then forwards its writes to that leader.
	if next := n.otherLeader(); next.ID != "" && next != epoch.remote {
		select {
		case n.leader.observations <- raft.Observation{}:
		default: // the leaderTracker has yet to read an earlier observation
		}
	}

	// Only a leader's hanging disk holds up all writes.
	if epoch.local == nil || !n.logSyncHangs() {
		return
	}

	// Each write needs the disks of a majority, so another leader helps only if they are faster.
	all := n.clusterHealth(ctx)
	self := all.find(n.dir.NodeID())
	if self == nil || !all.majorityFaster(self) {
		return
	}

	if n.transport.Abdicate(epoch.local.term) {
		n.log.Warn("gave up leadership, because the disk hangs", "log_sync", self.logSync())
	}
}

// logSyncHangs reports whether this replica's disk takes longer for a sync than a leader's may.
func (n *Node) logSyncHangs() bool { return n.logs.SyncTime() >= n.options.tuning.leaderSync }

// stallCanceller cancels calls that wait for newer local state while this replica can't get any,
// because its disk hangs and another replica leads. Otherwise the calls would wait until their
// deadlines. So would writes: some need the newest policy before the leader gets them.
type stallCanceller struct {
	// current is the last period in which newer state could arrive. It has ended during a stall.
	current atomic.Pointer[async.Period]
}

// set says whether newer state can arrive. It is called from one goroutine.
func (c *stallCanceller) set(possible bool) {
	current := c.current.Load()
	isOpen := current != nil && current.Ended().Err() == nil
	switch {
	case isOpen && !possible:
		current.End()
	case !isOpen && possible:
		c.current.Store(new(async.NewPeriod()))
	}
}

// whilePossible calls wait with a context that also ends when no newer state can arrive. Then it
// returns consent.ErrStale.
func (c *stallCanceller) whilePossible(
	ctx context.Context, wait func(context.Context) error,
) error {
	current := c.current.Load()
	if current == nil {
		return wait(ctx) // the disk hasn't been checked yet
	}

	waitCtx, cancel := current.Limit(ctx)
	defer cancel()
	err := wait(waitCtx)

	// If the caller hasn't canceled, the end of the period has.
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return fmt.Errorf("%w (the disk of this replica hangs)", consent.ErrStale)
	}
	return err
}

// slowDisk describes a member's slow disk as the end of a sentence about the member, or returns an
// empty text if the disk isn't slow. It needs no leader.
func (h *health) slowDisk(m *member) string {
	const precision = 100 * time.Microsecond
	slow := fmt.Sprintf("has a slow disk: storing a log entry takes it %s",
		m.logSync().Round(precision))

	switch faster := newestLog(h.fasterDisks(m)); {
	case faster != nil:
		return fmt.Sprintf("%s, and %s %s", slow, faster.ID, faster.logSync().Round(precision))
	case m.logSync() >= verySlowSync:
		// No other disk is much faster, but this disk is slow by any measure.
		return slow
	default:
		return ""
	}
}
