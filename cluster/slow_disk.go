package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/consent"
)

// diskCheckInterval is the time between two checks for a hanging or a full disk.
const diskCheckInterval = 100 * time.Millisecond

// checkLeaderDisk has the other voters elect another leader when this replica leads and its disk
// hangs, unless a majority is as slow. slowDiskHandover can't do it: it needs Raft, which waits for
// the disk.
func (n *Node) checkLeaderDisk(ctx context.Context) {
	epoch := n.leader.Current()

	// A follower whose disk hangs can't store what its leader sends. Its callers are sent away only
	// while another replica leads, because only then is there a better replica to ask.
	isStalled := epoch.IsRemote() && n.logSyncHangs()
	n.stallCanceller.set(!isStalled)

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
		n.log.Warn("gave up leadership, because the disk hangs", "log_sync", self.LogSync())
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
