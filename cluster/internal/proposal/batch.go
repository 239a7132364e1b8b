package proposal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/writetrace"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// Batching limits. A batch is one log entry on the leader, or one Propose call on a follower. Its
// last command may exceed maxBatchBytes. Two entries in flight keep the disk busy while an entry is
// applied. More only shrink the batches without improving throughput: with 256 writers, one to four
// entries in flight carry 129, 80, 69 and 59 writes each.
const (
	maxBatchBytes      = 1 << 20
	maxBatchCommands   = 4096
	maxInflightEntries = 2 // one entry is synced to disk while the next entry fills
	maxInflightCalls   = 2
	maxQueuedBytes     = 64 << 20
)

// batcher groups commands into log entries, or into calls to the leader.
//
// A batch costs about the same whatever its size, so all waiting commands share one. No command is
// delayed to fill a batch: the first is sent alone, and those that arrive meanwhile form the next
// batch. Few batches are in flight at a time, so batches grow with latency.
//
// Each command gets exactly one result, and an uncertain outcome is never reported as certain:
// ErrNotWritten is only returned for a command that wasn't submitted.
type batcher struct {
	// submit starts a batch, and returns a function that waits for the result of each command.
	// Batches are submitted one after the other.
	submit func(batch []*Pending) (wait func() ([]store.Result, error))
	// throttle waits until a batch may be submitted. It is called before the batch is collected.
	throttle func()

	queue       chan *Pending
	queuedBytes atomic.Int64
	slots       chan struct{}  // semaphore for the batches in flight
	inflight    sync.WaitGroup // lets run wait for the batches in flight

	mu     sync.RWMutex // held for reading while adding to queue
	closed bool

	batches, commands atomic.Uint64 // totals submitted so far
}

// Pending is a future for the result of a queued command.
type Pending struct {
	ctx     context.Context
	encoded []byte
	command *store.Command    // the command before encoding
	release func()            // called once the command has its result, or is dropped
	state   atomic.Int32      // commandQueued, commandSubmitted or commandAbandoned
	done    chan store.Result // buffered, so delivery never blocks

	steps  *writetrace.Recorder // nil unless the command is traced
	queued time.Time            // zero unless the command is traced
}

// A command is queued until it is either submitted, or abandoned by its sender. Both sides swap the
// state atomically, so an abandoned command is never submitted.
const (
	commandQueued int32 = iota
	commandSubmitted
	commandAbandoned
)

func newBatcher(maxQueued, maxInflight int) *batcher {
	return &batcher{
		throttle: func() {},
		queue:    make(chan *Pending, maxQueued),
		slots:    make(chan struct{}, maxInflight),
	}
}

// do queues a command, and waits for its result.
func (b *batcher) do(
	ctx context.Context, encoded []byte, command *store.Command,
) (store.Result, error) {
	pending, err := b.enqueue(ctx, encoded, command, func() {})
	if err != nil {
		return store.Result{}, err
	}
	return pending.Wait(nil)
}

// enqueue queues a command without waiting. It returns consent.ErrOverloaded if the queue is full.
// The batcher calls release later, unless enqueue returns an error.
func (b *batcher) enqueue(
	ctx context.Context, encoded []byte, command *store.Command, release func(),
) (*Pending, error) {
	if err := ctx.Err(); err != nil {
		return nil, NotWritten(err)
	}

	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.closed {
		return nil, NotWritten(consent.ErrNotReady)
	}

	pending := &Pending{
		ctx:     ctx,
		encoded: encoded,
		command: command,
		release: release,
		done:    make(chan store.Result, 1),
		steps:   writetrace.Of(ctx),
	}
	if pending.steps != nil {
		pending.queued = time.Now()
	}

	// The queue's size in bytes is checked here. The channel's capacity limits the number of
	// commands.
	size := int64(len(encoded))
	queuedBytes := b.queuedBytes.Add(size)
	if queuedBytes <= maxQueuedBytes {
		select {
		case b.queue <- pending:
			return pending, nil
		default:
		}
	}
	b.queuedBytes.Add(-size)
	return nil, consent.ErrOverloaded
}

// resultGracePeriod is the grace period for results after this replica loses leadership. Raft
// normally resolves all pending commands immediately, unless it is blocked on the disk.
const resultGracePeriod = 100 * time.Millisecond

// Wait returns the command's result. It gives up when the context is done, or after a short grace
// period once leadershipEnded is closed. leadershipEnded may be nil.
func (c *Pending) Wait(leadershipEnded <-chan struct{}) (store.Result, error) {
	select {
	case result := <-c.done:
		return result, result.Err
	case <-c.ctx.Done():
		return c.giveUp(c.ctx.Err())
	case <-leadershipEnded:
	}

	select {
	case result := <-c.done:
		return result, result.Err
	case <-time.After(resultGracePeriod):
		return c.giveUp(election.ErrNotLeading)
	}
}

// giveUp stops waiting for a result. It returns ErrNotWritten if the command is still queued, and
// ErrOutcomeUnknown if it was submitted.
func (c *Pending) giveUp(cause error) (store.Result, error) {
	if c.state.CompareAndSwap(commandQueued, commandAbandoned) {
		return store.Result{}, NotWritten(cause)
	}

	select {
	case result := <-c.done:
		// The result arrived just in time.
		return result, result.Err
	default:
		return store.Result{}, OutcomeUnknown(cause)
	}
}

// run submits batches until the queue is closed and empty. It returns when all are complete.
func (b *batcher) run() {
	defer b.inflight.Wait()

	for first := range b.queue {
		// Wait before collecting, so that commands arriving in the meantime join the batch.
		b.slots <- struct{}{}
		b.throttle()

		batch := b.collect(first)
		if len(batch) == 0 {
			// All commands were abandoned by their callers.
			<-b.slots
			continue
		}

		wait := b.submit(batch)
		b.batches.Add(1)
		b.commands.Add(uint64(len(batch)))

		b.inflight.Go(func() {
			results, err := wait()
			deliverResults(batch, results, err)
			<-b.slots
		})
	}
}

// deliverResults sends each command its result, or the batch's error.
func deliverResults(batch []*Pending, results []store.Result, err error) {
	for i, pending := range batch {
		pending.release()
		if err != nil {
			pending.done <- store.Result{Err: err}
		} else {
			pending.done <- results[i]
		}
	}
}

// close stops accepting commands. The run loop exits once the queue is drained.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	close(b.queue)
}

// collect returns the first command and the commands queued after it, as many as fit in a batch. It
// drops the commands whose senders have given up.
func (b *batcher) collect(first *Pending) []*Pending {
	var batch []*Pending
	bytes := 0
	for next := first; next != nil; next = b.poll() {
		b.queuedBytes.Add(-int64(len(next.encoded)))
		if !next.markSubmitted() {
			next.release()
			continue
		}

		batch = append(batch, next)
		bytes += len(next.encoded)
		if bytes >= maxBatchBytes || len(batch) >= maxBatchCommands {
			break
		}
	}
	return batch
}

// poll takes the next command from the queue without waiting. It returns nil if there is none.
func (b *batcher) poll() *Pending {
	select {
	case next := <-b.queue: // nil once the queue is closed and empty
		return next
	default:
		return nil
	}
}

// markSubmitted claims a queued command for a batch. It returns false if the caller has abandoned
// it.
func (c *Pending) markSubmitted() bool {
	return c.ctx.Err() == nil && c.state.CompareAndSwap(commandQueued, commandSubmitted)
}

// commandsOf returns the encoded commands of a batch.
func commandsOf(batch []*Pending) [][]byte {
	commands := make([][]byte, len(batch))
	for i, pending := range batch {
		commands[i] = pending.encoded
	}
	return commands
}

// proposer batches commands into log entries, each of which costs a disk sync on every replica.
type proposer struct {
	*batcher
	apply      func(entry []byte) raft.ApplyFuture
	entryClock *clock.EntryClock
	progress   *Progress
	counter    *eventcount.Counter
}

func newProposer(
	apply func([]byte) raft.ApplyFuture, entryClock *clock.EntryClock, maxWaiting int,
) *proposer {
	p := &proposer{
		batcher:    newBatcher(maxWaiting, maxInflightEntries),
		apply:      apply,
		entryClock: entryClock,
	}
	p.submit = p.submitEntry
	p.throttle = entryClock.WaitForClock
	return p
}

// submitEntry passes a batch to Raft as one entry. It fails if the clock is invalid.
func (p *proposer) submitEntry(batch []*Pending) (wait func() ([]store.Result, error)) {
	times, err := p.entryClock.Next()
	if err != nil {
		return func() ([]store.Result, error) { return nil, NotWritten(err) }
	}

	trace := traceBatch(batch)
	future := p.apply(times.Encode(commandsOf(batch)))

	return func() ([]store.Result, error) {
		results, err := waitResults(future, len(batch))
		if err != nil {
			return nil, err
		}

		// Trace only successful entries, because a failed one may have no index.
		if trace.isTraced() {
			trace.addEntry(p.progress, future.Index())
		}
		p.countWritten(batch, results, future)
		return results, nil
	}
}

// waitResults waits until an entry is applied, and returns the results of its commands.
func waitResults(future raft.ApplyFuture, commands int) ([]store.Result, error) {
	if err := future.Error(); err != nil {
		return nil, classifyRaftError(err)
	}

	switch response := future.Response().(type) {
	case []store.Result:
		if len(response) != commands {
			err := fmt.Errorf("got %d results for %d commands", len(response), commands)
			return nil, OutcomeUnknown(err)
		}
		return response, nil
	case error:
		// The entry is in the log, but this replica has stopped before applying it.
		return nil, OutcomeUnknown(response)
	default:
		return nil, OutcomeUnknown(fmt.Errorf("unexpected state machine response of type %T",
			response))
	}
}

// classifyRaftError wraps a Raft error as ErrNotWritten or ErrOutcomeUnknown.
func classifyRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return NotWritten(election.ErrNotLeading)
	case nodeerr.IsAny(err, raft.ErrLeadershipTransferInProgress, raft.ErrEnqueueTimeout):
		// Raft returns these errors before it appends the entry.
		return NotWritten(err)
	default:
		// Usually ErrLeadershipLost or ErrRaftShutdown: the next leader may or may not have the
		// entry. Raft returns ErrRaftShutdown both for entries that it never queued and for
		// committed entries.
		return OutcomeUnknown(err)
	}
}
