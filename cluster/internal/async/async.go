// Package async provides helpers for concurrent calls and cancellation.
package async

import (
	"context"
	"sync"
)

// Map calls a function on all targets in parallel, and returns the results in the same order.
func Map[T, A any](targets []T, ask func(T) A) []A {
	answers := make([]A, len(targets))
	var asking sync.WaitGroup
	for i, target := range targets {
		asking.Go(func() { answers[i] = ask(target) })
	}
	asking.Wait()
	return answers
}

// Wait returns the result of f, or the context's error if the context ends first. In that case f
// continues in the background.
func Wait(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Period is a cancellation scope. Ending it cancels the contexts returned by Limit.
type Period struct {
	ended context.Context // canceled by End
	end   context.CancelFunc
}

// NewPeriod returns a cancellation scope that lasts until End is called.
func NewPeriod() (p Period) {
	p.ended, p.end = context.WithCancel(context.Background())
	return p
}

// End cancels the contexts returned by Limit and Ended. It is idempotent.
func (p *Period) End() { p.end() }

// Ended returns a context that is canceled when End is called.
func (p *Period) Ended() context.Context { return p.ended }

// Limit returns a child of ctx that is also canceled when End is called.
func (p *Period) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(p.ended, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
