package nearcache

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// answerFills responds to each fill with a record last modified at the given index. It returns a
// counter of the fills.
func (r *fixture) answerFills(revision consent.Revision, index uint64) (questions *int) {
	questions = new(int)
	var record rules.Record
	if index > 0 {
		record = testRecord(r.t, 1, index)
	}
	r.replica.OnFill = func(
		_ context.Context, q *consentv1.FillRequest,
	) (*consentv1.FillResponse, error) {
		*questions++
		if q.GetTenant() != "shop" || q.GetSubject() != "anna" || q.GetEpoch() != 7 {
			return nil, fmt.Errorf("unexpected fill request %v", q)
		}
		return &consentv1.FillResponse{
			Epoch: revision.Epoch, Position: revision.Index, Bucket: 5,
			Format: rules.RecordFormat, Record: record,
		}, nil
	}
	return questions
}

// testRecord returns a record for the given tenant, last modified at index.
func testRecord(t *testing.T, tenant uint32, index uint64) rules.Record {
	t.Helper()
	at := consent.TimeOf(time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC))
	record, _ := rules.Fold(nil, event.Event{Kind: event.Erased, OccurredAt: at},
		rules.FoldContext{Tenant: tenant, Index: index})
	if err := record.Validate(); err != nil {
		t.Fatal(err)
	}
	return record
}

func (r *fixture) record() (rules.Record, error) {
	r.t.Helper()
	return r.Record(r.t.Context(), r.shop(), "anna", nil)
}

func TestCacheHoldsRecords(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		questions := r.answerFills(consent.Revision{Epoch: 7, Index: 10}, 4)
		if _, _, here := r.Cached(r.shop(), "anna"); here {
			t.Error("Cached() before any lookup = true, want false")
		}
		for range 3 {
			if record, err := r.record(); err != nil || record.Index() != 4 {
				t.Fatalf("Record() = %v, %v, want a record with index 4", record, err)
			}
			synctest.Wait()
		}
		if _, record, here := r.Cached(r.shop(), "anna"); !here || record.Index() != 4 ||
			*questions != 1 {
			t.Errorf("Cached() = %v, %t after %d fills, want index 4, true after 1 fill",
				record, here, *questions)
		}
		r.answerFills(consent.Revision{Epoch: 7, Index: 12}, 12)
		r.stream.Send(watchtest.Changes(11, []uint32{4, 6}))
		synctest.Wait()
		if _, _, here := r.Cached(r.shop(), "anna"); !here {
			t.Error("Cached() after changes to other buckets = false, want true")
		}
		r.stream.Send(watchtest.Changes(12, []uint32{4, 5, 6}))
		synctest.Wait()
		if _, _, here := r.Cached(r.shop(), "anna"); here {
			t.Error("Cached() after a change to the record's bucket = true, want false")
		}
		if record, err := r.record(); err != nil || record.Index() != 12 {
			t.Errorf("Record() = %v, %v, want a record with index 12", record, err)
		}
	})
}

// If the epoch changes during a fill, the record is dropped, because positions aren't comparable
// across epochs.
func TestCacheDropsARecordOfAnotherEpoch(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		r.answerFills(consent.Revision{Epoch: 7, Index: 10}, 4)
		fill, asked, answer := r.replica.OnFill, make(chan struct{}), make(chan struct{})
		r.replica.OnFill = func(ctx context.Context,
			q *consentv1.FillRequest) (*consentv1.FillResponse, error) {
			close(asked)
			<-answer
			return fill(ctx, q)
		}
		shop := r.shop()
		failed := make(chan error)
		go func() {
			record, err := r.Record(t.Context(), shop, "anna", nil)
			if record != nil {
				t.Errorf("Record() across an epoch change = %v, want nil", record)
			}
			failed <- err
		}()
		<-asked
		time.Sleep(time.Millisecond)
		r.stream.Send(watchtest.Reset(8, 20, watchtest.Tenant("shop", 1, 1)))
		synctest.Wait()
		r.wants(10, true) // the new epoch isn't confirmed yet
		r.stream.Prove(20)
		close(answer)
		if err := <-failed; !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Record() across an epoch change = %v, want ErrNotReady", err)
		}
		if _, _, here := r.Cached(r.shop(), "anna"); here {
			t.Error("Cached() in the new epoch = true, want false")
		}
	})
}

func TestCacheRejectsInvalidRecords(t *testing.T) {
	good := func() *consentv1.FillResponse {
		return &consentv1.FillResponse{
			Epoch: 7, Position: 10, Bucket: 5, Format: rules.RecordFormat,
			Record: testRecord(t, 1, 4),
		}
	}
	for name, spoil := range map[string]func(*consentv1.FillResponse){
		"another format":      func(m *consentv1.FillResponse) { m.Format++ },
		"no format":           func(m *consentv1.FillResponse) { m.Format, m.Record = 0, nil },
		"damaged":             func(m *consentv1.FillResponse) { m.Record[0] ^= 1 << 10 },
		"cut off":             func(m *consentv1.FillResponse) { m.Record = m.Record[:1] },
		"too old":             func(m *consentv1.FillResponse) { m.Position = 9 },
		"of a later position": func(m *consentv1.FillResponse) { m.Record = testRecord(t, 1, 11) },
		"invalid bucket":      func(m *consentv1.FillResponse) { m.Bucket = event.Buckets },
		"of another tenant":   func(m *consentv1.FillResponse) { m.Record = testRecord(t, 2, 4) },
		// The low bits of the first word are the record's format, which names its fold.
		"of an outdated fold": func(m *consentv1.FillResponse) { m.Record[0]-- },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				t := r.t
				r.stream.Begin(10)
				r.replica.OnFill = func(context.Context,
					*consentv1.FillRequest) (*consentv1.FillResponse, error) {
					m := good()
					spoil(m)
					return m, nil
				}
				if record, err := r.record(); err == nil || record != nil {
					t.Errorf("Record() with an invalid fill response = %v, %v, want nil and "+
						"an error", record, err)
				}
				if _, _, here := r.Cached(r.shop(), "anna"); here {
					t.Error("Cached() after an invalid fill response = true, want false")
				}
			})
		})
	}
}

// statusFor returns a gRPC status error in the format that replicas send.
func statusFor(code codes.Code, reason string) error {
	s, err := status.New(code,
		"said by a replica").WithDetails(&errdetails.ErrorInfo{
		Domain: server.Domain, Reason: reason,
	})
	if err != nil {
		panic(err)
	}
	return s.Err()
}

// A failed fill is retried on other replicas until the staleness bound elapses.
func TestCacheRetriesFills(t *testing.T) {
	tests := []struct {
		name  string
		err   error
		times int // number of failed attempts, -1 for all
		want  error
	}{
		{"server stale", statusFor(codes.Unavailable, "STALE"), 1, nil},
		{"server not ready", statusFor(codes.Unavailable, "NOT_READY"), 2, nil},
		{"server down", status.Error(codes.Unavailable, "connection refused"), 3, nil},
		{
			"all servers down", status.Error(codes.Unavailable, "connection refused"), -1,
			consent.ErrNotReady,
		},
		{"all lag", statusFor(codes.Unavailable, "STALE"), -1, consent.ErrStale},
		{
			"it is in another epoch", statusFor(codes.FailedPrecondition, "EPOCH_CHANGED"), 1,
			consent.ErrNotReady,
		},
		{
			"server overloaded", statusFor(codes.ResourceExhausted, "OVERLOADED"), 1,
			consent.ErrOverloaded,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				t := r.t
				r.stream.Begin(10)
				go r.answerPings(10)
				r.answerFills(consent.Revision{Epoch: 7, Index: 10}, 4)
				fill, answered := r.replica.OnFill, 0
				r.replica.OnFill = func(ctx context.Context,
					q *consentv1.FillRequest) (*consentv1.FillResponse, error) {
					if answered++; answered <= tt.times || tt.times < 0 {
						return nil, tt.err
					}
					return fill(ctx, q)
				}
				began := time.Now()
				record, err := r.record()
				if !errors.Is(err, tt.want) || (record == nil) != (tt.want != nil) {
					t.Errorf("Record() = %v, %v, want error %v", record, err, tt.want)
				}
				if waited := time.Since(began); waited > watchtest.Bound {
					t.Errorf("Record() took %v, want at most %v", waited, watchtest.Bound)
				}
			})
		})
	}
}

// TestPendingFillsAreLimited checks that only a limited number of callers can block on unresponsive
// replicas, because each may tie up a stream that other callers need.
func TestPendingFillsAreLimited(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		r.replica.OnFill = func(ctx context.Context,
			_ *consentv1.FillRequest) (*consentv1.FillResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		shop := r.shop()
		var waiting sync.WaitGroup
		ask := func(subject int) error {
			_, err := r.Record(t.Context(), shop, fmt.Sprint(subject), nil)
			return err
		}
		for i := range 2 * maxSilentWaiters { // no limit while replicas are responsive
			waiting.Go(func() {
				if err := ask(i); !errors.Is(err, consent.ErrNotReady) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if n := r.fills.waiting.Load(); n != 2*maxSilentWaiters {
			t.Errorf("got %d waiting callers, want %d", n, 2*maxSilentWaiters)
		}
		time.Sleep(watchtest.Bound / 2)
		began := time.Now()
		if err := ask(-1); !errors.Is(err, consent.ErrNotReady) || time.Since(began) > 0 {
			t.Errorf("Record() over the waiter limit = %v after %s, want ErrNotReady immediately",
				err, time.Since(began))
		}
		waiting.Wait()
	})
}

// answerPings answers every ping of the stream until it ends.
func (r *fixture) answerPings(position uint64) {
	s := r.stream
	for {
		select {
		case ping := <-s.Pings:
			s.Send(watchtest.Pong(ping, position, 0))
		case <-s.Gone:
			return
		}
	}
}

// A caller waits for an unresponsive replica no longer than the staleness bound or its own
// deadline.
func TestCacheWaitsNoLongerThanTheBound(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		go r.answerPings(10)
		r.replica.OnFill = func(ctx context.Context,
			_ *consentv1.FillRequest) (*consentv1.FillResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		began := time.Now()
		if _, err := r.record(); !errors.Is(err, consent.ErrStale) &&
			!errors.Is(err, consent.ErrNotReady) || time.Since(began) > watchtest.Bound {
			t.Errorf("Record() = %v after %v, want ErrStale or ErrNotReady within the "+
				"staleness bound", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		began = time.Now()
		_, err := r.Record(ctx, r.shop(), "anna", nil)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > 100*time.Millisecond {
			t.Errorf("Record() = %v after %v, want DeadlineExceeded within 100ms",
				err, time.Since(began))
		}
	})
}
