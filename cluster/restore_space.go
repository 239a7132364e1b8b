package cluster

import (
	"context"
	"math"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/diskwatch"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/restore"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/store"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

const (
	// fitReportTimeout is how long a member may take to report its resources. It exceeds
	// health.ReportTimeout, because a busy member is the most likely to be short of them.
	fitReportTimeout = 2 * time.Second
	// reclaimInterval is how often a replica checks whether a restore has ended.
	reclaimInterval = 500 * time.Millisecond
)

// sizeOfState estimates the size of a restore of the state with the given statistics.
func sizeOfState(stats store.Stats) restore.Size {
	ledger := int64(stats.DiskBytes)
	return restore.Size{Stream: ledger, Records: int64(stats.RecordBytes), Ledger: ledger}
}

// streamBound overestimates the length of a state's stream, which is known only once it is sent.
// Progress reports need a total.
func streamBound(size restore.Size) uint64 {
	return uint64(2*size.Ledger + size.Records)
}

// admitRestore returns consent.ErrStorageFull if any reachable member lacks capacity for the
// restore. stored is the upload's size on the local disk.
//
// Unreachable members are logged and skipped, so that one dead machine can't block disaster
// recovery. Such a member may run out of memory when it returns.
func (n *Node) admitRestore(ctx context.Context, size restore.Size, stored int64) error {
	unchecked, err := n.checkFit(ctx, size, stored)
	if err != nil {
		// Retry after the members' next disk measurement, in case a migration or an aborted restore
		// has just freed space.
		if err := ctxsleep.For(ctx, 2*diskwatch.CheckInterval); err != nil {
			return err
		}
		unchecked, err = n.checkFit(ctx, size, stored)
	}
	if err != nil {
		return err
	}

	for _, id := range unchecked {
		n.log.Warn("restoring without checking the memory and disk of a member", "member", id,
			"hint", "it is unreachable: before starting it, give it as much memory and disk as "+
				"the others")
	}
	return nil
}

// checkFit runs one capacity check for admitRestore. It also returns the unreachable members.
func (n *Node) checkFit(
	ctx context.Context, size restore.Size, stored int64,
) (unchecked []string, err error) {
	servers := n.servers()
	reports := n.reportsOf(ctx, servers, fitReportTimeout)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	var members []restore.Resources
	for i, report := range reports {
		id := string(servers[i].ID)
		if report == nil {
			unchecked = append(unchecked, id)
			continue
		}

		member := resourcesOf(id, report)
		if id == n.dir.NodeID() {
			member.DiskFree += stored
		}
		members = append(members, member)
	}

	return unchecked, restore.CheckCapacity(size, members)
}

// resourcesOf returns the memory and the disk space in a member's report.
func resourcesOf(id string, report *peerv1.ReportResponse) restore.Resources {
	return restore.Resources{
		ID:          id,
		MemoryUsed:  report.GetMemoryBytes(),
		MemoryLimit: report.GetMemoryLimitBytes(),
		DiskKnown:   report.GetDiskFreeBytes() > 0 || report.GetStorageFull(),
		DiskFree:    report.GetDiskFreeBytes(),
		DiskFloor:   report.GetDiskFloorBytes(),
	}
}

// reportsOf returns the report of each server, or nil for a server that doesn't respond in time.
func (n *Node) reportsOf(
	ctx context.Context, servers []raft.Server, timeout time.Duration,
) []*peerv1.ReportResponse {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return async.Map(servers, func(server raft.Server) *peerv1.ReportResponse {
		report, err := n.memberReport(ctx, raftconf.PeerOf(server))
		if err != nil {
			return nil
		}
		return report
	})
}

// logReclaimer removes backup data from the Raft log after a restore. On an idle cluster, regular
// truncation could take hours.
type logReclaimer struct {
	node       *Node
	wasPending bool   // a restore was pending at the last check
	endedBy    uint64 // applied index after the restore; 0 if there is nothing to reclaim
}

// check truncates the log after a restore ends. It defers the truncation to the following call, to
// give the other members time to catch up.
func (r *logReclaimer) check(ctx context.Context) error {
	_, isPending := r.node.store.RestoreProgress()
	wasPending := r.wasPending
	r.wasPending = isPending

	switch {
	case isPending:
		return nil
	case wasPending:
		r.endedBy = r.node.store.Applied()
		return nil
	case r.endedBy == 0:
		return nil
	}

	// Don't retry on error: Raft's next snapshot truncates the log anyway.
	endedBy := r.endedBy
	r.endedBy = 0
	return r.reclaim(ctx, endedBy)
}

// reclaim takes a snapshot and truncates the Raft log up to the given index, but never beyond the
// entries that all members have stored. Regular truncation removes the rest later.
func (r *logReclaimer) reclaim(ctx context.Context, before uint64) error {
	n := r.node
	if _, err := n.TakeSnapshot(ctx); err != nil {
		return err
	}
	if snapshot := n.snapshots.Latest(); snapshot != nil {
		return n.logs.Reclaim(min(before, snapshot.Meta.Index, r.storedByAll(ctx)))
	}
	return nil
}

// storedByAll returns the highest log index stored by all members, or 0 if any is unreachable.
func (r *logReclaimer) storedByAll(ctx context.Context) uint64 {
	stored := uint64(math.MaxUint64)
	for _, report := range r.node.reportsOf(ctx, r.node.servers(), fitReportTimeout) {
		// Take the lower index: unapplied entries may still be overwritten, and the applied index
		// may be ahead of the log after a snapshot.
		stored = min(stored, report.GetApplied(), report.GetLastIndex())
	}
	return stored
}
