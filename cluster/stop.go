package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/stopnotice"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/hashicorp/raft"
)

// announceStop tells the other members why this replica stops.
func (n *Node) announceStop(err error) {
	// n.stops is nil if New failed to open the data directory.
	if n.stops != nil {
		n.stops.Announce(err, *n.lastMembers.Load())
	}
}

// stopWithLastCopy stops this replica permanently, because it may have the last copy of
// acknowledged writes.
func (n *Node) stopWithLastCopy(stop *stopnotice.Error) {
	n.failStop.Report(n.stops.MarkLastCopy(stop, n.logs, n.store.Applied()))
}

// confirmStart checks with the other members whether this replica's data directory is a clone or
// was rolled back. If so, it returns a fatal error, which also prevents later starts.
func (n *Node) confirmStart(ctx context.Context, members []raft.Server) error {
	switch err := n.copies.Confirm(ctx, members); {
	case err == nil:
		return nil
	case errors.Is(err, raftfix.ErrCommittedLost):
		n.stopWithLastCopy(n.stops.LastCopy(err, time.Time{}))
		return n.failStop.Err()
	default:
		return n.stops.RefuseCopy(err)
	}
}

// runCloneChecks periodically verifies that the data directory isn't a clone, until the replica
// stops.
func (n *Node) runCloneChecks(ctx context.Context) {
	wait := election.MinBackoff
	for ctxsleep.For(ctx, wait) == nil {
		if err := n.confirmStart(ctx, n.servers()); err != nil {
			n.failStop.Report(err)
			return
		}

		// Retry quickly until the clone check passes, because elections may be waiting for it.
		wait = election.MaxBackoff
		if n.copies.IsConfirmed() {
			wait = n.options.tuning.registerInterval
		}
	}
}
