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
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// filled returns a reply with a record of each subject, whose index is the number in its id.
func filled(t *testing.T, fills *consentv1.WatchFills) *consentv1.WatchResponse {
	t.Helper()
	reply := &consentv1.WatchFilled{Id: fills.GetId()}
	for _, request := range fills.GetRequests() {
		var index uint64
		if _, err := fmt.Sscan(request.GetSubject(), &index); err != nil {
			t.Fatal(err)
		}
		reply.Responses = append(reply.Responses, &consentv1.FillResponse{
			Epoch: 7, Position: 1000, Bucket: 5, Format: consent.RecordFormat,
			Record: testRecord(t, 1, index),
		})
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Filled{Filled: reply}}
}

// TestStreamFills requests many records at once. None needs a call of its own, few messages carry
// them, and each caller gets the record of its own subject.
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
					r.t.Errorf("subject %d: record of index %d, %v", i+1, record.Index(), err)
				}
			})
		}
		synctest.Wait()
		for requested := 0; requested < subjects; {
			fills := <-r.stream.Fills
			if n := len(fills.GetRequests()); n == 0 || n > maxStreamFills {
				r.t.Fatalf("%d requests in a message", n)
			}
			requested += len(fills.GetRequests())
			r.stream.Send(filled(r.t, fills))
		}
		waiting.Wait()
	})
}

// giveUp looks a subject up with a deadline that passes before the test answers.
func (r *fixture) giveUp(subject string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := r.Record(ctx, r.shop(), subject, nil); !errors.Is(err, context.DeadlineExceeded) {
		r.t.Fatalf("subject %s: %v, want a timeout", subject, err)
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
	_, _, held := r.Held(r.shop(), subject)
	return held
}

// resume begins the next stream at the position of the last one.
func (r *fixture) resume() {
	r.t.Helper()
	r.waitReopened()
	r.stream.Send(&consentv1.WatchResponse{Message: &consentv1.WatchResponse_CaughtUp{
		CaughtUp: &consentv1.WatchCaughtUp{AcceptsFills: true},
	}})
	synctest.Wait()
}

// TestSlowFillsAreSentOnce has many checks of one subject time out. The replica gets one request
// and no unary call, and its late record answers the next check.
func TestSlowFillsAreSentOnce(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		go r.answerPings(1000)
		calls := r.answerFills(consent.Revision{Epoch: 7, Index: 1000}, 4)

		for range 50 {
			r.giveUp("9")
		}
		if messages := len(r.stream.Fills); messages != 1 || *calls != 0 {
			r.t.Fatalf("%d messages and %d unary calls, want 1 and 0", messages, *calls)
		}

		r.stream.Send(filled(r.t, <-r.stream.Fills))
		if !r.holds("9") {
			r.t.Error("the late record isn't cached")
		}
	})
}

func TestEndedContextsRequestNothing(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		ctx, cancel := context.WithCancel(r.t.Context())
		cancel()

		_, err := r.Record(ctx, r.shop(), "9", nil)
		synctest.Wait()
		if !errors.Is(err, context.Canceled) || len(r.stream.Fills) > 0 {
			r.t.Errorf("%v, and %d messages", err, len(r.stream.Fills))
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
			r.t.Errorf("cached: %t, after %d calls", r.holds("anna"), *calls)
		}
	})
}

// Anna's record is requested, and she withdraws her consent before it arrives. The late record
// must not answer a check.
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
					r.t.Error("the outdated record is used")
				}
			})
		})
	}
}

// A caller that joins the fill of an earlier position requests the record again if it's too old.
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
			r.t.Errorf("%v after %d calls", err, *calls)
		}
	})
}

// TestFillsMoveToTheNextStream checks that the next stream gets the fills that callers wait for,
// and no others.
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
					r.t.Errorf("%d requests on the next stream, want 1", n)
				}
				r.stream.Send(filled(r.t, fills))
				if err := wait(); err != nil {
					r.t.Error(err)
				}
			})
		})
	}
}

// TestFillsThatBreakStreamsGoElsewhere requests a subject that can't be encoded.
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
					r.t.Errorf("%v after %v", err, time.Since(began))
				}
			})
		})
	}
}

// TestAbandonedFillsAreLimited has callers with short deadlines ask a replica that sends no record.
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
		t.Errorf("one more subject: %v", err)
	}
	if err := join(0); err != nil {
		t.Errorf("a pending subject: %v", err)
	}
}

// TestUnaryFillsHaveARetryBudget has a replica refuse all records.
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
			r.t.Errorf("%d calls for %d subjects", n, subjects)
		}
	})
}
