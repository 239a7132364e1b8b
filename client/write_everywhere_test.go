package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

// boundedWrites counts the writes of replicas in which a write takes a given time to propagate.
type boundedWrites struct{ committed, rejected atomic.Int64 }

// dialWithBound returns a client of replicas that treat WAIT_FOR_EVERYWHERE like real ones. If
// omitsTime is set, their responses don't say how long a write takes to propagate.
func dialWithBound(
	t *testing.T, takes time.Duration, omitsTime bool,
) (*Client, *boundedWrites) {
	t.Helper()
	resetCallPool(t)
	tooShort, err := status.New(codes.InvalidArgument, "deadline too short").WithDetails(
		&errdetails.ErrorInfo{
			Domain: "consentd", Reason: "DEADLINE_TOO_SHORT",
			Metadata: map[string]string{"takes": takes.String()},
		})
	if err != nil {
		t.Fatal(err)
	}

	writes := new(boundedWrites)
	c, replicas := dialMemory(t, eachReplica)
	began := time.Now()
	for _, r := range replicas {
		if !omitsTime {
			r.everywhereWithin = durationpb.New(takes)
		}
		r.write = func(ctx context.Context, w *consentv1.WriteEventsRequest) error {
			if !waitsEverywhere(w) {
				writes.committed.Add(1)
				return nil
			}
			if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= takes {
				writes.rejected.Add(1)
				return tooShort.Err()
			}
			writes.committed.Add(1)
			return ctxsleep.For(ctx, time.Until(began.Add(takes))) // a retry waits for the rest
		}
	}
	return c, writes
}

func everywhere(kind consentv1.EventKind) *consentv1.WriteEventsRequest {
	request := withdrawal(anna)
	request.Events[0].Kind = kind
	request.WaitFor = consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	return request
}

// TestEverywhereUnderAnyBound has bounds below and above the write timeout. A server that reports
// the time must not have to reject the write, because it counts a rejection as a failed
// opt-out.
func TestEverywhereUnderAnyBound(t *testing.T) {
	for _, takes := range []time.Duration{2 * time.Second, 10 * time.Second, time.Hour} {
		for _, kind := range []consentv1.EventKind{
			consentv1.EventKind_EVENT_KIND_WITHDRAWN, consentv1.EventKind_EVENT_KIND_GRANTED,
		} {
			for _, omitsTime := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					c, writes := dialWithBound(t, takes, omitsTime)
					began := time.Now()
					_, err := c.Write(t.Context(), everywhere(kind))

					if took := time.Since(began); err != nil || took != takes {
						t.Errorf("Write(%s), time omitted: %t = %v after %s, want nil after %s",
							kind, omitsTime, err, took, takes)
					}
					if rejected := writes.rejected.Load(); !omitsTime && rejected > 0 {
						t.Errorf("Write(%s) was rejected %d times, want never", kind, rejected)
					}
				})
			}
		}
	}
}

func TestEverywhereEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writes := dialWithBound(t, time.Hour, false)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)

		_, err := c.Write(ctx, everywhere(consentv1.EventKind_EVENT_KIND_GRANTED))
		if !errors.Is(err, context.Canceled) || !errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("Write() = %v, want Canceled and ErrOutcomeUnknown", err)
		}
		if got := writes.committed.Load(); got != 1 {
			t.Errorf("committed writes = %d, want 1", got)
		}
	})
}

// TestOptOutSurvivesShortDeadline checks that the retry in the background doesn't fail for the same
// reason as the call.
func TestOptOutSurvivesShortDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, writes := dialWithBound(t, 30*time.Second, false)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		_, err := c.Write(ctx, everywhere(consentv1.EventKind_EVENT_KIND_WITHDRAWN))
		synctest.Wait()
		if got := writes.committed.Load(); !errors.Is(err, ErrDeadlineTooShort) || got != 1 {
			t.Errorf("Write() = %v, and %d committed writes, want ErrDeadlineTooShort and 1", err, got)
		}
	})
}
