package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/proto"
)

// clockDriftParts divides the staleness bound to give a margin: clocks may drift by 1 %.
const clockDriftParts = 100

// awaitedWrite is a request whose caller chooses when it is acknowledged.
type awaitedWrite interface {
	proto.Message
	GetWaitFor() consentv1.WaitFor
	GetValidateOnly() bool
}

// awaitedWriteOf returns a request as an awaitedWrite, if it is one. It tests for concrete types,
// because every call passes here, and a test for the interface would take longer.
func awaitedWriteOf(request any) (write awaitedWrite, ok bool) {
	switch r := request.(type) {
	case *consentv1.WriteEventsRequest:
		return r, true
	case *consentv1.RecordSignalRequest:
		return r, true
	default:
		return nil, false
	}
}

// setWaitFor changes a request, which belongs to the handler.
func setWaitFor(r awaitedWrite, value consentv1.WaitFor) {
	switch r := r.(type) {
	case *consentv1.WriteEventsRequest:
		r.WaitFor = value
	case *consentv1.RecordSignalRequest:
		r.WaitFor = value
	}
}

// waitsEverywhere reports whether a write is acknowledged only when it is in effect everywhere.
// Validation alone waits for nothing.
func waitsEverywhere(r awaitedWrite) bool {
	return r.GetWaitFor() == consentv1.WaitFor_WAIT_FOR_EVERYWHERE && !r.GetValidateOnly()
}

// checkWaitFor refuses a write before it is executed if the caller's deadline is too short for its
// acknowledgement.
func (c *sharedState) checkWaitFor(ctx context.Context, r awaitedWrite) error {
	if _, known := consentv1.WaitFor_name[int32(r.GetWaitFor())]; !known {
		return rpcerror.Invalid("wait_for",
			"unknown value %d: use COMMITTED or EVERYWHERE", r.GetWaitFor())
	}
	if !waitsEverywhere(r) {
		return nil
	}

	takes, err := c.propagationTime()
	if err != nil {
		return err
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= takes {
		return &rpcerror.ShortDeadlineError{Left: time.Until(deadline), Takes: takes}
	}
	return nil
}

// propagationTime returns the time from the commit of a write until it is in effect everywhere. No
// decision rests on a proof of freshness older than the bound, and every proof begun after the
// commit includes the write. So this needs no list of the processes. It takes the bound of the
// cluster, because the local bound may be lower than that of another process.
func (c *sharedState) propagationTime() (time.Duration, error) {
	bound := c.everywhereWithin()
	if bound <= 0 {
		return 0, consent.ErrNotReady
	}
	return bound + bound/clockDriftParts, nil
}

// everywhereWithin returns the staleness bound that applies to a write: the cluster's, or the
// former bound for a while after it was lowered. It returns 0 while the bound is unknown. A sidecar
// gets it from replicas.
func (c *sharedState) everywhereWithin() time.Duration {
	source := any(c.Records)
	if c.Records == nil {
		source = c.State
	}

	if changing, ok := source.(interface{ EverywhereWithin() time.Duration }); ok {
		return changing.EverywhereWithin()
	}
	if fixed, ok := source.(interface{ ClusterBound() time.Duration }); ok {
		return fixed.ClusterBound()
	}
	return 0
}

// acknowledge returns once a successful write is in effect everywhere, or with the context's error.
// It runs after the call has released its capacity and was counted, so the wait is neither load nor
// latency. Drain waits for it.
func (c *sharedState) acknowledge(ctx context.Context, reply any) error {
	if signal, ok := reply.(*consentv1.RecordSignalResponse); ok && len(signal.GetRecorded()) == 0 {
		return nil // the signals have no event to wait for
	}

	c.acknowledging.Add(1)
	defer c.acknowledging.Add(-1)

	committed := time.Now()
	var revision consent.Revision
	if written, ok := reply.(interface{ GetRevision() string }); ok {
		revision, _ = consent.ParseRevision(written.GetRevision())
	}

	takes, err := c.propagationTimeAfter(ctx, revision)
	if err != nil { // the write has succeeded, so its outcome can't be reported as a failure
		return fmt.Errorf("%w (%w)", consent.ErrOutcomeUnknown, err)
	}

	if revision != (consent.Revision{}) {
		// A repeated write, for example after the first replica stopped responding, has been
		// committed for a while. The caller has waited for that time already.
		takes -= c.revisionTimes.since(revision, committed)
	}
	return pause.For(ctx, takes-time.Since(committed))
}

// propagationTimeAfter returns the propagationTime for a write with a revision.
//
// The bound may have been raised just before the write. A replica knows that once it has applied
// the write, and a sidecar from a proof that was requested after the write.
func (c *sharedState) propagationTimeAfter(
	ctx context.Context, revision consent.Revision,
) (time.Duration, error) {
	isSidecar := c.Records == nil
	_, err := c.State.View(ctx, consent.Consistency{AtLeast: revision, Full: isSidecar})

	// ErrEpoch means that a backup was restored since the write, which changes no bound.
	if err != nil && !errors.Is(err, consent.ErrEpoch) {
		return 0, err
	}
	return c.propagationTime()
}

// recordRevision stores the time at which the local state has reached its revision.
func (c *sharedState) recordRevision() {
	view, err := c.State.View(context.Background(), consent.Consistency{})
	if err != nil || view.Head == nil {
		return
	}
	if takes, err := c.propagationTime(); err == nil {
		c.revisionTimes.add(revisionTime{view.Revision, time.Now()}, takes)
	}
}

// revisionTime is a time at which the state had reached a revision.
type revisionTime struct {
	revision consent.Revision
	at       time.Time // with a monotonic reading
}

// revisionTimes has the times of recent revisions, oldest first. Every write in a state was
// committed before the time of its revision.
type revisionTimes struct {
	mu   sync.Mutex
	list []revisionTime
}

// revisionTimeParts is the resolution of revisionTimes: its period is divided into so many
// intervals, each with at most one element.
const revisionTimeParts = 32

// add appends an element, unless the last element is recent. It removes the elements that are older
// than the period, except for the newest of them.
func (s *revisionTimes) add(seen revisionTime, period time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if n := len(s.list); n > 0 && seen.at.Sub(s.list[n-1].at) < period/revisionTimeParts {
		return
	}

	for len(s.list) > 1 && seen.at.Sub(s.list[1].at) >= period {
		s.list = s.list[1:]
	}
	s.list = append(s.list, seen)
}

// since returns the time since the first element whose state includes a revision, or 0 for none.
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
