package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// HandOver transfers leadership to another voter, if this replica has it, and returns once the
// other one leads. So no request has to wait for an election when this replica stops: requests to
// it are forwarded to the new leader. HandOver returns at once if this replica doesn't lead, or if
// no other voter answers. It returns an error if no voter takes over within 3 s.
func (n *Node) HandOver(ctx context.Context) error {
	// A replica that hasn't started doesn't lead.
	if n.checkRunning() != nil {
		return nil
	}

	began := time.Now()
	n.leaving.Store(&began)
	ctx, cancel := context.WithTimeout(ctx, membership.HandOverTimeout)
	defer cancel()

	transferred := false
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		epoch := n.leader.current.Load()
		if epoch.isRemote() {
			return nil
		}
		// After a transfer this replica doesn't lead either, but waits to know its successor.
		if !transferred && n.raft.State() != raft.Leader {
			return nil
		}

		all := n.clusterHealth(ctx)
		if len(all.Answering(n.dir.NodeID())) == 0 {
			return nil
		}
		successor, err := all.Successor()
		// A replica that hasn't started its term, or has transferred already, only waits.
		if err == nil && epoch.local != nil {
			err = n.changer.Transfer(ctx, successor)
			transferred = err == nil
		}

		if !n.waitRetry(ctx, epoch, backoff) {
			return fmt.Errorf("transferring leadership: %w", cmp.Or(err, consent.ErrNoLeader))
		}
	}
}

// resign makes another voter the leader, because this replica can't start its term. No member is
// healthy then, since none can prove to be fresh. So resign tries all voters that answer, and
// begins with the newest state.
func (n *Node) resign() error {
	ctx, cancel := context.WithTimeout(context.Background(), membership.HandOverTimeout)
	defer cancel()

	all := n.clusterHealth(ctx)
	others := all.Answering(n.dir.NodeID())
	slices.SortFunc(others, func(a, b health.Member) int { return cmp.Compare(a.Lag, b.Lag) })

	err := errors.New("no other voter answers")
	for _, m := range others {
		if err = n.transfer.To(m.ID, m.Address); err == nil {
			return nil
		}
	}
	return err
}
