// Package propagation delays the acknowledgement of a write until the write is in effect everywhere
// (WAIT_FOR_EVERYWHERE).
//
// Every decision requires a freshness proof no older than the staleness bound, and any proof
// started after a commit includes that write. Once the bound has elapsed since the commit, every
// answer from a replica or sidecar therefore reflects the write. This works without tracking or
// contacting those processes. Trade-off: the wait always lasts the full bound.
package propagation

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/types/known/durationpb"
)

// clockDriftParts sets the clock drift margin to 1/100 of the staleness bound.
const clockDriftParts = 100

// Write is a write request whose wait_for field controls when it is acknowledged.
type Write interface {
	GetWaitFor() consentv1.WaitFor
	GetValidateOnly() bool
}

// Awaited returns request as a Write if it must propagate everywhere before it is acknowledged. It
// runs on every call, so it switches on concrete types, which is faster than an interface
// assertion.
func Awaited(request any) (write Write, isAwaited bool) {
	switch r := request.(type) {
	case *consentv1.WriteEventsRequest:
		return r, waitsEverywhere(r)
	case *consentv1.RecordSignalRequest:
		return r, waitsEverywhere(r)
	default:
		return nil, false
	}
}

// waitsEverywhere reports whether r must propagate everywhere before it is acknowledged.
// Validate-only requests never wait.
func waitsEverywhere(r Write) bool {
	return r.GetWaitFor() == consentv1.WaitFor_WAIT_FOR_EVERYWHERE && !r.GetValidateOnly()
}

// Options configure a Waiter.
type Options struct {
	State     readview.State
	Views     *readview.Loader // must load its views from State
	IsSidecar bool
}

// Waiter delays the acknowledgements of writes. It is safe for concurrent use.
type Waiter struct {
	state     readview.State
	views     *readview.Loader
	isSidecar bool

	waiting atomic.Int64
	reached revisionTimes
}

// NewWaiter returns a Waiter. The caller must call NoteRevision periodically.
func NewWaiter(o Options) *Waiter {
	return &Waiter{state: o.State, views: o.Views, isSidecar: o.IsSidecar}
}

// Waiting returns the number of committed writes that aren't acknowledged yet.
func (w *Waiter) Waiting() int64 { return w.waiting.Load() }

// Check validates a write's wait_for field before the write runs. It rejects WAIT_FOR_EVERYWHERE if
// the caller's deadline would expire during the wait.
func (w *Waiter) Check(ctx context.Context, r Write) error {
	if _, known := consentv1.WaitFor_name[int32(r.GetWaitFor())]; !known {
		return rpcerror.Invalid("wait_for",
			"unknown value %d: use COMMITTED or EVERYWHERE", r.GetWaitFor())
	}
	if !waitsEverywhere(r) {
		return nil
	}

	takes, err := w.propagationTime()
	if err != nil {
		return err
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= takes {
		return &rpcerror.ShortDeadlineError{Left: time.Until(deadline), Takes: takes}
	}
	return nil
}

// propagationTime returns the time from a write's commit until it is in effect everywhere. It uses
// the cluster-wide staleness bound, because other processes may tolerate staler data than this one.
func (w *Waiter) propagationTime() (time.Duration, error) {
	bound := w.views.EverywhereWithin()
	if bound <= 0 {
		return 0, consent.ErrNotReady
	}
	return bound + bound/clockDriftParts, nil
}

// Within returns the longest time until a committed write is in effect everywhere, for a caller
// that waits by itself. It returns nil unless the request sets WAIT_FOR_COMMITTED, and if this
// replica doesn't learn the staleness bound at the write's revision soon.
func (w *Waiter) Within(
	ctx context.Context, r Write, revision consent.Revision,
) *durationpb.Duration {
	if r.GetWaitFor() != consentv1.WaitFor_WAIT_FOR_COMMITTED || r.GetValidateOnly() {
		return nil
	}

	// The staleness bound may have been raised just before the write.
	if _, err := w.views.ViewSoon(ctx, revision); err != nil {
		return nil
	}
	takes, err := w.propagationTime()
	if err != nil {
		return nil
	}
	return durationpb.New(takes)
}

// Wait blocks until the write that produced response is in effect everywhere. If ctx is done first,
// it returns the context's error.
func (w *Waiter) Wait(ctx context.Context, response any) error {
	signal, isSignal := response.(*consentv1.RecordSignalResponse)
	if isSignal && len(signal.GetRecorded()) == 0 {
		return nil // the signals produced no events
	}

	w.waiting.Add(1)
	defer w.waiting.Add(-1)

	committed := time.Now()
	var revision consent.Revision
	if written, ok := response.(interface{ GetRevision() string }); ok {
		revision, _ = consent.ParseRevision(written.GetRevision())
	}

	takes, err := w.propagationTimeAfter(ctx, revision)
	if err != nil { // the write is committed, so don't report a definite failure
		return fmt.Errorf("%w (%w)", consent.ErrOutcomeUnknown, err)
	}

	if revision != (consent.Revision{}) {
		// Subtract the time since the commit. It is nonzero if this call retried a write that an
		// earlier attempt had already committed.
		takes -= w.reached.since(revision, committed)
	}
	return ctxsleep.For(ctx, takes-time.Since(committed))
}

// propagationTimeAfter is like propagationTime, but first waits to learn the staleness bound in
// effect at the given revision.
//
// The staleness bound may have been raised just before the write. A replica sees the new bound once
// it has applied the write. A sidecar sees it in a freshness proof requested after the write.
func (w *Waiter) propagationTimeAfter(
	ctx context.Context, revision consent.Revision,
) (time.Duration, error) {
	_, err := w.state.View(ctx, consent.Consistency{AtLeast: revision, Full: w.isSidecar})

	// Ignore ErrEpoch: it means that a backup was restored since the write, and restores don't
	// change the staleness bound.
	if err != nil && !errors.Is(err, consent.ErrEpoch) {
		return 0, err
	}
	return w.propagationTime()
}

// NoteRevision records that the local state has reached its current revision by now.
func (w *Waiter) NoteRevision() {
	view, err := w.state.View(context.Background(), consent.Consistency{})
	if err != nil || view.Head == nil {
		return
	}
	if takes, err := w.propagationTime(); err == nil {
		w.reached.add(revisionTime{view.Revision, time.Now()}, takes)
	}
}

// revisionTime records when the local state was observed at a revision.
type revisionTime struct {
	revision consent.Revision
	at       time.Time // includes a monotonic clock reading
}

// revisionTimes records when recent revisions were observed, oldest first. Each time is an upper
// bound on the commit time of all writes up to that revision.
type revisionTimes struct {
	mu   sync.Mutex
	list []revisionTime
}

// samplesPerPeriod is the maximum number of samples that revisionTimes takes per period.
const samplesPerPeriod = 32

// add appends a sample, unless one was added recently. Samples older than period are pruned, except
// for the newest of them.
func (s *revisionTimes) add(seen revisionTime, period time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if n := len(s.list); n > 0 && seen.at.Sub(s.list[n-1].at) < period/samplesPerPeriod {
		return
	}

	for len(s.list) > 1 && seen.at.Sub(s.list[1].at) >= period {
		s.list = s.list[1:]
	}
	s.list = append(s.list, seen)
}

// since returns how long ago the local state was first seen to include r, or 0 if it hasn't been.
func (s *revisionTimes) since(r consent.Revision, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, seen := range s.list {
		if seen.revision.Epoch == r.Epoch && seen.revision.Index >= r.Index {
			return now.Sub(seen.at)
		}
	}
	return 0
}
