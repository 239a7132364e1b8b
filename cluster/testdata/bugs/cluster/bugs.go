package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

func (p *writePath) sendToLeader(
	ctx context.Context, epoch *leaderEpoch, command store.Command, encoded []byte,
) (store.Result, error) {
	switch {
	case command.Write == nil:

	case deliberate("acknowledge before commit") && epoch.local != nil:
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
func (p *writePath) deliberateEarlyReply(
	ctx context.Context, command store.Command,
) (store.Result, error) {
	stamping <- struct{}{}
	p.proposer.entryClock.WaitForClock()
	times, err := p.proposer.entryClock.Next()
	if err != nil {
		<-stamping
		return store.Result{}, notWritten(err)
	}
	future := p.proposer.apply(times.Encode([][]byte{store.EncodeCommand(command)}))
	<-stamping

	for future.Index() == 0 {
		if ctx.Err() != nil {
			return store.Result{}, outcomeUnknown(ctx.Err())
		}
		<-time.After(time.Millisecond)
	}

	return store.Result{
		Revision: consent.Revision{Epoch: p.store.Head().Revision.Epoch, Index: future.Index()},
		Stamp:    times.Now,
		Effects:  []consent.Effect{consent.Applied},
	}, nil
}

func classifyRaftError(err error) error {
	if deliberate("call lost leadership not written") && !errors.Is(err, raft.ErrNotLeader) {
		return notWritten(err)
	}
	return soundClassifyRaftError(err)
}

func (n *Node) confirmLeadership(ctx context.Context, epoch *leaderEpoch) error {
	switch {
	case deliberate("read under the lease"):
		return nil
	case deliberate("trust VerifyLeader"):
		return n.raft.VerifyLeader().Error()
	default:
		return n.soundConfirmLeadership(ctx, epoch)
	}
}

func (l *readIndexLoop) runRound(ctx context.Context) error {
	if deliberate("join a round that has begun") {
		err := l.prove(ctx)
		l.rounds.Begin().End(err)
		return err
	}
	return l.soundRunRound(ctx)
}

func (l *readIndexLoop) publish(proof freshnessProof) error {
	if deliberate("stamp freshness when it was answered") {
		proof.asOf = l.replica.now()
	}
	return l.soundPublish(proof)
}

func (n *Node) View(ctx context.Context, want consent.Consistency) (consent.View, error) {
	view, err := n.soundView(ctx, want)

	lacksProof := errors.Is(err, consent.ErrNotReady) && want == (consent.Consistency{})
	if deliberate("answer before the first proof") && lacksProof {
		return consent.View{
			Head:      n.store.Head(),
			FreshAsOf: n.options.Now(),
			Bound:     n.stalenessBound(),
			Clocks:    n.clockMonitor.Plausible(),
		}, nil
	}

	if deliberate("forget the staleness bound") {
		view.Bound *= 1000
	}
	return view, err
}

func (t *leaderTracker) beginTerm(ctx context.Context, notification int, started chan<- termStart) {
	if deliberate("lead before the term start is applied") {
		if term, err := t.replica.(*Node).term(); err == nil {
			started <- termStart{notification: notification, term: term}
		}
	}
	t.soundBeginTerm(ctx, notification, started)
}

func (f *fsm) Apply(entry *raft.Log) any {
	// The clock makes each replica skip other entries.
	if deliberate("skip an entry") && entry.Index%64 == uint64(time.Now().UnixNano()%64) {
		skipped := *entry
		skipped.Type = raft.LogNoop
		return f.soundApply(&skipped)
	}
	return f.soundApply(entry)
}
