package proposal

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

func (p *Pipeline) sendToLeader(
	ctx context.Context, epoch *election.Epoch, command store.Command, encoded []byte,
) (store.Result, error) {
	switch {
	case command.Write == nil:

	case deliberate("acknowledge before commit") && epoch.Local() != nil:
		return p.deliberateEarlyReply(ctx, command)

	case deliberate("repeat with a new request id"):
		result, err := p.soundSendToLeader(ctx, epoch, command, store.EncodeCommand(command))
		if errors.Is(err, consent.ErrOutcomeUnknown) {
			command.Write.RequestID[15]++ // the next attempt shares this write
		}
		return result, err
	}
	return p.soundSendToLeader(ctx, epoch, command, encoded)
}

// stamping is full from the stamping of an entry until Raft has the entry.
var stamping = make(chan struct{}, 1)

// deliberateEarlyReply proposes a command, and returns success as soon as the leader alone has
// started to write it.
func (p *Pipeline) deliberateEarlyReply(
	ctx context.Context, command store.Command,
) (store.Result, error) {
	stamping <- struct{}{}
	p.proposer.entryClock.WaitForClock()
	times, err := p.proposer.entryClock.Next()
	if err != nil {
		<-stamping
		return store.Result{}, NotWritten(err)
	}
	future := p.proposer.apply(times.Encode([][]byte{store.EncodeCommand(command)}))
	<-stamping

	for future.Index() == 0 {
		if ctx.Err() != nil {
			return store.Result{}, OutcomeUnknown(ctx.Err())
		}
		<-time.After(time.Millisecond)
	}

	return store.Result{
		Revision: consent.Revision{Epoch: p.store.Head().Revision.Epoch, Index: future.Index()},
		Stamp:    times.Now,
		Effects:  []event.Effect{event.Applied},
	}, nil
}

func classifyRaftError(err error) error {
	if deliberate("call lost leadership not written") && !errors.Is(err, raft.ErrNotLeader) {
		return NotWritten(err)
	}
	return soundClassifyRaftError(err)
}
