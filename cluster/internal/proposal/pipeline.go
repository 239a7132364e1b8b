// Package proposal implements the write path from a command to its Raft log entry.
//
// [Pipeline.Commit] sends a command to the leader, and retries until the outcome is certain. On the
// leader, [Pipeline.Propose] admits the command, checks the members' rules, disk space and memory,
// and queues it. All queued commands share the next log entry. On other replicas, they share the
// next call to the leader.
package proposal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// Pipeline submits commands to the Raft log. It proposes them directly on the leader, and forwards
// them to the leader otherwise.
//
// The leader may change while a command is in flight, so the command is retried on the current
// leader until its outcome is certain. Retries are idempotent: the state machine deduplicates them
// by request id, and returns the original result.
//
// If an attempt's response is lost, the command may already be in the log or may still reach it.
// From then on, only a success resolves the outcome. A rejected retry doesn't, because the state
// machine doesn't record rejections, and might still accept the earlier attempt.
type Pipeline struct {
	proposer  *proposer // batches commands into log entries
	forwarder *batcher  // batches commands into calls to the leader
	admission admission
	busy      busySubjects

	// The following fields are shared with the rest of the replica: see Options.
	replica      Replica
	store        *store.Store
	leader       *election.Tracker
	clockMonitor Clock
	failStop     *failstop.Guard
	peers        Peers
	warnings     *health.Warnings
	log          *slog.Logger
	version      string
	ruleSet      rules.RuleSet
}

// Replica is the interface that a Pipeline needs from the local replica: checks of member versions,
// disk space, memory and shutdown.
type Replica interface {
	// NewestKnownRules returns the newest rules version that every member supports.
	NewestKnownRules() version.Rules
	// AllowAfterReport returns nil if every member supports the given rules version. Before
	// failing, it refreshes the members' status, in case one was just upgraded.
	AllowAfterReport(context.Context, version.Rules) error
	// CheckSpace returns nil if the disks have room for a command. The write may be nil.
	CheckSpace(*store.WriteCommand) error
	// AdmitMemory returns nil if the members have memory for a command. The write may be nil. If
	// release isn't nil, it must be called once the command is applied or dropped.
	AdmitMemory(*store.WriteCommand) (release func(), err error)
	// WaitRetry backs off after a failed attempt, and reports whether to retry.
	WaitRetry(ctx context.Context, epoch *election.Epoch, backoff time.Duration) bool
}

// DefaultTimeout is the timeout for commands whose context has no deadline.
const DefaultTimeout = 10 * time.Second

// Clock provides the time agreed on by the members.
type Clock interface {
	// Time returns the current time according to a majority of the members' clocks.
	Time() time.Time
	// Agreed reports whether a majority of the clocks agrees.
	Agreed() bool
}

// Peers is a client for the other replicas.
type Peers interface {
	// Propose sends encoded commands to the leader, and returns their encoded outcomes. It returns
	// consent.ErrUnreached only if the leader certainly didn't receive them.
	Propose(ctx context.Context, leader raftconf.Peer, commands [][]byte) ([][]byte, error)
}

// Options configure a Pipeline. All fields but Counter are required.
type Options struct {
	Replica  Replica
	Store    *store.Store
	Leader   *election.Tracker
	Peers    Peers
	FailStop *failstop.Guard
	Warnings *health.Warnings
	Logger   *slog.Logger
	Counter  *eventcount.Counter

	Apply      func(entry []byte) raft.ApplyFuture // passes an entry to Raft
	Progress   *Progress
	Clock      Clock
	EntryClock *clock.EntryClock

	Version    string        // the consentd version
	Rules      rules.RuleSet // the rules that this version supports
	MaxWaiting int           // the capacity of each queue, in commands
}

// New returns a Pipeline. Raft must already be running.
func New(o Options) *Pipeline {
	p := &Pipeline{
		proposer:  newProposer(o.Apply, o.EntryClock, o.MaxWaiting),
		forwarder: newBatcher(o.MaxWaiting, maxInflightCalls),
		admission: newAdmission(),
		busy:      busySubjects{events: map[store.Key]int{}},

		replica:      o.Replica,
		store:        o.Store,
		leader:       o.Leader,
		clockMonitor: o.Clock,
		failStop:     o.FailStop,
		peers:        o.Peers,
		warnings:     o.Warnings,
		log:          o.Logger,
		version:      o.Version,
		ruleSet:      o.Rules,
	}
	p.proposer.progress = o.Progress
	p.proposer.counter = o.Counter
	p.forwarder.submit = p.submitRemote
	return p
}

// Start runs the proposer and the forwarder until Close.
func (p *Pipeline) Start(workers *sync.WaitGroup) {
	workers.Go(p.proposer.run)
	workers.Go(p.forwarder.run)
}

// Close rejects new commands. Commands that are already queued still complete.
func (p *Pipeline) Close() {
	p.proposer.close()
	p.forwarder.close()
}

// Stats holds a Pipeline's counters.
type Stats struct {
	Waiting   int    // commands currently queued for proposal or forwarding
	Entries   uint64 // proposed log entries
	Commands  uint64 // commands proposed, across all log entries
	Forwarded uint64 // commands sent to the leader, including retries
}

// Stats returns the current counts.
func (p *Pipeline) Stats() Stats {
	return Stats{
		Waiting:   len(p.proposer.queue) + len(p.forwarder.queue),
		Entries:   p.proposer.batches.Load(),
		Commands:  p.proposer.commands.Load(),
		Forwarded: p.forwarder.commands.Load(),
	}
}

// ProposeEntry passes encoded commands to Raft as a separate entry, and waits until it is applied.
// It bypasses the queue and all checks, so it also works before this replica's term has started.
// Without commands, the entry only advances the state's clock.
func (p *Pipeline) ProposeEntry(commands ...[]byte) ([]store.Result, error) {
	times, err := p.proposer.entryClock.Next()
	if err != nil {
		return nil, err
	}
	return waitResults(p.proposer.apply(times.Encode(commands)), len(commands))
}

// Commit executes a command on the leader, and returns its result. It retries until the outcome is
// certain or ctx is done.
func (p *Pipeline) Commit(ctx context.Context, command store.Command) (store.Result, error) {
	ctx, cancel := freshness.WithReplyMargin(ctx, DefaultTimeout)
	defer cancel()

	ruleVersion, err := command.Needs(p.ruleSet)
	if err != nil {
		return store.Result{}, err
	}
	command.Rules = ruleVersion
	command.Writer = p.version

	var encoded []byte  // for forwarding; encoded once for all attempts
	var uncertain error // the error from an attempt with an unknown outcome
	for backoff := election.MinBackoff; ; backoff = min(2*backoff, election.MaxBackoff) {
		epoch := p.leader.Current()
		if epoch.IsRemote() && encoded == nil {
			encoded = store.EncodeCommand(command)
		}
		result, err := p.sendToLeader(ctx, epoch, command, encoded)
		if err == nil {
			return result, nil
		}

		if errors.Is(err, consent.ErrOutcomeUnknown) {
			uncertain = err
		}
		if errors.Is(err, consent.ErrRestoring) {
			err = p.explainRestoring(err, command.Write)
		}

		retryable := isRetryable(err, command.Write, uncertain != nil)
		if !retryable || !p.replica.WaitRetry(ctx, epoch, backoff) {
			return store.Result{}, finalError(uncertain, err)
		}
	}
}

// finalError returns the error to report after the last retry. An attempt with an unknown outcome
// takes precedence over the last error, because that attempt may still be applied.
func finalError(uncertain, last error) error {
	if uncertain != nil && errors.Is(last, consent.ErrNoLeader) {
		// Don't wrap the last attempt's error, which would claim that the command wasn't written.
		return fmt.Errorf("%w: %w", uncertain, consent.ErrNoLeader)
	}
	return cmp.Or(uncertain, last)
}

// sendToLeader makes one attempt to execute a command on the leader that epoch identifies. encoded
// is the serialized command, which is needed only for a remote leader.
func (p *Pipeline) sendToLeader(
	ctx context.Context, epoch *election.Epoch, command store.Command, encoded []byte,
) (store.Result, error) {
	switch {
	case epoch.Local() != nil:
		return p.ProposeLocal(ctx, command)
	case epoch.IsRemote():
		// Check the rules version before forwarding, because an older leader may be unable to
		// decode the command.
		if err := p.replica.AllowAfterReport(ctx, command.Rules); err != nil {
			return store.Result{}, err
		}
		return p.forwarder.do(ctx, encoded, new(command))
	default:
		return store.Result{}, NotWritten(consent.ErrNoLeader)
	}
}

// isRetryable reports whether to retry a command that failed with err. write is nil unless the
// command is a write. isUncertain is true if any attempt had an unknown outcome.
func isRetryable(err error, write *store.WriteCommand, isUncertain bool) bool {
	switch {
	case errors.Is(err, consent.ErrOutcomeUnknown):
		// Retry to determine the outcome.
		return true
	case errors.Is(err, consent.ErrRestoring):
		// A restore can take a long time, so most commands fail immediately. Retry only blocking
		// events, which must not be lost, and commands whose outcome is still unknown.
		return onlyBlocks(write) || isUncertain
	case errors.Is(err, clock.ErrWrong):
		// Don't retry: a wrong clock needs an operator.
		return false
	default:
		// ErrNotWritten is transient. All other errors are final, such as a rejection by the state
		// machine, or an overload that a retry would worsen.
		return errors.Is(err, consent.ErrNotWritten)
	}
}

// onlyBlocks reports whether write contains only blocking events. It returns false for nil.
func onlyBlocks(write *store.WriteCommand) bool { return write != nil && write.OnlyDenies() }

// explainRestoring adds the restore's progress to an ErrRestoring. write is nil unless
// the command is a write.
func (p *Pipeline) explainRestoring(refusal error, write *store.WriteCommand) error {
	// If even blocking events were rejected, the restore's buffer for them is full.
	if onlyBlocks(write) {
		return p.withRestoreProgress(refusal, "nothing more is written")
	}

	return p.withRestoreProgress(refusal, "a write is accepted only if all its events are "+
		"blocking events, such as withdrawals, and none sets attributes")
}

// withRestoreProgress adds the progress to ErrRestoring. accepted describes which writes are still
// accepted.
func (p *Pipeline) withRestoreProgress(refusal error, accepted string) error {
	percent, pending := p.store.RestoreProgress()
	if !pending {
		// There is no progress to add: the restore has just ended, or this replica is lagging.
		return refusal
	}

	cause := fmt.Sprintf("a backup is being restored or merged (%d %%)", percent)
	if p.store.Agreement() != store.Settled {
		// Post-upgrade state transfers also use the restore mechanism, so don't mention a backup.
		cause = "a replica is sending its records to the others after an upgrade"
	}
	return apierrors.WithText(refusal,
		fmt.Sprintf("%s: until it finishes, %s. Try again later", cause, accepted))
}

// ProposeLocal executes a command and returns its result. This replica must be the leader.
func (p *Pipeline) ProposeLocal(ctx context.Context, command store.Command) (store.Result, error) {
	epoch := p.leader.Current()
	queued, err := p.Propose(ctx, command, nil, time.Now().Add(admissionWait))
	if err != nil {
		return store.Result{}, err
	}
	return queued.Wait(epoch.Ended().Done())
}

// Propose queues a command for the next log entry, or returns an error if this replica can't
// execute it. sent is the encoded command if it was forwarded by another replica. The until
// argument is the deadline for admission.
func (p *Pipeline) Propose(
	ctx context.Context, command store.Command, sent []byte, until time.Time,
) (*Pending, error) {
	if p.failStop.Err() != nil {
		// Don't expose the fatal error, which is already logged and is of no use to the caller.
		return nil, NotWritten(consent.ErrNotReady)
	}
	if p.leader.Current().Local() == nil {
		return nil, NotWritten(election.ErrNotLeading)
	}

	original := command.Write
	command, release, err := p.Admit(ctx, command, until)
	if err != nil {
		return nil, err
	}

	// Once the command is queued, the proposer calls release.
	isQueued := false
	defer func() {
		if !isQueued {
			release()
		}
	}()

	command.Write, err = p.limitNames(ctx, command.Write)
	if err != nil {
		return nil, err
	}
	if command.Write != original {
		// Admit or limitNames modified the write, so discard the forwarded encoding.
		sent = nil
	}

	if err := p.replica.AllowAfterReport(ctx, command.Rules); err != nil {
		return nil, err
	}
	encoded := p.encodeForMembers(ctx, command, sent)

	// Check disk space, request id expiry and memory last, because the version check above may
	// block on other members.
	if err := p.replica.CheckSpace(command.Write); err != nil {
		return nil, err
	}
	if err := p.checkReplay(&command); err != nil {
		return nil, err
	}
	releaseMemory, err := p.replica.AdmitMemory(command.Write)
	if err != nil {
		return nil, err
	}
	if releaseMemory != nil {
		release = inSequence(release, releaseMemory)
	}

	if command.Write != nil {
		p.countEvents(ctx, command.Write)
	}
	queued, err := p.proposer.enqueue(ctx, encoded, new(command), release)
	isQueued = err == nil
	return queued, err
}

// inSequence returns a function that calls first and then second.
func inSequence(first, second func()) func() {
	return func() {
		first()
		second()
	}
}

// Preview returns the result that an admitted write would have now, and writes nothing. It applies
// the same name limit as Commit.
func (p *Pipeline) Preview(ctx context.Context, write *store.WriteCommand) (store.Result, error) {
	write, err := p.limitNames(ctx, write)
	if err != nil {
		return store.Result{}, err
	}

	times, err := p.proposer.entryClock.Peek()
	if err != nil {
		return store.Result{}, fmt.Errorf("%w (%w)", consent.ErrNotReady, err)
	}
	result, err := p.store.Preview(*write, times.Now)
	return result, cmp.Or(err, result.Err)
}

// encodeForMembers encodes a command for the log. sent is the existing encoding of a forwarded
// command, or nil. Writes, policies, restores and undos are tagged with the newest rules version
// that all members support. Writes and policies also record the caller's name from ctx.
func (p *Pipeline) encodeForMembers(
	ctx context.Context, command store.Command, sent []byte,
) []byte {
	ruleVersion := command.Rules
	if usesNewestRules(&command) {
		ruleVersion = max(ruleVersion, p.replica.NewestKnownRules())
	}

	caller := ""
	// Only writes and policies record a caller. Don't overwrite one that is already set.
	isUnnamedWrite := command.Write != nil && command.Write.Caller == ""
	if isUnnamedWrite || command.Policy != nil {
		caller = backend.CallerOf(ctx)
	}

	// Wrap a forwarded command's existing bytes to avoid re-encoding it.
	switch {
	case sent == nil:
		command.Rules = ruleVersion
		command.Writer = p.version
		return encodeWithCaller(command, caller)
	case caller != "":
		// This sets both the caller and the rules version.
		return store.WithCaller(sent, caller, ruleVersion, p.version)
	case ruleVersion > command.Rules:
		return store.WithRules(sent, ruleVersion, p.version)
	default:
		return sent
	}
}

// usesNewestRules reports whether a command is applied with the newest rules version that all
// members support, rather than the minimum version that it requires.
func usesNewestRules(command *store.Command) bool {
	return command.Write != nil ||
		command.Policy != nil ||
		command.Restore != nil ||
		command.Import != nil
}

// encodeWithCaller encodes a command. caller is empty unless the command is a write or a policy.
func encodeWithCaller(command store.Command, caller string) []byte {
	switch {
	case caller == "":
		return store.EncodeCommand(command)
	case command.Policy != nil:
		// Policy commands have no caller field, so wrap the command in an envelope that has one.
		return store.WithCaller(store.EncodeCommand(command), caller, command.Rules, command.Writer)
	}

	// Copy the write before modifying it, because it may be retried on another leader.
	named := *command.Write
	named.Caller = caller
	command.Write = &named
	return store.EncodeCommand(command)
}

// maxRequestSkew is how far a request id's timestamp may differ from the current time when no
// quorum of clocks agrees. It exceeds the callers' timeouts.
const maxRequestSkew = consent.Time(10 * time.Second / time.Millisecond)

// checkReplay rejects a command that may be a replay of a request whose id has expired.
//
// If log timestamps are far ahead of the clock and no quorum of clocks agrees, the clock may be
// slow, which makes expired request ids look valid. A replayed consent could then override a later
// blocking event, so only just-created request ids are accepted.
func (p *Pipeline) checkReplay(command *store.Command) error {
	var id backend.RequestID
	switch {
	case command.Write != nil && !IsSafeToReplay(command.Write):
		id = command.Write.RequestID
	case command.Policy != nil:
		id = command.Policy.RequestID
	default:
		// The command is safe to replay, or has no request id.
		return nil
	}

	// If the clocks agree, or the id can't have been evicted from the deduplication table, leave it
	// to the state machine to reject an expired id or deduplicate the request.
	if p.clockMonitor.Agreed() || !p.store.MayHaveForgotten(id) {
		return nil
	}

	// Accept the request only if its id was created within maxRequestSkew of now.
	ahead := id.Time() - consent.TimeOf(p.clockMonitor.Time())
	switch {
	case ahead > maxRequestSkew:
		return consent.ErrRequestFuture
	case ahead < -maxRequestSkew:
		return consent.ErrRequestExpired
	default:
		return nil
	}
}
