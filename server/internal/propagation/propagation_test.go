package propagation

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/readview"
)

const (
	bound = 2 * time.Second
	takes = bound + bound/100
)

// fakeState serves a fixed revision and records the consistency of the last View call.
type fakeState struct {
	revision  consent.Revision
	bound     time.Duration
	requested consent.Consistency
}

func (s *fakeState) View(_ context.Context, c consent.Consistency) (backend.View, error) {
	s.requested = c
	return backend.View{Head: &backend.Head{Revision: s.revision}}, nil
}

func (s *fakeState) EverywhereWithin() time.Duration { return s.bound }

func newWaiter(isSidecar bool) (*Waiter, *fakeState) {
	state := &fakeState{revision: consent.Revision{Epoch: 1, Index: 5}, bound: bound}
	loader := readview.NewLoader(readview.Options{State: state, Bounds: state, Now: time.Now})
	return NewWaiter(Options{State: state, Views: loader, IsSidecar: isSidecar}), state
}

// TestWaitTakesTheBound checks that Wait blocks for the staleness bound. Only a sidecar needs a new
// freshness proof to detect that the bound was raised.
func TestWaitTakesTheBound(t *testing.T) {
	for _, isSidecar := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w, state := newWaiter(isSidecar)
			var waiting atomic.Int64
			time.AfterFunc(time.Second, func() { waiting.Store(w.Waiting()) })

			began := time.Now()
			written := &consentv1.WriteEventsResponse{Revision: state.revision.String()}
			if err := w.Wait(t.Context(), written); err != nil || time.Since(began) != takes {
				t.Errorf("Wait() = %v after %s, want nil after %s", err, time.Since(began), takes)
			}
			if waiting.Load() != 1 || w.Waiting() != 0 {
				t.Errorf("Waiting() = %d during Wait and %d afterwards, want 1 and 0",
					waiting.Load(), w.Waiting())
			}
			want := consent.Consistency{AtLeast: state.revision, Full: isSidecar}
			if state.requested != want {
				t.Errorf("View() consistency = %+v, want %+v", state.requested, want)
			}
		})
	}
}

// TestUnknownBound checks that an unknown staleness bound causes ErrNotReady before the write and
// ErrOutcomeUnknown after it.
func TestUnknownBound(t *testing.T) {
	w, state := newWaiter(false)
	state.bound = 0

	write := &consentv1.WriteEventsRequest{WaitFor: consentv1.WaitFor_WAIT_FOR_EVERYWHERE}
	if err := w.Check(t.Context(), write); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Check() with an unknown bound = %v, want ErrNotReady", err)
	}
	err := w.Wait(t.Context(), new(consentv1.WriteEventsResponse))
	if !errors.Is(err, consent.ErrOutcomeUnknown) {
		t.Errorf("Wait() with an unknown bound = %v, want ErrOutcomeUnknown", err)
	}
}

func TestRevisionTimesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, state := newWaiter(false)
		for range 10_000 {
			state.revision.Index++
			w.NoteRevision()
			time.Sleep(10 * time.Millisecond)
		}

		if n := len(w.reached.list); n > samplesPerPeriod+2 {
			t.Errorf("got %d revision samples, want at most %d", n, samplesPerPeriod+2)
		}
		if age := w.reached.since(consent.Revision{Epoch: 1, Index: 1}, time.Now()); age < takes {
			t.Errorf("since(first revision) = %s, want at least %s", age, takes)
		}
	})
}
