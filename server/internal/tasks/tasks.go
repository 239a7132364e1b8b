// Package tasks supervises goroutines started by RPC handlers. It confines a panic to its call,
// ends open streams when the server drains, and ensures that no goroutine outlives the server.
//
// A stream's Recv or Send can't be interrupted: gRPC unblocks it only after the handler returns.
// Handlers therefore make such calls in a [Group] goroutine, and can return without waiting for it.
// The server waits for the group as the last step of draining.
package tasks

import (
	"context"
	"log/slog"
	"runtime/debug"
	"sync"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// Group tracks the goroutines that a server's handlers start. It is safe for concurrent use.
type Group struct {
	log     *slog.Logger
	running sync.WaitGroup

	draining context.Context
	drain    context.CancelFunc
}

// NewGroup returns an empty group, which logs panics.
func NewGroup(log *slog.Logger) *Group {
	g := &Group{log: log}
	g.draining, g.drain = context.WithCancel(context.Background())
	return g
}

// Go runs f in a goroutine that may outlive the handler. f must return once the RPC ends.
func (g *Group) Go(f func()) { g.running.Go(f) }

// Drain unblocks all calls of UntilDrained and WhileAllowed, and cancels the Draining context.
func (g *Group) Drain() { g.drain() }

// Draining returns a context that is canceled when Drain is called.
func (g *Group) Draining() context.Context { return g.draining }

// Wait returns when all goroutines of the group have returned.
func (g *Group) Wait() { g.running.Wait() }

// UntilDrained returns the result of f, or rpcerror.ErrDraining if the server drains first. In that
// case f may still be blocked in a stream's Recv, which gRPC cancels once the handler returns.
func (g *Group) UntilDrained(f func() error) error { return g.WhileAllowed(unguarded{}, f) }

// Guard decides whether a stream may continue.
type Guard interface {
	// Recheck returns an error if the stream must end. Otherwise it returns a channel that is
	// closed when Recheck should be called again, or nil if that is never necessary.
	Recheck() (changed <-chan struct{}, err error)
}

type unguarded struct{}

func (unguarded) Recheck() (<-chan struct{}, error) { return nil, nil }

// WhileAllowed is like UntilDrained, but also returns as soon as guard.Recheck fails.
func (g *Group) WhileAllowed(guard Guard, f func() error) error {
	done := make(chan error, 1)
	g.Go(func() { done <- f() })

	for {
		changed, err := guard.Recheck()
		if err != nil {
			return err
		}

		select {
		case err := <-done:
			return err
		case <-g.draining.Done():
			return rpcerror.ErrDraining
		case <-changed:
		}
	}
}

// Try runs f and converts a panic to an error. Use it in goroutines started by a handler, which the
// recovery interceptor doesn't cover.
func (g *Group) Try(ctx context.Context, f func() error) (err error) {
	defer g.Recover(ctx, &err)
	return f()
}

// Recover recovers from a panic and stores it in *err. It must be deferred.
func (g *Group) Recover(ctx context.Context, err *error) {
	if value := recover(); value != nil {
		*err = g.HandlePanic(ctx, value)
	}
}

// HandlePanic logs a panic, and returns the error for the caller. The process continues, because a
// call has no shared state that a panic could leave inconsistent.
func (g *Group) HandlePanic(ctx context.Context, value any) error {
	LogPanic(ctx, g.log, "call panicked", value)
	return apierrors.ErrInternal
}

// LogPanic logs the value of a recovered panic, with the current stack.
func LogPanic(ctx context.Context, log *slog.Logger, message string, value any, more ...slog.Attr) {
	log.LogAttrs(ctx, slog.LevelError, message,
		append(more, slog.Any("panic", value), slog.String("stack", string(debug.Stack())))...)
}
