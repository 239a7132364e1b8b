// Package writetrace records the phases of a write as trace spans.
package writetrace

import (
	"context"
	"slices"
	"sync"
	"time"
)

// The steps of a write. A retry after a leader change repeats some of them.
const (
	Queue     = "queue"     // waiting for the previous log entry or forwarded call
	Forward   = "forward"   // the RPC to the leader, including the leader's steps
	SyncLog   = "sync log"  // the leader's disk stores the log entry, while it is replicated
	Replicate = "replicate" // the remaining wait until a quorum has stored the log entry
	Apply     = "apply"     // the leader applies the log entry
)

// Step is a named time span.
type Step struct {
	Name         string
	Began, Ended time.Time
}

// maxSteps caps the steps per call, because an import can have any number of writes.
const maxSteps = 64

// Recorder records the steps of a call. A nil one records nothing.
type Recorder struct {
	mu   sync.Mutex
	list []Step
}

// Add records a step.
func (r *Recorder) Add(name string, began, ended time.Time) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.list) < maxSteps {
		r.list = append(r.list, Step{name, began, ended})
	}
}

// List returns the steps so far.
func (r *Recorder) List() []Step {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.list)
}

type recorderKey struct{}

// With returns a context whose writes are recorded.
func With(ctx context.Context, r *Recorder) context.Context {
	return context.WithValue(ctx, recorderKey{}, r)
}

// Of returns the recorder of a context, or nil if there is none.
func Of(ctx context.Context) *Recorder {
	r, _ := ctx.Value(recorderKey{}).(*Recorder)
	return r
}
