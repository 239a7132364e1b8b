package nearcache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// pendingView is an in-flight View call.
type pendingView struct {
	done chan struct{}
	view backend.View
	err  error
}

// requestView calls View in a goroutine, and returns once the call has finished or blocked.
func (r *fixture) requestView(ctx context.Context, c consent.Consistency) *pendingView {
	q := &pendingView{done: make(chan struct{})}
	go func() {
		defer close(q.done)
		q.view, q.err = r.View(ctx, c)
	}()
	synctest.Wait()
	return q
}

func (q *pendingView) waits() bool {
	synctest.Wait()
	select {
	case <-q.done:
		return false
	default:
		return true
	}
}

// wants checks that the View call has returned err, or a view at the given position if err is nil.
func (q *pendingView) wants(t *testing.T, position uint64, err error) {
	t.Helper()
	if q.waits() {
		t.Fatal("View() is still blocked, want it to have returned")
	}
	switch {
	case !errors.Is(q.err, err):
		t.Errorf("View() error = %v, want %v", q.err, err)
	case err == nil && q.view.Revision.Index != position:
		t.Errorf("View() index = %d, want %d", q.view.Revision.Index, position)
	}
}

var full = consent.Consistency{Full: true}

func from(epoch, index uint64) consent.Consistency {
	return consent.Consistency{AtLeast: consent.Revision{Epoch: epoch, Index: index}}
}

func TestFullWaitsForARoundOfItsOwn(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		first := r.requestView(t.Context(), full)
		ping := r.pingFor(true)
		// These calls start after the ping was sent, so they need a new round.
		second, third := r.requestView(t.Context(), full), r.requestView(t.Context(), full)
		r.stream.Send(watchtest.Changes(12, nil), watchtest.Pong(ping, 12, 0))
		first.wants(t, 12, nil)
		if !second.waits() || !third.waits() {
			t.Fatal("View(Full) used a freshness proof from before the call, want it to block")
		}
		ping = r.pingFor(true)
		r.stream.Send(watchtest.Changes(13, nil), watchtest.Pong(ping, 13, 0))
		second.wants(t, 13, nil)
		third.wants(t, 13, nil)
	})
}

// The pong for a periodic ping doesn't unblock a fully consistent read.
func TestFullIsNotAnsweredByAnotherPing(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		q := r.requestView(t.Context(), full)
		round := r.pingFor(true)
		r.stream.Prove(10)
		if !q.waits() {
			t.Fatal("View(Full) returned after a periodic pong, want it to block")
		}
		r.stream.Send(watchtest.Pong(round, 10, 0))
		q.wants(t, 10, nil)
	})
}

func TestFullRetriesAfterFailure(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		q := r.requestView(t.Context(), full)
		r.stream.Send(watchtest.Pong(r.pingFor(true), 10, -1))
		if !q.waits() {
			t.Fatal("View(Full) returned without a freshness proof, want it to block")
		}
		again := time.Now()
		ping := r.pingFor(true)
		if rested := time.Since(again); rested < retryDelay {
			t.Errorf("ping was retried after %v, want at least %v", rested, retryDelay)
		}
		r.stream.Over <- nil // also drops the outstanding ping
		r.waitReopened()
		r.stream.Send(watchtest.CaughtUp(), watchtest.Changes(11, nil))
		if again := r.pingFor(true); again.GetId() <= ping.GetId() {
			t.Errorf("ping ID on the new stream = %d, want greater than %d",
				again.GetId(), ping.GetId())
		} else {
			r.stream.Send(watchtest.Pong(again, 11, 0))
		}
		q.wants(t, 11, nil)
	})
}

func TestFullTimesOut(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		unproven := r.requestView(t.Context(), full)
		time.Sleep(watchtest.Bound)
		unproven.wants(t, 0, consent.ErrNotReady)
		r.waitReopened()
		r.stream.Begin(10)
		go r.answerPeriodicPings(10)

		stale := r.requestView(t.Context(), full)
		began := time.Now()
		<-stale.done
		if stale.wants(t, 0, consent.ErrStale); time.Since(began) != watchtest.Bound {
			t.Errorf("View(Full) timed out after %v, want %v", time.Since(began), watchtest.Bound)
		}

		hurried, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		q := r.requestView(hurried, full)
		<-q.done
		if q.wants(t, 0, consent.ErrStale); hurried.Err() != nil {
			t.Error("View(Full) returned after the caller's deadline, want ErrStale before the " +
				"deadline")
		}

		gone, leave := context.WithCancel(t.Context())
		q = r.requestView(gone, full)
		leave()
		q.wants(t, 0, context.Canceled)
	})
}

// answerPeriodicPings responds to periodic pings until the stream ends. It ignores full-consistency
// pings.
func (r *fixture) answerPeriodicPings(position uint64) {
	s := r.stream
	for {
		select {
		case ping := <-s.Pings:
			if !ping.GetFull() {
				s.Send(watchtest.Pong(ping, position, 0))
			}
		case <-s.Gone:
			return
		}
	}
}

func TestAtLeastWaits(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		r.requestView(t.Context(), from(7, 10)).wants(t, 10, nil)
		q := r.requestView(t.Context(), from(7, 13))
		r.stream.Send(watchtest.Changes(12, nil))
		if !q.waits() {
			t.Fatal("View(AtLeast 13) returned at index 12, want it to block")
		}
		r.stream.Send(watchtest.Changes(14, nil))
		q.wants(t, 14, nil)

		late := r.requestView(t.Context(), from(7, 99))
		go r.answerPings(14)
		began := time.Now()
		<-late.done
		late.wants(t, 0, consent.ErrStale)
		var stale *backend.StaleError
		if !errors.As(late.err, &stale) ||
			stale.Reached != (consent.Revision{Epoch: 7, Index: 14}) ||
			time.Since(began) != watchtest.Bound {
			t.Errorf("View(AtLeast 99) = %v after %v, want a StaleError at index 14 after the "+
				"staleness bound", late.err, time.Since(began))
		}
	})
}

// A revision from a different epoch is rejected only after a freshness proof shows that the cache
// hasn't missed a restore.
func TestAtLeastOfAnotherEpoch(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		early := r.requestView(t.Context(), from(8, 20)) // no epoch is known yet
		r.stream.Begin(10)
		if !early.waits() {
			t.Fatal("View(different epoch) returned before the current epoch was confirmed, want " +
				"it to block")
		}
		r.stream.Send(watchtest.Pong(r.pingFor(true), 10, 0))
		early.wants(t, 0, consent.ErrEpoch)

		time.Sleep(time.Millisecond)
		q := r.requestView(t.Context(), from(8, 20))
		ping := r.pingFor(true)
		r.stream.Send(
			watchtest.Reset(8, 19, watchtest.Tenant("shop", 1, 1)), watchtest.Pong(ping, 19, 0),
		)
		if !q.waits() {
			t.Fatal("View(AtLeast 20) returned at index 19 of the same epoch, want it to block")
		}
		r.stream.Send(watchtest.Changes(20, nil))
		q.wants(t, 20, nil)
		// The reset triggered its own ping, so answer that too.
		r.stream.Send(watchtest.Pong(r.pingFor(true), 20, 0))

		old := r.requestView(t.Context(), from(7, 10))
		r.stream.Send(watchtest.Pong(r.pingFor(true), 20, 0))
		old.wants(t, 0, consent.ErrEpoch)
	})
}

// View returns ErrEpoch if the epoch changes while the caller is waiting for a revision.
func TestAtLeastWhenTheEpochEnds(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		q := r.requestView(t.Context(), from(7, 13))
		time.Sleep(time.Millisecond)
		r.stream.Send(watchtest.Reset(8, 19))
		r.stream.Send(watchtest.Pong(r.pingFor(true), 19, 0))
		q.wants(t, 0, consent.ErrEpoch)
	})
}

func TestFullAndAtLeast(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		q := r.requestView(t.Context(),
			consent.Consistency{AtLeast: consent.Revision{Epoch: 7, Index: 11}, Full: true})
		r.stream.Send(watchtest.Changes(11, nil))
		r.stream.Send(watchtest.Pong(r.pingFor(true), 11, 0))
		q.wants(t, 11, nil)
	})
}

func TestCloseEndsWaiting(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		t := r.t
		r.stream.Begin(10)
		shop := r.shop()
		r.replica.OnFill = func(ctx context.Context,
			_ *consentv1.FillRequest) (*consentv1.FillResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		waiting := []*pendingView{
			r.requestView(t.Context(), full), r.requestView(t.Context(), from(7, 99)),
			r.requestView(t.Context(), from(8, 1)),
		}
		failed := make(chan error, 1)
		go func() {
			_, err := r.Record(t.Context(), shop, "anna", nil)
			failed <- err
		}()
		synctest.Wait()
		r.Close()
		for _, q := range waiting {
			q.wants(t, 0, consent.ErrNotReady)
		}
		if err := <-failed; !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Record() interrupted by Close = %v, want ErrNotReady", err)
		}
		if _, err := r.Record(t.Context(), shop, "anna", nil); !errors.Is(err,
			consent.ErrNotReady) {
			t.Errorf("Record() after Close = %v, want ErrNotReady", err)
		}
		r.requestView(t.Context(), full).wants(t, 0, consent.ErrNotReady)
		r.waitClosed()
	})
}

func TestOptions(t *testing.T) {
	_, conn := watchtest.NewReplica(t)
	for name, o := range map[string]Options{
		"no connection":      {},
		"a bound below zero": {Conn: conn, MaxStaleness: -1},
		"too little memory":  {Conn: conn, MaxBytes: 1},
	} {
		if near, err := New(o, new(testCalls)); err == nil {
			near.Close()
			t.Errorf("New() with %s succeeded, want an error", name)
		}
	}
}
