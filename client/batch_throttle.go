package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/api/checkcore"
)

const (
	minThrottledBatch = 1_000 // batches with fewer checks aren't throttled

	// Limits on the total number of checks in concurrent large batches.
	initialWindow = 4 * checkcore.MaxQuestions
	maxWindow     = 32 * checkcore.MaxQuestions
)

// throttle limits concurrent large batches. Replicas process batches in parallel, so sending too
// many at once makes all of them late. The limit adapts like TCP's congestion window: it doubles
// every round trip until the first late response, and from then on grows by one batch per round
// trip. Each round trip with a late response halves it.
type throttle struct {
	mu         sync.Mutex
	window     int // maximum number of checks in flight
	reductions int // how often the window was halved
	running    int // number of checks in admitted batches
	queue      []*waiter
}

// waiter is a batch that waits for admission or was admitted.
type waiter struct {
	questions  int
	admitted   chan struct{} // closed on admission
	reductions int           // how often the window had been halved when the batch was admitted
}

// run waits for admission, and calls attempt. It returns a *lateError if the attempt took too long.
func (t *throttle) run(ctx context.Context, c *Client, questions int, attempt func() error) error {
	if questions < minThrottledBatch {
		return attempt()
	}

	w := &waiter{questions: questions, admitted: make(chan struct{})}
	if err := t.wait(ctx, w); err != nil {
		return fmt.Errorf("waiting for other large batches of this client: %w", err)
	}

	began := time.Now()
	err := c.asLate(attempt(), began)
	t.finish(w, err)
	return err
}

// wait returns once a batch is admitted, or with the context's error.
func (t *throttle) wait(ctx context.Context, w *waiter) error {
	t.mu.Lock()
	t.queue = append(t.queue, w)
	t.admit()
	t.mu.Unlock()

	select {
	case <-w.admitted:
		return nil
	case <-ctx.Done():
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if at := slices.Index(t.queue, w); at >= 0 {
		t.queue = slices.Delete(t.queue, at, at+1)
	} else {
		t.running -= w.questions // admission raced with cancellation, so undo it
	}
	t.admit()
	return ctx.Err()
}

// finish adapts the window to the result of a batch, and admits the next batches.
func (t *throttle) finish(w *waiter, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running -= w.questions

	_, isLate := errors.AsType[*lateError](err)
	switch {
	case err == nil && t.reductions == 0:
		// As in TCP slow start, this doubles the window every round trip.
		t.window = min(t.window+w.questions, maxWindow)
	case err == nil:
		// As in TCP congestion avoidance, this adds one batch to the window every round trip.
		t.window = min(t.window+max(w.questions*w.questions/t.window, 1), maxWindow)
	case w.reductions != t.reductions:
		// A batch that was admitted before the last reduction doesn't reduce the window again.
	case isLate || errors.Is(err, errSilentConn):
		t.window = max(t.window/2, 1)
		t.reductions++
	}
	t.admit()
}

// admit admits waiting batches while they fit, oldest first, and always at least one.
func (t *throttle) admit() {
	for len(t.queue) > 0 {
		w := t.queue[0]
		if t.running > 0 && t.running+w.questions > t.window {
			return
		}
		t.running += w.questions
		t.queue = t.queue[1:]
		w.reductions = t.reductions
		close(w.admitted)
	}
}
