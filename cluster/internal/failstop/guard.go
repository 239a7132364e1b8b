// Package failstop stops a replica at its first fatal error, meaning an error after which it could
// return wrong results. The replica must not write or serve anything between that error and process
// exit.
package failstop

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
)

// Guard keeps the first fatal error of a replica. It is safe for concurrent use.
type Guard struct {
	log  *slog.Logger
	stop func(error) // called once, with the first fatal error

	first   atomic.Pointer[error]
	stopped chan struct{} // closed after the stop callback returns
	fatal   chan error    // receives the first error

	// limiter rate-limits error logs, because a failing database retries in a tight loop.
	limiter *logs.Limiter
}

// New returns a guard that calls stop once, with the first fatal error. stop must prevent the
// replica from serving further requests, and may notify the other replicas.
func New(log *slog.Logger, stop func(error)) *Guard {
	return &Guard{
		log:     log,
		stop:    stop,
		stopped: make(chan struct{}),
		fatal:   make(chan error, 1),
		limiter: logs.NewLimiter(logs.ErrorInterval, time.Now),
	}
}

// Report records a fatal error and stops the replica. Later errors are only logged, each message at
// most once per 10 s. Every call blocks until the replica has stopped, because the caller may exit
// the process next.
func (g *Guard) Report(err error) {
	if g.first.CompareAndSwap(nil, &err) {
		g.stop(err)
		g.fatal <- err
		close(g.stopped)
	}
	<-g.stopped

	// Log last, because logging may block if the disk is hung.
	if g.limiter.Allow(err.Error()) {
		g.log.Error("replica failed, stopping", "error", err)
	}
}

// Err returns the first fatal error, or nil.
func (g *Guard) Err() error {
	if err := g.first.Load(); err != nil {
		return *err
	}
	return nil
}

// Fatal returns a channel that receives the first fatal error once the replica has stopped.
func (g *Guard) Fatal() <-chan error { return g.fatal }
