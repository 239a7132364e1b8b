package readindex

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/consentd/consentd/cluster/internal/election"
)

func (q *Querier) confirmLeadership(ctx context.Context, epoch *election.Epoch) error {
	switch {
	case deliberate("read under the lease"):
		return nil
	case deliberate("trust VerifyLeader"):
		return q.raft.(*raft.Raft).VerifyLeader().Error()
	default:
		return q.soundConfirmLeadership(ctx, epoch)
	}
}

func (l *Loop) runRound(ctx context.Context) error {
	if deliberate("join a round that has begun") {
		err := l.prove(ctx)
		l.rounds.Begin().End(err)
		return err
	}
	return l.soundRunRound(ctx)
}

func (l *Loop) publish(proof Proof) error {
	if deliberate("stamp freshness when it was answered") {
		proof.asOf = l.replica.Now()
	}
	return l.soundPublish(proof)
}
