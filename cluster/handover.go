package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// HandOver transfers leadership to another voter, and returns once that voter leads. Requests are
// then forwarded to the new leader, so none waits for an election when this replica stops. HandOver
// returns immediately if this replica isn't the leader, or no other voter is reachable. It returns
// an error if no voter takes over within 3 s.
func (n *Node) HandOver(ctx context.Context) error {
	// A replica that isn't running has no leadership to transfer.
	if n.checkRunning() != nil {
		return nil
	}

	began := time.Now()
	n.leaving.Store(&began)
	ctx, cancel := context.WithTimeout(ctx, membership.HandOverTimeout)
	defer cancel()

	transferred := false
	for backoff := election.MinBackoff; ; backoff = min(2*backoff, election.MaxBackoff) {
		epoch := n.leader.Current()
		if epoch.IsRemote() {
			return nil
		}
		// A follower has nothing to hand over. After a transfer, though, keep waiting until the new
		// leader is known.
		if !transferred && n.raft.State() != raft.Leader {
			return nil
		}

		all := n.clusterHealth(ctx)
		if len(all.Answering(n.dir.NodeID())) == 0 {
			return nil
		}
		successor, err := all.Successor()
		// Skip the transfer if this replica's term hasn't started yet or has already ended.
		if err == nil && epoch.Local() != nil {
			err = n.changer.Transfer(ctx, successor)
			transferred = err == nil
		}

		if !n.waitRetry(ctx, epoch, backoff) {
			return fmt.Errorf("transferring leadership: %w", cmp.Or(err, consent.ErrNoLeader))
		}
	}
}
