package fanout

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// closed is an already closed channel, for followers that don't need to wait.
var closed = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// round is one wake-up of all followers.
type round struct {
	index uint64        // the round covers the changes up to here
	next  chan struct{} // closed when the next round begins, or the coalescer stops
}

// coalescer batches the wake-ups of a Group's change streams (followers). One goroutine waits on
// the change log for all of them, and wakes them together. Each wake-up is a round.
type coalescer struct {
	group   *Group
	current atomic.Pointer[round]

	cancel  context.CancelFunc
	running sync.WaitGroup

	// These fields are owned by the coalescer's goroutine.
	position consent.Revision         // read position in the log
	subjects int                      // subjects changed since the last round started
	buf      []backend.ChangedSubject // scratch buffer
}

func startCoalescer(g *Group) *coalescer {
	ctx, cancel := context.WithCancel(context.Background())
	c := &coalescer{group: g, cancel: cancel, buf: make([]backend.ChangedSubject, 0, MaxBatch)}
	c.current.Store(&round{next: make(chan struct{})})
	c.running.Go(func() { c.run(ctx) })
	return c
}

// stop terminates the coalescer's goroutine and wakes the followers, which fall back to waiting on
// the change log directly.
func (c *coalescer) stop() {
	c.cancel()
	c.running.Wait()
	close(c.current.Load().next)
}

// changedAfter returns a channel that is closed when a follower that has read up to index should
// read again: immediately if the last wake-up covered later changes, and otherwise at the next one.
func (c *coalescer) changedAfter(index uint64) <-chan struct{} {
	current := c.current.Load()
	if index < current.index {
		return closed
	}
	return current.next
}

// run starts rounds until ctx is done.
func (c *coalescer) run(ctx context.Context) {
	var intervalEnd <-chan time.Time // nil once the interval has passed

	for ctx.Err() == nil {
		more, leave := c.group.log.ChangedAfter(c.position.Index)
		select {
		case <-more:
			if !c.readLog() {
				// Wake the followers so that they see the log's error. Then pause to avoid a busy
				// loop, because a closed log always reports more changes.
				c.beginRound()
				_ = ctxsleep.For(ctx, max(c.group.interval(), time.Millisecond))
			}
		case <-intervalEnd:
			intervalEnd = nil
		case <-ctx.Done():
		}
		leave()

		// Start a round early once a full batch is pending. Waiting would save no messages, and an
		// import could overrun the change log meanwhile.
		hasChanges := c.position.Index != c.current.Load().index
		isDue := intervalEnd == nil || c.subjects >= MaxBatch
		if hasChanges && isDue {
			c.beginRound()
			intervalEnd = time.After(c.group.interval())
		}
	}
}

// readLog counts the next batch of changes, and reports whether the position has advanced.
func (c *coalescer) readLog() bool {
	changes, err := c.group.log.Changes(c.position, MaxBatch, c.buf)
	c.subjects += len(changes.Subjects)

	// After a restore, snapshot or overrun, skip to the newest position. Treat this as a full
	// batch, so that followers are woken immediately.
	if err != nil {
		changes, err = c.group.log.Changes(consent.Revision{}, 0, nil)
		c.subjects = MaxBatch
	}

	if err != nil || changes.To == c.position {
		return false
	}
	c.position = changes.To
	return true
}

// beginRound wakes all followers.
func (c *coalescer) beginRound() {
	c.subjects = 0
	previous := c.current.Swap(&round{index: c.position.Index, next: make(chan struct{})})
	close(previous.next)
}
