package cluster

import (
	"context"
	"time"
)

// diskCheckInterval is the interval between checks for a hanging or a full disk.
const diskCheckInterval = 100 * time.Millisecond

// checkLeaderDisk gives up leadership if the local disk is hung and a majority has faster disks. A
// regular leadership transfer doesn't work then, because Raft is blocked on the disk.
func (n *Node) checkLeaderDisk(ctx context.Context) {
	epoch := n.leader.Current()

	// A follower with a hung disk can't store new entries, so cancel the calls that are waiting for
	// them. Do so only if another replica is the leader, because otherwise they couldn't succeed
	// elsewhere either.
	isStalled := epoch.IsRemote() && n.logSyncHangs()
	n.stallCanceller.Set(!isStalled)

	// Raft can't report a new leader while it is blocked on the disk. Wake the election.Tracker
	// directly, so that writes are forwarded to that leader.
	if next := n.otherLeader(); next.ID != "" && next != epoch.Remote() {
		n.leader.Recheck()
	}

	// The rest applies only to a leader with a hung disk, which blocks all writes.
	if epoch.Local() == nil || !n.logSyncHangs() {
		return
	}

	// Each write must be synced by a quorum, so stepping down helps only if a majority has faster
	// disks.
	all := n.clusterHealth(ctx)
	self := all.Find(n.dir.NodeID())
	if self == nil || !all.MajorityFaster(self) {
		return
	}

	if n.transport.Abdicate(epoch.Local().Term) {
		n.log.Warn("gave up leadership, because the disk is stalled", "log_sync", self.LogSync())
	}
}

// logSyncHangs reports whether log sync latency has reached the leader's step-down threshold.
func (n *Node) logSyncHangs() bool { return n.logs.SyncTime() >= n.options.tuning.leaderSync }
