package nearcache

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// filled returns a response with one record per requested subject. Each record's index is the
// subject's numeric id.
func filled(t *testing.T, fills *consentv1.WatchFills) *consentv1.WatchResponse {
	t.Helper()
	reply := &consentv1.WatchFilled{Id: fills.GetId()}
	for _, request := range fills.GetRequests() {
		var index uint64
		if _, err := fmt.Sscan(request.GetSubject(), &index); err != nil {
			t.Fatal(err)
		}
		reply.Responses = append(reply.Responses, &consentv1.FillResponse{
			Epoch: 7, Position: 1000, Bucket: 5, Format: rules.RecordFormat,
			Record: testRecord(t, 1, index),
		})
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Filled{Filled: reply}}
}

// TestStreamFills requests many records concurrently. The requests must be batched on the stream
// without unary calls, and each caller must get its own subject's record.
func TestStreamFills(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		const subjects = 2*maxStreamFills + 7
		shop := r.shop()
		var waiting sync.WaitGroup
		for i := range subjects {
			waiting.Go(func() {
				record, err := r.Record(r.t.Context(), shop, fmt.Sprint(i+1), nil)
				if err != nil || record.Index() != uint64(i+1) {
					r.t.Errorf("Record(%d) = index %d, %v, want index %d",
						i+1, record.Index(), err, i+1)
				}
			})
		}
		synctest.Wait()
		for requested := 0; requested < subjects; {
			fills := <-r.stream.Fills
			if n := len(fills.GetRequests()); n == 0 || n > maxStreamFills {
				r.t.Fatalf("got %d fill requests in one message, want 1 to %d", n, maxStreamFills)
			}
			requested += len(fills.GetRequests())
			r.stream.Send(filled(r.t, fills))
		}
		waiting.Wait()
	})
}

// giveUp looks up a subject with a deadline that expires before the fake replica responds.
func (r *fixture) giveUp(subject string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := r.Record(ctx, r.shop(), subject, nil); !errors.Is(err, context.DeadlineExceeded) {
		r.t.Fatalf("Record(%q) = %v, want DeadlineExceeded", subject, err)
	}
}

// lookUp starts a lookup without a deadline, and returns a function that waits for its error.
func (r *fixture) lookUp(subject string) (wait func() error) {
	shop := r.shop()
	done := make(chan error, 1)
	go func() {
		_, err := r.Record(r.t.Context(), shop, subject, nil)
		done <- err
	}()
	synctest.Wait()
	return func() error { return <-done }
}

func (r *fixture) holds(subject string) bool {
	synctest.Wait()
	_, _, held := r.Cached(r.shop(), subject)
	return held
}

// resume waits for a new stream and resumes it at the previous stream's position.
func (r *fixture) resume() {
	r.t.Helper()
	r.waitReopened()
	r.stream.ScriptFills()
	r.stream.Send(watchtest.CaughtUp())
	synctest.Wait()
}

// TestSlowFillsAreSentOnce lets many lookups of one subject time out. The replica must get one
// stream request and no unary calls, and the late record must be cached.
func TestSlowFillsAreSentOnce(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		go r.answerPings(1000)
		calls := r.answerFills(consent.Revision{Epoch: 7, Index: 1000}, 4)

		for range 50 {
			r.giveUp("9")
		}
		if messages := len(r.stream.Fills); messages != 1 || *calls != 0 {
			r.t.Fatalf("got %d fill messages and %d unary calls, want 1 and 0", messages, *calls)
		}

		r.stream.Send(filled(r.t, <-r.stream.Fills))
		if !r.holds("9") {
			r.t.Error("record that arrived after the deadline was not cached")
		}
	})
}

func TestCanceledContextSendsNoFill(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		ctx, cancel := context.WithCancel(r.t.Context())
		cancel()

		_, err := r.Record(ctx, r.shop(), "9", nil)
		synctest.Wait()
		if !errors.Is(err, context.Canceled) || len(r.stream.Fills) > 0 {
			r.t.Errorf("Record(canceled context) = %v with %d fill messages, want "+
				"context.Canceled and 0", err, len(r.stream.Fills))
		}
	})
}

func TestLateUnaryFillsAreCached(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.stream.Begin(10)
		calls := r.answerFills(consent.Revision{Epoch: 7, Index: 10}, 4)
		answer, release := r.replica.OnFill, make(chan struct{})
		r.replica.OnFill = func(
			ctx context.Context, q *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			<-release
			return answer(ctx, q)
		}

		r.giveUp("anna")
		r.giveUp("anna")
		close(release)
		if !r.holds("anna") || *calls != 1 {
			r.t.Errorf("got cached = %t after %d Fill calls, want true after 1",
				r.holds("anna"), *calls)
		}
	})
}

// Anna withdraws her consent while a fill for her record is in flight. The outdated record must not
// be used for checks.
func TestLateRecordsDontOverrideChanges(t *testing.T) {
	for name, change := range map[string]*consentv1.WatchResponse{
		"its bucket changes": watchtest.Changes(1001, []uint32{5}),
		"the stream resets":  watchtest.Reset(7, 1001, watchtest.Tenant("shop", 1, 1)),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithFills(1000)
				r.giveUp("9")
				r.stream.Send(change, filled(r.t, <-r.stream.Fills))
				if r.holds("9") {
					r.t.Error("Cached() returned an outdated record, want a miss")
				}
			})
		})
	}
}

// A caller that joins an in-flight fill for an earlier position refetches the record if the result
// is too old.
func TestJoinedFillsAreNewEnough(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		r.giveUp("9")
		r.stream.Send(watchtest.Changes(1001, []uint32{5}))
		synctest.Wait()
		wait := r.lookUp("9")

		r.stream.Send(filled(r.t, <-r.stream.Fills))
		again := filled(r.t, <-r.stream.Fills)
		again.GetFilled().Responses[0].Position = 1001
		r.stream.Send(again)
		if err := wait(); err != nil {
			r.t.Error(err)
		}
	})
}

func TestEmptyRepliesGetAUnaryCall(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(10)
		calls := r.answerFills(consent.Revision{Epoch: 7, Index: 10}, 4)
		wait := r.lookUp("anna")

		reply := &consentv1.WatchFilled{
			Id: (<-r.stream.Fills).GetId(), Responses: []*consentv1.FillResponse{{}},
		}
		r.stream.Send(&consentv1.WatchResponse{
			Message: &consentv1.WatchResponse_Filled{Filled: reply},
		})
		if err := wait(); err != nil || *calls != 1 {
			r.t.Errorf("Record() = %v after %d unary calls, want nil after 1", err, *calls)
		}
	})
}

// TestFillsMoveToTheNextStream checks that only fills with waiting callers are resent on a new
// stream.
func TestFillsMoveToTheNextStream(t *testing.T) {
	for name, end := range map[string]func(*fixture, *consentv1.WatchResponse){
		"too few records": func(r *fixture, reply *consentv1.WatchResponse) {
			reply.GetFilled().Responses = nil
			r.stream.Send(reply)
		},
		"reply to another message": func(r *fixture, reply *consentv1.WatchResponse) {
			reply.GetFilled().Id++
			r.stream.Send(reply)
		},
		"end of the stream": func(r *fixture, _ *consentv1.WatchResponse) { r.stream.Over <- nil },
		"silence":           func(*fixture, *consentv1.WatchResponse) {},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithFills(1000)
				r.giveUp("8")
				<-r.stream.Fills
				wait := r.lookUp("9")

				end(r, filled(r.t, <-r.stream.Fills))
				r.resume()
				fills := <-r.stream.Fills
				if n := len(fills.GetRequests()); n != 1 {
					r.t.Errorf("got %d fill requests on the new stream, want 1", n)
				}
				r.stream.Send(filled(r.t, fills))
				if err := wait(); err != nil {
					r.t.Error(err)
				}
			})
		})
	}
}

// TestFillsThatBreakStreamsGoElsewhere checks that a subject that can't be encoded doesn't keep
// breaking the stream for other fills.
func TestFillsThatBreakStreamsGoElsewhere(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		r.lookUp("a\xffb")
		for range maxFailedStreams {
			r.resume()
		}

		wait := r.lookUp("9")
		select {
		case fills := <-r.stream.Fills:
			r.stream.Send(filled(r.t, fills))
		case <-r.stream.Gone:
		}
		if err := wait(); err != nil {
			r.t.Error(err)
		}
	})
}

func TestFillsFailWithoutAStreamToWaitFor(t *testing.T) {
	for name, code := range map[string]codes.Code{
		"unreachable": codes.Unavailable, "refused": codes.PermissionDenied,
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithFills(1000)
				wait := r.lookUp("9")

				began := time.Now()
				r.calls.isUnreachable.Store(code == codes.Unavailable)
				r.stream.Over <- status.Error(code, "no")
				if err := wait(); !errors.Is(err, consent.ErrNotReady) || time.Since(began) > 0 {
					r.t.Errorf("Record() = %v after %v, want ErrNotReady immediately",
						err, time.Since(began))
				}
			})
		})
	}
}

// TestAbandonedFillsAreLimited checks that pending fills are bounded when callers time out and the
// replica never responds.
func TestAbandonedFillsAreLimited(t *testing.T) {
	q := newFillQueue(nil)
	join := func(subject int) error {
		_, err := q.join(cache.FillRequest{Subject: strconv.Itoa(subject)})
		return err
	}
	for i := range maxPendingFills {
		if err := join(i); err != nil {
			t.Fatal(err)
		}
	}

	if err := join(-1); !errors.Is(err, consent.ErrOverloaded) {
		t.Errorf("join(new subject) on a full queue = %v, want ErrOverloaded", err)
	}
	if err := join(0); err != nil {
		t.Errorf("join(pending subject) on a full queue = %v, want nil", err)
	}
}

// TestUnaryFillsHaveARetryBudget checks that retries are limited when a replica rejects every fill.
func TestUnaryFillsHaveARetryBudget(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.stream.Begin(10)
		go r.answerPings(10)
		var calls atomic.Int64
		r.replica.OnFill = func(
			context.Context, *consentv1.FillRequest,
		) (*consentv1.FillResponse, error) {
			calls.Add(1)
			return nil, statusFor(codes.Unavailable, "STALE")
		}

		const subjects = 1000
		var waits []func() error
		for i := range subjects {
			waits = append(waits, r.lookUp(strconv.Itoa(i)))
			time.Sleep(time.Millisecond)
		}
		for _, wait := range waits {
			if err := wait(); !errors.Is(err, consent.ErrStale) {
				r.t.Fatal(err)
			}
		}
		if n := calls.Load(); n > subjects*13/10 {
			r.t.Errorf("got %d Fill calls for %d subjects, want at most 1.3 per subject",
				n, subjects)
		}
	})
}
