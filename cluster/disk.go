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
	// fullLogBytes limits the entries that a snapshot covers, on a nearly full disk.
	fullLogBytes = 16 << 20
	// shrinkInterval is the time between two comparisons of the log's size with fullLogBytes.
	shrinkInterval = 10 * time.Second
)

// shrinkLog takes a snapshot and truncates the log if it takes more than maxBytes. It keeps as many
// entries as Raft does after each snapshot, but no more than fit into maxBytes.
//
// On a nearly full disk, the space below the floor is for blocking events, and not for entries that
// have been applied. Few blocking events arrive, and Raft takes its next snapshot after 1,024
// entries.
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
