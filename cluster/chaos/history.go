package chaos

import (
	"errors"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
)

// Kind is the type of an operation.
type Kind uint8

// Operation kinds.
const (
	Check    Kind = iota // reads the subject's consent
	Grant                // writes a grant
	Withdraw             // writes a withdrawal
)

// Level is the consistency that a check requires.
type Level uint8

// The consistency levels, weakest first.
const (
	Fast    Level = iota // minimize_latency: the data may be as old as the staleness bound
	AtLeast              // at_least: the data is at least as new as a revision
	// Full is fully_consistent: the data contains every write acknowledged before the check.
	Full
)

// Outcome is the known outcome of a write.
type Outcome uint8

// The outcomes of a write.
const (
	Unknown Outcome = iota // the write may have been applied, or may still be
	Done                   // the write was applied
	NotDone                // the write wasn't applied, and never will be
)

// Op is a call and its result. All retries of a write with one request id form one Op.
type Op struct {
	Kind    Kind
	Replica string // the replica or near cache that answered
	Near    bool   // a near cache answered
	Subject string
	// Call and Return are the start and end of the call, relative to the start of the history.
	// Return is meaningless for a write with an unknown outcome.
	Call, Return time.Duration

	// The following three fields are set only for writes. Stamp is the time that the cluster
	// assigned to the write.
	Reference string // the unique reference in the event's evidence
	Outcome   Outcome
	Stamp     consent.Time

	// The following five fields are set only for checks.
	Level   Level
	Asked   consent.Revision // the required revision, with AtLeast
	Allowed bool
	Age     time.Duration // the age of the data, according to the response
	// Upto is the highest index that the check may have read, or 0 if unknown.
	Upto uint64

	Revision consent.Revision // the revision in the response
}

// answered reports whether the operation returned a result.
func (o *Op) answered() bool { return o.Kind == Check || o.Outcome == Done }

// Event is a subject's event as recorded by a replica.
type Event struct {
	Reference string
	Revision  consent.Revision
	Stamp     consent.Time // when the event was written, by the cluster's clock
	Dated     consent.Time // the time used to order a subject's events
}

// History is everything that the callers of a cluster observed, with times from a single clock.
type History struct {
	Bound time.Duration // the cluster's staleness bound
	Began consent.Time  // the start time, on the callers' clock
	// Skew is the maximum offset between the callers' clock and a majority of the replicas' clocks.
	// Zero means that the clocks agree, so timestamps increase with revisions.
	Skew time.Duration
	Ops  []Op
	// Recorded holds the events stored at the end of the test, oldest first. It is keyed by replica
	// and then by subject.
	Recorded map[string]map[string][]Event
	Restore  *Restore // the restore during the history, or nil
	// MaySettle is true if the replicas may have converged after an upgrade by transferring one
	// replica's state to all: see checkSettling. If Restore is set too, the transfer must have
	// ended before the backup began.
	MaySettle bool
}

// Recorder records a history. It is safe for concurrent use.
type Recorder struct {
	began time.Time

	mu      sync.Mutex
	ops     []Op
	newest  consent.Revision // highest revision seen in any response
	refused Refusals
}

// Refusals counts failed checks. They carry no guarantee, so the checkers ignore them.
type Refusals struct{ Stale, Other int }

// NewRecorder returns a recorder whose history begins now.
func NewRecorder() *Recorder { return &Recorder{began: time.Now()} }

// Began returns when the history began.
func (r *Recorder) Began() consent.Time { return consent.TimeOf(r.began) }

// Now returns the time since the history began.
func (r *Recorder) Now() time.Duration { return time.Since(r.began) }

// Add records a completed operation.
func (r *Recorder) Add(o Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, o)
	if o.Revision.Index > r.newest.Index {
		r.newest = o.Revision
	}
}

// refuse counts a check that failed with an error.
func (r *Recorder) refuse(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if errors.Is(err, consent.ErrStale) {
		r.refused.Stale++
	} else {
		r.refused.Other++
	}
}

// Refused returns the number of checks that have failed so far.
func (r *Recorder) Refused() Refusals {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refused
}

// newestRevision returns the highest revision seen in any response.
func (r *Recorder) newestRevision() consent.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest
}

// Ops returns the operations recorded so far.
func (r *Recorder) Ops() []Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ops[:len(r.ops):len(r.ops)]
}
