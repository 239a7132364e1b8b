package cluster

import (
	"context"
	"errors"
	"time"
)

// logBudget returns the maximum size of the retained log: half of the space available to it, which
// is its current size plus the free space above the minimum. The log therefore shrinks long before
// the disk is full enough to reject writes.
func (n *Node) logBudget(maxBytes uint64) uint64 {
	free := n.space.Free()
	if free < 0 { // free space isn't monitored
		return maxBytes
	}

	aboveFloor := uint64(free) - min(uint64(free), n.space.Floor())
	return min(maxBytes, (aboveFloor+n.logs.Size())/2)
}

const (
	// fullLogBytes limits the size of the log on a nearly full disk.
	fullLogBytes = 16 << 20
	// shrinkInterval is how often the log's size is compared with fullLogBytes.
	shrinkInterval = 10 * time.Second
)

// shrinkLog takes a snapshot and truncates the log if the log exceeds maxBytes. It retains the
// usual number of trailing entries, or fewer if they don't fit in maxBytes.
//
// On a nearly full disk, the remaining space is needed for blocking events. Raft's own truncation
// would come too late: it needs 1,024 new entries, and most writes are being rejected.
func (n *Node) shrinkLog(ctx context.Context, maxBytes uint64) error {
	fitting := n.logs.NewestWithin(maxBytes)
	if first, last := n.logs.Bounds(); last-first < fitting {
		return nil // all entries fit
	}

	// Raft truncates the log only after a snapshot, so lower the retention temporarily and take
	// one.
	usual := n.options.tuning.trailingLogs
	if err := n.transport.SetTrailingLogs(min(usual, fitting)); err != nil {
		return err
	}
	_, err := n.TakeSnapshot(ctx)
	return errors.Join(err, n.transport.SetTrailingLogs(usual), n.logs.Flush())
}
