package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/steps"
	"github.com/consentd/consentd/store"
)

// writePath takes commands to the leader and into the log.
type writePath struct {
	replica      writingReplica
	store        *store.Store
	leader       *leaderTracker
	rules        *rulesGate
	clockMonitor *clock.Monitor
	failStop     *failStop
	peers        Peers
	warnings     *sync.Map
	log          *slog.Logger
	version      string
	ruleSet      consent.RuleSet

	proposer  *proposer
	forwarder *batcher
	admission admission
	busy      busySubjects
}

// writingReplica is the replica of a writePath.
type writingReplica interface {
	allowAfterReport(context.Context, consent.Rules) error
	checkSpace(*store.WriteCommand) error
	waitRetry(ctx context.Context, epoch *leaderEpoch, backoff time.Duration) bool
}

func (n *Node) newWritePath(times *entryProgress) *writePath {
	p := &writePath{
		replica:      n,
		store:        n.store,
		leader:       n.leader,
		rules:        n.rules,
		clockMonitor: n.clockMonitor,
		failStop:     n.failStop,
		peers:        n.peers,
		warnings:     &n.warnings,
		log:          n.log,
		version:      n.options.Version,
		ruleSet:      n.options.tuning.rules,

		proposer:  newProposer(n.transfer.Apply, n.entryClock, n.options.MaxWaiting),
		forwarder: newBatcher(n.options.MaxWaiting, maxInflightCalls),
		admission: newAdmission(),
		busy:      busySubjects{events: map[store.Key]int{}},
	}
	p.proposer.times = times
	p.forwarder.submit = p.submitRemote
	return p
}

// start runs the proposer and the forwarder until close.
func (p *writePath) start(workers *sync.WaitGroup) {
	workers.Go(p.proposer.run)
	workers.Go(p.forwarder.run)
}

// close refuses further commands. Queued commands still get their results.
func (p *writePath) close() {
	p.proposer.close()
	p.forwarder.close()
}

// The leader executes all commands. It may be another replica, and may change while a command is in
// flight. So a command is sent again, with the same request id, to the current leader until its
// outcome is certain: the state machine executes a request once, and answers a repeat with the
// first result.
//
// An uncertain outcome is never reported as certain. An attempt whose response was lost may be in a
// log already, or get there later; after one, only a success is certain. A refusal isn't, since the
// state machine doesn't remember refusals: the lost attempt may be applied later, and not be
// refused.

// defaultWriteTimeout limits a command without a deadline.
const defaultWriteTimeout = 10 * time.Second

// minBackoff and maxBackoff limit the pause before a command that no leader executed is sent again.
// The pause doubles each time, and a change of leader ends it.
const minBackoff, maxBackoff = 5 * time.Millisecond, 100 * time.Millisecond

// commit has the leader execute a command, and returns its result.
func (p *writePath) commit(ctx context.Context, command store.Command) (store.Result, error) {
	ctx, cancel := answers.WithReplyMargin(ctx, defaultWriteTimeout)
	defer cancel()
	command.Write = p.forLastRelease(command.Write)
	needs, err := command.Needs(p.ruleSet)
	if err != nil {
		return store.Result{}, err
	}
	command.Rules, command.Writer = needs, p.version
	var encoded []byte  // for another replica
	var uncertain error // the error of an attempt that may have been executed, or may still be
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		r := p.leader.current.Load()
		var result store.Result
		var err error
		switch {
		case r.local != nil:
			result, err = p.proposeLocal(ctx, command)
		case r.isRemote():
			if encoded == nil {
				encoded = store.EncodeCommand(command)
			}
			// The leader may not know the command's rules.
			if err = p.replica.allowAfterReport(ctx, command.Rules); err == nil {
				result, err = p.forwarder.do(ctx, encoded, new(command))
			}
		default:
			err = notWritten(consent.ErrNoLeader)
		}
		if err == nil {
			return result, nil
		}
		lost := errors.Is(err, consent.ErrOutcomeUnknown)
		if lost {
			uncertain = err
		}
		// An error that says "not written" may pass by itself, or with another leader.
		mayPass := errors.Is(err, consent.ErrNotWritten) && !errors.Is(err, ErrClock)
		if errors.Is(err, consent.ErrRestoring) {
			// A blocking event is only refused if there are too many.
			isDenial := command.Write != nil && command.Write.OnlyDenies()
			err = p.restoringError(err, isDenial)
			if !isDenial && command.Write.HasDenials() {
				err = apierrors.WithText(err, err.Error()+
					". Meanwhile, send the blocking events of this write by themselves")
			}
			mayPass = isDenial || uncertain != nil
		}
		if (lost || mayPass) && p.replica.waitRetry(ctx, r, pause) {
			continue
		}
		if uncertain != nil {
			err = uncertain
		}
		return store.Result{}, err
	}
}

// proposeLocal executes a command on this replica, which leads, and returns its result.
func (p *writePath) proposeLocal(ctx context.Context, c store.Command) (store.Result, error) {
	leads := p.leader.current.Load()
	queued, err := p.propose(ctx, c, nil, time.Now().Add(admissionWait))
	if err != nil {
		return store.Result{}, err
	}
	return queued.wait(leads.ended.Done())
}

// propose queues a command for the next log entry, or returns why this replica can't execute it.
// sent is the command's encoding if another replica has sent it. until ends the wait for admission.
func (p *writePath) propose(
	ctx context.Context, c store.Command, sent []byte, until time.Time,
) (queued *pendingCommand, err error) {
	switch {
	case p.failStop.err() != nil: // the cause is logged here, and is of no use to the caller
		return nil, notWritten(consent.ErrNotReady)
	case p.leader.current.Load().local == nil:
		return nil, notWritten(ErrNotLeading)
	}
	original := c.Write
	c, release, err := p.admit(ctx, c, until)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			release()
		}
	}()
	if c.Write, err = p.limitNames(ctx, c.Write); err != nil {
		return nil, err
	} else if c.Write != original {
		sent = nil
	}
	if err := p.replica.allowAfterReport(ctx, c.Rules); err != nil {
		return nil, err
	}
	encoded := p.encodeForMembers(ctx, c, sent)
	// last, because the reports of the members may have taken a while
	if err := p.replica.checkSpace(c.Write); err != nil {
		return nil, err
	}
	if err := p.checkReplay(&c); err != nil {
		return nil, err
	}
	if c.Write != nil {
		p.countEvents(ctx, c.Write)
	}
	return p.proposer.enqueue(ctx, encoded, nil, release)
}

// submitRemote sends a batch of commands to the replica that leads.
func (p *writePath) submitRemote(batch []*pendingCommand) (wait func() ([]store.Result, error)) {
	r := p.leader.current.Load()
	if !r.isRemote() {
		return func() ([]store.Result, error) { return nil, notWritten(consent.ErrNoLeader) }
	}
	traced := traceBatch(batch)
	return func() ([]store.Result, error) { return p.proposeRemote(r, batch, &traced) }
}

// proposeRemote returns the results of commands from another replica. The call ends early when
// that replica stops leading, or when no caller waits any more.
func (p *writePath) proposeRemote(
	r *leaderEpoch, batch []*pendingCommand, traced *tracedBatch,
) ([]store.Result, error) {
	var callers []string // by command; nil if none is known
	latest, most := time.Time{}, time.Now().Add(defaultWriteTimeout)
	for i, c := range batch {
		if name := consent.CallerOf(c.ctx); name != "" {
			if callers == nil {
				callers = make([]string, len(batch))
			}
			callers[i] = name
		}
		if deadline, limited := c.ctx.Deadline(); !limited || deadline.After(most) {
			latest = most
		} else if deadline.After(latest) {
			latest = deadline
		}
	}
	ctx, cancel := context.WithDeadline(r.ended, latest)
	defer cancel()
	if callers != nil {
		ctx = consent.WithCallers(ctx, callers)
	}
	if traced.traced() {
		remote := new(steps.Recorder)
		defer func() { // also has the steps that the leader reports
			traced.add(steps.Forward, traced.submitted, time.Now())
			for _, step := range remote.List() {
				traced.add(step.Name, step.Began, step.Ended)
			}
		}()
		ctx = steps.With(ctx, remote)
	}
	outcomes, err := p.peers.Propose(ctx, r.remote, commandsOf(batch))
	switch {
	case errors.Is(err, consent.ErrUnreached):
		return nil, notWritten(err)
	case err != nil:
		//nolint:errorlint // as text, because the wrapped error is about the call, not the commands
		return nil, outcomeUnknown(fmt.Errorf("asking %s: %v", r.remote.ID, err))
	case len(outcomes) != len(batch):
		return nil, outcomeUnknown(fmt.Errorf("%s answered %d of %d commands",
			r.remote.ID, len(outcomes), len(batch)))
	}
	results := make([]store.Result, len(batch))
	for i, c := range batch {
		if results[i], err = decodeOutcome(outcomes[i], c.command); err != nil {
			results[i].Err = fmt.Errorf("%s answered: %w", r.remote.ID, err)
		}
	}
	return results, nil
}

// checkReplay returns an error for a command that may have been executed and forgotten.
//
// Stamps that are far ahead of the clock mean that the clock is slow, or that an earlier one was
// ahead. If no majority of clocks decides which, a slow clock may make old ids look new. The repeat
// of an old consent would then be applied after a later blocking event, so only new requests are
// accepted.
func (p *writePath) checkReplay(c *store.Command) error {
	var id consent.RequestID
	switch {
	case c.Write != nil && !safeToRepeat(c.Write):
		id = c.Write.RequestID
	case c.Policy != nil:
		id = c.Policy.RequestID
	default:
		return nil
	}
	if p.clockMonitor.Agreed() || !p.store.MayHaveForgotten(id) {
		return nil
	}
	switch apart := requestTime(id) - consent.TimeOf(p.clockMonitor.Time()); {
	case apart > maxRequestSkew:
		return consent.ErrRequestFuture
	case apart < -maxRequestSkew:
		return consent.ErrRequestExpired
	default:
		return nil
	}
}
