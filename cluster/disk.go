package cluster

import (
	"context"
	"errors"
	"time"
)

// logBudget returns how many bytes of retained entries the disk has space for: half of the sum of
// the log's size and the free space above the floor. So the log never takes more than it leaves
// free, and shrinks long before writes are refused.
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

// shrinkLog takes a snapshot and truncates the log if it takes more than maxBytes. It keeps as many
// entries as Raft does after each snapshot, but no more than fit into maxBytes.
//
// On a nearly full disk, the remaining space is needed for blocking events. Raft wouldn't free any
// soon: it takes a snapshot only after 1,024 entries, and few are written now.
func (n *Node) shrinkLog(ctx context.Context, maxBytes uint64) error {
	fitting := n.logs.NewestWithin(maxBytes)
	if first, last := n.logs.Bounds(); last-first < fitting {
		return nil // all entries fit
	}

	// Raft truncates the log only after a snapshot, so the lower limit is set for one snapshot.
	usual := n.options.tuning.trailingLogs
	if err := n.transport.SetTrailingLogs(min(usual, fitting)); err != nil {
		return err
	}
	_, err := n.TakeSnapshot(ctx)
	return errors.Join(err, n.transport.SetTrailingLogs(usual), n.logs.Flush())
}
