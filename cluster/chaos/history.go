package chaos

import (
	"errors"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
)

// Kind is the purpose of a call.
type Kind uint8

// The kinds of calls.
const (
	Check    Kind = iota // asks whether the subject's consent is given
	Grant                // writes a grant
	Withdraw             // writes a withdrawal
)

// Level is the consistency that a check requires.
type Level uint8

// The levels, from the weakest.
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
	Unknown Outcome = iota // the write may have been done, or may still be
	Done                   // it has been done
	NotDone                // it hasn't been done, and never will be
)

// Op is a call and its result. A write that was repeated with its request id is one Op.
type Op struct {
	Kind    Kind
	Replica string // the replica or near cache that answered
	Near    bool   // a near cache answered
	Subject string
	// Call and Return are when the call began and ended, since the history began. Return means
	// nothing for a write of unknown outcome.
	Call, Return time.Duration

	// Reference, Outcome and Stamp belong to writes.
	Reference string // of the event's evidence; unique
	Outcome   Outcome
	Stamp     consent.Time

	// Level, Asked, Allowed, Age and Upto belong to checks.
	Level   Level
	Asked   consent.Revision // the required revision, with AtLeast
	Allowed bool
	Age     time.Duration // of the data, as the reply states it
	// highest index that the answer can belong to, as reported after the answer; 0 if unknown
	Upto uint64

	Revision consent.Revision // of the reply
}

// answered reports whether a result was returned that the checkers can check.
func (o *Op) answered() bool { return o.Kind == Check || o.Outcome == Done }

// Event is an event of a subject as a replica has recorded it.
type Event struct {
	Reference string
	Revision  consent.Revision
	Stamp     consent.Time // when the event was written, by the cluster's clock
	Dated     consent.Time // orders the events of a subject
}

// History is everything that the callers of a cluster observed, with times from a single clock.
type History struct {
	Bound time.Duration // the cluster's staleness bound
	Began consent.Time  // by the callers' clock
	// Skew is the largest difference between the callers' clock and the clocks of most replicas.
	// Zero means that the clocks agree, so stamps increase with revisions.
	Skew time.Duration
	Ops  []Op
	// Recorded holds the events that each replica had recorded at the end: by replica, then by
	// subject, oldest first.
	Recorded map[string]map[string][]Event
	Restore  *Restore // of a backup during the history; nil for none
	// MaySettle is true if replicas may have sent their state through the log: see CheckSettling.
	// With a Restore, that has to be over before the backup begins.
	MaySettle bool
}

// Recorder records a history. Several goroutines may use it.
type Recorder struct {
	began time.Time

	mu      sync.Mutex
	ops     []Op
	newest  consent.Revision // the newest revision of all replies
	refused Refusals
}

// Refusals counts the checks that failed. They promise nothing, so the checkers ignore them.
type Refusals struct{ Stale, Other int }

// NewRecorder returns a recorder whose history begins now.
func NewRecorder() *Recorder { return &Recorder{began: time.Now()} }

// Began returns when the history began.
func (r *Recorder) Began() consent.Time { return consent.TimeOf(r.began) }

// Now returns the time since the history began.
func (r *Recorder) Now() time.Duration { return time.Since(r.began) }

// Add adds a call that has ended.
func (r *Recorder) Add(o Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, o)
	if o.Revision.Index > r.newest.Index {
		r.newest = o.Revision
	}
}

// Refuse counts a check that failed with an error.
func (r *Recorder) Refuse(err error) {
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

// Newest returns the newest revision of all replies.
func (r *Recorder) Newest() consent.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newest
}

// Ops returns the calls so far.
func (r *Recorder) Ops() []Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ops[:len(r.ops):len(r.ops)]
}
