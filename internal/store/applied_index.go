package store

import (
	"context"
	"sync"
	"sync/atomic"
)

// appliedIndex tracks the last applied log index, and lets goroutines wait for it to advance.
type appliedIndex struct {
	index atomic.Uint64

	mu sync.Mutex
	// waiters maps each waiter's channel to an index. The channel is closed once that index is
	// exceeded.
	waiters map[chan struct{}]uint64
	closed  bool
}

func (a *appliedIndex) get() uint64 { return a.index.Load() }

// set advances the index, and wakes the goroutines that wait for it.
func (a *appliedIndex) set(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.index.Store(index)
	for reached, after := range a.waiters {
		if index > after {
			close(reached)
			delete(a.waiters, reached)
		}
	}
}

// close wakes all waiting goroutines. Later calls of waitAfter don't wait.
func (a *appliedIndex) close() {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.closed = true
	for reached := range a.waiters {
		close(reached)
	}
	clear(a.waiters)
}

// waitAfter returns a channel that is closed once the applied index exceeds index, or the store is
// closed.
func (a *appliedIndex) waitAfter(index uint64) (reached <-chan struct{}, cancel func()) {
	a.mu.Lock()
	defer a.mu.Unlock()

	waiter := make(chan struct{})
	if a.get() > index || a.closed {
		close(waiter)
		return waiter, func() {}
	}

	if a.waiters == nil {
		a.waiters = map[chan struct{}]uint64{}
	}
	a.waiters[waiter] = index
	return waiter, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.waiters, waiter)
	}
}

// wait blocks until index is applied. If the wait is interrupted, it returns the context's error or
// ErrClosed.
func (a *appliedIndex) wait(ctx context.Context, index uint64) error {
	if a.get() >= index {
		return nil
	}

	reached, cancel := a.waitAfter(index - 1)
	select {
	case <-reached:
	case <-ctx.Done():
		cancel()
		return ctx.Err()
	}

	// Closing the store wakes the waiters too.
	if a.get() < index {
		return ErrClosed
	}
	return nil
}
