package cluster

import (
	"context"
	"time"
)

// diskCheckInterval is the interval between checks for a hanging or a full disk.
const diskCheckInterval = 100 * time.Millisecond

// checkLeaderDisk has the other voters elect another leader when this replica leads and its disk
// hangs, unless a majority is as slow. slowDiskHandover can't do it: it needs Raft, which waits for
// the disk.
func (n *Node) checkLeaderDisk(ctx context.Context) {
	epoch := n.leader.Current()

	// A follower whose disk hangs can't store new entries. Waiting calls are canceled only while
	// another replica leads, because only then can they succeed elsewhere.
	isStalled := epoch.IsRemote() && n.logSyncHangs()
	n.stallCanceller.Set(!isStalled)

	// Raft doesn't announce the next leader before the disk answers, so the election.Tracker is
	// woken here. This replica then forwards its writes to that leader.
	if next := n.otherLeader(); next.ID != "" && next != epoch.Remote() {
		n.leader.Recheck()
	}

	// Only a leader's hanging disk holds up all writes.
	if epoch.Local() == nil || !n.logSyncHangs() {
		return
	}

	// Each write needs the disks of a majority, so another leader helps only if they are faster.
	all := n.clusterHealth(ctx)
	self := all.Find(n.dir.NodeID())
	if self == nil || !all.MajorityFaster(self) {
		return
	}

	if n.transport.Abdicate(epoch.Local().Term) {
		n.log.Warn("gave up leadership, because the disk is stalled", "log_sync", self.LogSync())
	}
}

// logSyncHangs reports whether the log's sync time has reached the limit for a leader.
func (n *Node) logSyncHangs() bool { return n.logs.SyncTime() >= n.options.tuning.leaderSync }
