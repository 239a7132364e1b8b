package proposal

import (
	"context"
	"errors"

	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// countWritten counts the events that an applied entry has written. The leader gets an entry's
// results even if the callers have gone. It gets none if it loses leadership first, so a write that
// is in flight during a failover may not be counted.
func (p *proposer) countWritten(batch []*Pending, results []store.Result, entry raft.IndexFuture) {
	if p.counter == nil {
		return
	}

	counted := map[backend.RequestID]bool{}
	for i, pending := range batch {
		write, result := pending.command.Write, &results[i]
		if write == nil || result.Err != nil {
			continue
		}

		// A retry gets the result of the first attempt, which may share its entry.
		if isRetry := result.Revision.Index != entry.Index() || counted[write.RequestID]; isRetry {
			continue
		}
		counted[write.RequestID] = true

		for j, effect := range result.Effects {
			p.counter.AddEvent(pending.ctx, write.Tenant, &write.Events[j].Event, effect)
		}
	}
}

// CommitDestructive is like Commit, for one step of a tenant's removal or an import's undo, or for
// the last step of a restore that drops opt-outs. It counts the step unless it definitely wasn't
// applied. The leader can't count these steps, because they look like other commands.
func (p *Pipeline) CommitDestructive(
	ctx context.Context, command store.Command, tenant string, cause eventcount.Cause,
) (store.Result, error) {
	result, err := p.Commit(ctx, command)
	if err == nil || errors.Is(err, consent.ErrOutcomeUnknown) {
		p.proposer.counter.AddChange(ctx, tenant, cause)
	}
	return result, err
}
