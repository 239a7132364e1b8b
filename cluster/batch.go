package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/steps"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// batcher sends commands in batches, where single ones would be expensive: in entries of the log,
// and in calls to the leader.
//
// A batch costs about the same whatever its size, so all waiting commands share one. No command is
// delayed to fill a batch: the first one is sent alone, and those that arrive meanwhile form the
// next batch. With few batches in flight at a time, batches fill up by themselves, the more the
// slower they are.
//
// Each command gets exactly one result, and an uncertain outcome is never reported as certain:
// ErrNotWritten is only returned for a command that wasn't submitted.
type batcher struct {
	// submit starts a batch, and returns a function that waits for the result of each command.
	// Batches are submitted one after the other.
	submit   func(batch []*pendingCommand) (wait func() ([]store.Result, error))
	throttle func() // waits until a batch may be submitted, before it is collected

	queue       chan *pendingCommand
	queuedBytes atomic.Int64
	slots       chan struct{}  // one for each batch in flight
	inflight    sync.WaitGroup // the same batches, to wait for all

	mu     sync.RWMutex // held for reading while adding to queue
	closed bool

	batches, commands atomic.Uint64 // submitted so far
}

// pendingCommand is a command in a batcher.
type pendingCommand struct {
	ctx     context.Context
	encoded []byte
	command *store.Command // nil unless it is forwarded
	release func()         // is called once the command has its result, or is dropped
	state   atomic.Int32
	done    chan store.Result // holds one

	steps  *steps.Recorder // nil unless the command is traced
	queued time.Time       // set if it is
}

// A command is queued until it is either submitted, or abandoned by its sender.
const (
	commandQueued int32 = iota
	commandSubmitted
	commandAbandoned
)

func newBatcher(maxQueued, maxInflight int) *batcher {
	return &batcher{
		throttle: func() {}, queue: make(chan *pendingCommand, maxQueued),
		slots: make(chan struct{}, maxInflight),
	}
}

func (b *batcher) do(ctx context.Context, encoded []byte, c *store.Command) (store.Result, error) {
	queued, err := b.enqueue(ctx, encoded, c, func() {})
	if err != nil {
		return store.Result{}, err
	}
	return queued.wait(nil)
}

func (b *batcher) enqueue(
	ctx context.Context, encoded []byte, command *store.Command, release func(),
) (*pendingCommand, error) {
	if err := ctx.Err(); err != nil {
		return nil, notWritten(err)
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.closed {
		return nil, notWritten(consent.ErrNotReady)
	}
	c := &pendingCommand{
		ctx: ctx, encoded: encoded, command: command, done: make(chan store.Result, 1),
		release: release, steps: steps.Of(ctx),
	}
	if c.steps != nil {
		c.queued = time.Now()
	}
	if b.queuedBytes.Add(int64(len(encoded))) <= maxQueuedBytes {
		select {
		case b.queue <- c:
			return c, nil
		default:
		}
	}
	b.queuedBytes.Add(-int64(len(encoded)))
	return nil, consent.ErrOverloaded
}

// lastResults is how long a command waits for its result after this replica has stopped leading.
// Raft answers all commands at once then, unless it still waits for the disk.
const lastResults = 100 * time.Millisecond

// wait returns the result. If the context ends first, or lastResults after ended is closed, the
// error is ErrNotWritten for a command that is still queued, and ErrOutcomeUnknown for one that was
// submitted. ended may be nil.
func (c *pendingCommand) wait(ended <-chan struct{}) (store.Result, error) {
	var err error
	select {
	case result := <-c.done:
		return result, result.Err
	case <-c.ctx.Done():
		err = c.ctx.Err()
	case <-ended:
		err = ErrNotLeading
		select {
		case result := <-c.done:
			return result, result.Err
		case <-time.After(lastResults):
		}
	}
	if c.state.CompareAndSwap(commandQueued, commandAbandoned) {
		return store.Result{}, notWritten(err)
	}
	select {
	case result := <-c.done: // it arrived at the same moment
		return result, result.Err
	default:
		return store.Result{}, outcomeUnknown(err)
	}
}

// run submits batches until close and the end of the queue. It returns when all are complete.
func (b *batcher) run() {
	defer b.inflight.Wait()
	for first := range b.queue {
		b.slots <- struct{}{}
		b.throttle()
		batch := b.collect(first)
		if len(batch) == 0 {
			<-b.slots
			continue
		}
		wait := b.submit(batch)
		b.batches.Add(1)
		b.commands.Add(uint64(len(batch)))
		b.inflight.Go(func() {
			results, err := wait()
			for i, c := range batch {
				if c.release(); err != nil {
					c.done <- store.Result{Err: err}
				} else {
					c.done <- results[i]
				}
			}
			<-b.slots
		})
	}
}

// close refuses further commands, and lets run return.
func (b *batcher) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	close(b.queue)
}

// collect returns the first command and those queued after it, as many as fit in a batch.
func (b *batcher) collect(first *pendingCommand) []*pendingCommand {
	var batch []*pendingCommand
	bytes := 0
	for next := first; next != nil; {
		b.queuedBytes.Add(-int64(len(next.encoded)))
		if next.ctx.Err() == nil && next.state.CompareAndSwap(commandQueued, commandSubmitted) {
			batch = append(batch, next)
			bytes += len(next.encoded)
		} else {
			next.release()
		}
		if bytes >= maxBatchBytes || len(batch) >= maxBatchCommands {
			break
		}
		select {
		case next = <-b.queue: // nil once closed and empty
		default:
			next = nil
		}
	}
	return batch
}

func commandsOf(batch []*pendingCommand) [][]byte {
	return mapped(batch, func(c *pendingCommand) []byte { return c.encoded })
}

// proposer batches commands into log entries, each of which costs a disk sync on every replica.
type proposer struct {
	*batcher
	apply      func(entry []byte) raft.ApplyFuture
	entryClock *clock.EntryClock
	times      *entryProgress
}

func newProposer(apply func([]byte) raft.ApplyFuture, entryClock *clock.EntryClock, maxWaiting int) *proposer {
	p := &proposer{batcher: newBatcher(maxWaiting, maxInflightEntries), apply: apply, entryClock: entryClock}
	p.submit, p.throttle = p.submitEntry, entryClock.WaitForClock
	return p
}

// submitEntry passes a batch to Raft as one entry. Without a valid time there is no entry.
func (p *proposer) submitEntry(batch []*pendingCommand) (wait func() ([]store.Result, error)) {
	at, err := p.entryClock.Next()
	if err != nil {
		return func() ([]store.Result, error) { return nil, notWritten(err) }
	}
	traced := traceBatch(batch)
	future := p.apply(at.Encode(commandsOf(batch)))
	return func() ([]store.Result, error) {
		results, err := waitResults(future, len(batch))
		if err == nil && traced.traced() {
			now := time.Now()
			if stored, committed, ok := p.times.of(future.Index()); ok {
				traced.add(steps.SyncLog, traced.submitted, stored)
				traced.add(steps.Replicate, stored, committed)
				traced.add(steps.Apply, committed, now)
			}
		}
		return results, err
	}
}

// waitResults waits until an entry is applied, and returns the results of its commands.
func waitResults(future raft.ApplyFuture, commands int) ([]store.Result, error) {
	switch err := future.Error(); {
	case err == nil:
	case errors.Is(err, raft.ErrNotLeader):
		return nil, notWritten(ErrNotLeading)
	case isAny(err, raft.ErrLeadershipTransferInProgress, raft.ErrEnqueueTimeout):
		return nil, notWritten(err)
	default:
		// Mainly ErrLeadershipLost and ErrRaftShutdown: another leader may have the entry or not.
		// Raft returns ErrRaftShutdown for entries that it never queued, and for committed ones.
		return nil, outcomeUnknown(err)
	}
	switch answer := future.Response().(type) {
	case []store.Result:
		if len(answer) == commands {
			return answer, nil
		}
		return nil, outcomeUnknown(fmt.Errorf("%d results for %d commands", len(answer), commands))
	case error: // the entry is in the log, but this replica stopped before applying it
		return nil, outcomeUnknown(answer)
	default:
		return nil, outcomeUnknown(fmt.Errorf("the state machine answered %T", answer))
	}
}

func notWritten(cause error) error { return fmt.Errorf("%w (%w)", consent.ErrNotWritten, cause) }

func outcomeUnknown(cause error) error {
	return fmt.Errorf("%w (%w)", consent.ErrOutcomeUnknown, cause)
}
