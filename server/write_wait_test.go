package server

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// writeCall runs writes through the interceptor without a gRPC connection.
type writeCall struct {
	shared *sharedState
	memory *memoryBackend
	call   grpc.UnaryServerInterceptor
	// written is called after a write, and before it is acknowledged.
	written func()
}

func newWriteCall(t *testing.T, bound time.Duration) *writeCall {
	t.Helper()
	memory := newMemory()
	memory.put(t, defaultTenant, testPolicy)
	memory.bound = bound
	o := Options{State: memory, Records: memory}
	o.setDefaults()
	c := newSharedState(o)
	c.calls.Resolve(map[string]grpc.ServiceInfo{
		"consent.v1.RecordService": {Methods: []grpc.MethodInfo{{Name: "WriteEvents"}}},
	})
	return &writeCall{c, memory, newInterceptor(c).unary, func() {}}
}

// write sends r and returns how long the call took.
func (w *writeCall) write(
	ctx context.Context, r *consentv1.WriteEventsRequest,
) (time.Duration, error) {
	service, begun := &recordService{sharedState: w.shared}, time.Now()
	info := &grpc.UnaryServerInfo{FullMethod: consentv1.RecordService_WriteEvents_FullMethodName}
	_, err := w.call(ctx, r, info, func(ctx context.Context, r any) (any, error) {
		defer w.written()
		return service.WriteEvents(ctx, r.(*consentv1.WriteEventsRequest))
	})
	return time.Since(begun), err
}

func withdrawal(wait consentv1.WaitFor) *consentv1.WriteEventsRequest {
	return &consentv1.WriteEventsRequest{WaitFor: wait, Events: []*consentv1.Event{{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	}}}
}

func TestWaitFor(t *testing.T) {
	everywhere := consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	tried := withdrawal(everywhere)
	tried.ValidateOnly = true
	tests := []struct {
		name     string
		request  *consentv1.WriteEventsRequest
		bound    time.Duration
		deadline time.Duration
		took     time.Duration
	}{
		{"unspecified", withdrawal(consentv1.WaitFor_WAIT_FOR_UNSPECIFIED), 2 * time.Second,
			time.Second, 0},
		{"committed", withdrawal(consentv1.WaitFor_WAIT_FOR_COMMITTED), 2 * time.Second,
			time.Second, 0},
		{"everywhere", withdrawal(everywhere), 2 * time.Second, 3 * time.Second,
			2020 * time.Millisecond},
		{"everywhere, another bound", withdrawal(everywhere), time.Hour, 2 * time.Hour,
			time.Hour + 36*time.Second},
		{"everywhere, dry run", tried, 2 * time.Second, time.Second, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
				defer cancel()
				took, err := newWriteCall(t, tt.bound).write(ctx, tt.request)
				if err != nil || took != tt.took {
					t.Errorf("WriteEvents() = %v after %s, want nil after %s", err, took, tt.took)
				}
			})
		})
	}
}

// TestEverywhereWithin checks that only a real write with WAIT_FOR_COMMITTED reports its propagation
// time.
func TestEverywhereWithin(t *testing.T) {
	committed := consentv1.WaitFor_WAIT_FOR_COMMITTED
	tried := withdrawal(committed)
	tried.ValidateOnly = true

	for request, want := range map[*consentv1.WriteEventsRequest]time.Duration{
		withdrawal(committed): 30300 * time.Millisecond, withdrawal(0): 0, tried: 0,
	} {
		service := &recordService{sharedState: newWriteCall(t, 30*time.Second).shared}
		response, err := service.WriteEvents(t.Context(), request)
		if got := response.GetEverywhereWithin().AsDuration(); err != nil || got != want {
			t.Errorf("WriteEvents(%v) = everywhere within %s, %v, want %s", request, got, err, want)
		}
	}
}

// TestWaitForRaisedBound raises the staleness bound during a write. The wait must use the bound in
// effect after the write is applied.
func TestWaitForRaisedBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriteCall(t, 2*time.Second)
		w.written = func() { w.memory.bound = time.Minute }
		took, err := w.write(t.Context(), withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE))
		if err != nil || took != time.Minute+600*time.Millisecond {
			t.Errorf("WriteEvents() = %v after %s, want nil after 1m0.6s", err, took)
		}
	})
}

// TestWaitForWithoutDeadline checks that a call without a deadline waits as long as necessary.
func TestWaitForWithoutDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took, err := newWriteCall(t, time.Minute).write(t.Context(),
			withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE))
		if err != nil || took != time.Minute+600*time.Millisecond {
			t.Errorf("WriteEvents() = %v after %s, want nil after 1m0.6s", err, took)
		}
	})
}

// TestWaitForRefuses checks that a call fails at once, with its opt-outs recorded, if
// the requested wait can't succeed.
func TestWaitForRefuses(t *testing.T) {
	everywhere := consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	tests := []struct {
		name     string
		request  *consentv1.WriteEventsRequest
		bound    time.Duration
		deadline time.Duration
		code     codes.Code
		reason   string
	}{
		{"no such wait", withdrawal(77), 2 * time.Second, time.Hour, codes.InvalidArgument,
			"INVALID_ARGUMENT"},
		{"a deadline as the wait ends", withdrawal(everywhere), 2 * time.Second,
			2020 * time.Millisecond, codes.InvalidArgument, "DEADLINE_TOO_SHORT"},
		{"a deadline long before it", withdrawal(everywhere), time.Hour, 10 * time.Second,
			codes.InvalidArgument, "DEADLINE_TOO_SHORT"},
		{"no bound yet", withdrawal(everywhere), 0, time.Hour, codes.Unavailable, "NOT_READY"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
				defer cancel()
				w := newWriteCall(t, tt.bound)
				took, err := w.write(ctx, tt.request)
				s := wantError(t, err, tt.code, tt.reason)
				isRecorded := len(w.memory.writeSizes()) > 0
				if want := tt.code == codes.InvalidArgument; isRecorded != want || took != 0 {
					t.Errorf("rejected call wrote its opt-out: %t and took %s, want %t and no "+
						"delay", isRecorded, took, want)
				}
				if info, ok :=
					s.Details()[0].(*errdetails.ErrorInfo); tt.reason == "DEADLINE_TOO_SHORT" &&
					(!ok || info.GetMetadata()["takes"] != (tt.bound+tt.bound/100).String()) {
					t.Errorf("error details = %v, want the required wait in the \"takes\" metadata",
						s.Details())
				}
			})
		})
	}
}

// TestWaitHoldsNoAdmissionSlot checks that writes waiting to propagate don't hold admission slots.
func TestWaitHoldsNoAdmissionSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriteCall(t, 2*time.Second)
		occupy(t, w.shared.gate, DefaultInFlight-1)
		var calls sync.WaitGroup
		defer calls.Wait()
		for range 10 {
			calls.Go(func() {
				if _, err := w.write(
					t.Context(), withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE),
				); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		if n := len(w.memory.writeSizes()); n != 10 {
			t.Errorf("got %d writes, want 10", n)
		}
		occupy(t, w.shared.gate, 1) // fails if a waiting write holds the last slot
	})
}

// TestWaitDeadline checks that a slow write isn't acknowledged if its deadline expires during the
// wait. A retry waits for the full duration if the commit time is unknown.
func TestWaitDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriteCall(t, 2*time.Second)
		w.memory.failWith(func(call string) error {
			if call == "Write" {
				time.Sleep(time.Second)
			}
			return nil
		})
		request := withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE)
		id := uuid.NewV7()
		request.RequestId = id.String()
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		if took, err := w.write(ctx, request); took != 2500*time.Millisecond {
			t.Errorf("WriteEvents() took %s, want 2.5s (the deadline)", took)
		} else {
			wantError(t, err, codes.DeadlineExceeded, "DEADLINE_EXCEEDED")
		}
		w.memory.failWith(func(string) error { return nil })
		if took, err := w.write(t.Context(), request); err != nil || took != 2020*time.Millisecond {
			t.Errorf("retried WriteEvents() = %v after %s, want nil after 2.02s", err, took)
		}
		if n := len(w.memory.writeSizes()); n != 1 {
			t.Errorf("got %d writes after the retry, want 1", n)
		}
		ctx, cancelled := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancelled)
		_, err := w.write(ctx, request)
		wantError(t, err, codes.Canceled, "CANCELLED")
	})
}

// TestRetryWaitsForRemainder checks that a retry's wait is measured from when the commit was first
// observed locally. Only a revision in the same epoch that includes the write counts as an
// observation.
func TestRetryWaitsForRemainder(t *testing.T) {
	const bound, takes = 2 * time.Second, 2020 * time.Millisecond
	tests := []struct {
		name   string
		passes time.Duration // time between the write and its retry
		change func(*writeCall)
		took   time.Duration
	}{
		{"in the wait", 1500 * time.Millisecond, func(*writeCall) {},
			takes - 1500*time.Millisecond},
		{"after it", time.Minute, func(*writeCall) {}, 0},
		{"after a restore", time.Minute, func(w *writeCall) { w.memory.epoch++ }, takes},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWriteCall(t, bound)
				request := withdrawal(consentv1.WaitFor_WAIT_FOR_COMMITTED)
				request.RequestId = uuid.NewV7().String()
				w.shared.propagation.NoteRevision()
				time.Sleep(time.Second)
				if _, err := w.write(t.Context(), request); err != nil {
					t.Fatal(err)
				}
				tt.change(w)
				for end := time.Now().Add(tt.passes); time.Now().Before(end); time.Sleep(
					readyInterval,
				) {
					w.shared.propagation.NoteRevision()
				}
				request.WaitFor = consentv1.WaitFor_WAIT_FOR_EVERYWHERE
				if took, err := w.write(t.Context(), request); err != nil || took != tt.took {
					t.Errorf("retried WriteEvents() = %v after %s, want nil after %s",
						err, took, tt.took)
				}
			})
		})
	}
}

// TestFailedWriteDoesntWait checks that a failed write returns immediately.
func TestFailedWriteDoesntWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWriteCall(t, 2*time.Second)
		w.memory.failWith(func(call string) error {
			if call == "Write" {
				return consent.ErrNotWritten
			}
			return nil
		})
		took, err := w.write(t.Context(), withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE))
		wantError(t, err, codes.Unavailable, "NOT_WRITTEN")
		if took != 0 {
			t.Errorf("failed WriteEvents() took %s, want 0", took)
		}
	})
}
