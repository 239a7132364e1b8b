package proposal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/writetrace"
	"github.com/consentd/consentd/internal/store"
)

// submitRemote sends a batch of commands to the leader. It implements batcher.submit for the
// forwarder.
func (p *Pipeline) submitRemote(batch []*Pending) (wait func() ([]store.Result, error)) {
	epoch := p.leader.Current()
	if !epoch.IsRemote() {
		// The leader has changed while the commands were queued.
		return func() ([]store.Result, error) {
			return nil,
				NotWritten(consent.ErrNoLeader)
		}
	}

	trace := traceBatch(batch)
	return func() ([]store.Result, error) { return p.proposeRemote(epoch, batch, &trace) }
}

// proposeRemote forwards a batch to the leader, and returns each command's result. The RPC is
// canceled if the leader changes or the batch's latestDeadline passes.
func (p *Pipeline) proposeRemote(
	epoch *election.Epoch, batch []*Pending, trace *batchTrace,
) ([]store.Result, error) {
	ctx, cancel := context.WithDeadline(epoch.Ended(), latestDeadline(batch))
	defer cancel()

	if callers := callersOf(batch); callers != nil {
		ctx = backend.WithCallers(ctx, callers)
	}
	if trace.isTraced() {
		leaderSteps := new(writetrace.Recorder)
		defer trace.addForward(leaderSteps)
		ctx = writetrace.With(ctx, leaderSteps)
	}

	leader := epoch.Remote()
	outcomes, err := p.peers.Propose(ctx, leader, commandsOf(batch))
	switch {
	case errors.Is(err, consent.ErrUnreached):
		return nil, NotWritten(err)
	case err != nil:
		//nolint:errorlint // as text, because the wrapped error is about the call, not the commands
		return nil, OutcomeUnknown(fmt.Errorf("forwarding to %s: %v", leader.ID, err))
	case len(outcomes) != len(batch):
		return nil, OutcomeUnknown(fmt.Errorf("%s returned %d results for %d commands",
			leader.ID, len(outcomes), len(batch)))
	}

	results := make([]store.Result, len(batch))
	for i, pending := range batch {
		results[i], err = DecodeOutcome(outcomes[i], pending.command)
		if err != nil {
			results[i].Err = fmt.Errorf("leader %s: %w", leader.ID, err)
		}
	}
	return results, nil
}

// latestDeadline returns the latest deadline in a batch, capped at DefaultTimeout from now.
func latestDeadline(batch []*Pending) time.Time {
	limit := time.Now().Add(DefaultTimeout)

	var latest time.Time
	for _, pending := range batch {
		deadline, hasDeadline := pending.ctx.Deadline()
		if !hasDeadline || deadline.After(limit) {
			return limit
		}
		if deadline.After(latest) {
			latest = deadline
		}
	}
	return latest
}

// callersOf returns the name of each command's caller, or nil if no command has a named caller.
func callersOf(batch []*Pending) []string {
	var callers []string
	for i, pending := range batch {
		name := backend.CallerOf(pending.ctx)
		if name == "" {
			continue
		}

		if callers == nil {
			callers = make([]string, len(batch))
		}
		callers[i] = name
	}
	return callers
}
