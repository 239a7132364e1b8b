package nearcache

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
)

// reportLoss answers the next ping with lost writes.
func (r *fixture) reportLoss(position uint64, text string, isCacheAhead bool) {
	m := watchtest.Pong(r.stream.Ping(), position, -1)
	m.GetPong().CacheAhead = isCacheAhead
	m.GetPong().LostWrites = &consentv1.WatchLostWrites{Error: text, Age: durationpb.New(0)}
	r.stream.Send(m)
	synctest.Wait()
}

// wantsLoss checks that the cache is ready, but fails all checks with the given text.
func (r *fixture) wantsLoss(text string) {
	r.t.Helper()
	if loss := r.LostWrites(); !errors.Is(loss, consent.ErrLostWrites) || loss.Error() != text {
		r.t.Errorf("LostWrites() = %v, want %q", loss, text)
	}
	if err := r.Ready(); err != nil {
		r.t.Errorf("Ready() = %v, want nil", err)
	}

	view, err := r.View(r.t.Context(), consent.Consistency{})
	if _, isFresh := view.Age(time.Now()); err != nil || isFresh {
		r.t.Fatalf("View() = fresh %t, error %v, want a stale view", isFresh, err)
	}

	began := time.Now()
	_, _, err = r.Lookup(r.t.Context(), r.shop(), "uncached")
	if took := time.Since(began); !errors.Is(err, consent.ErrStale) || took > 0 {
		r.t.Errorf("Lookup(uncached) = %v after %v, want ErrStale at once", err, took)
	}
}

// The second replica knows nothing of the loss, because the log has grown past the cache.
func TestCacheAheadLastsUntilANewEpoch(t *testing.T) {
	var log logtest.Recorder
	logTo := func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
	ahead := apierrors.ErrCacheAhead.Error()

	inBubble(t, logTo, func(r *fixture) {
		r.stream.Begin(100)
		r.reportLoss(100, ahead, true)
		r.wantsLoss(ahead)

		r.stream.Over <- nil
		r.resume()
		r.stream.Send(watchtest.Changes(150, nil))
		r.stream.Prove(150)
		r.wantsLoss(ahead)

		// Neither a flush nor a replica that lags in an earlier epoch brings back the opt-outs.
		r.stream.Send(watchtest.Reset(7, 160, watchtest.Tenant("shop", 1, 1)))
		r.stream.Prove(160)
		r.wantsLoss(ahead)
		r.stream.Send(watchtest.Reset(6, 5, watchtest.Tenant("shop", 1, 1)))
		r.stream.Send(watchtest.Pong(r.stream.Ping(), 5, time.Second))
		synctest.Wait()
		r.wantsLoss(ahead)

		r.stream.Send(watchtest.Reset(8, 170, watchtest.Tenant("shop", 1, 1)))
		time.Sleep(time.Millisecond) // virtual time: the proof must be newer than the last change
		go r.answerPings(170)
		view, err := r.View(r.t.Context(), consent.Consistency{Full: true})
		if _, isFresh := view.Age(time.Now()); err != nil || !isFresh || r.LostWrites() != nil {
			r.t.Errorf("in a new epoch: View() = fresh %t, error %v, and LostWrites() = %v, "+
				"want a fresh view and nil", isFresh, err, r.LostWrites())
		}
	})

	for _, text := range []string{"Replay the opt-outs", "answering checks again"} {
		if got := strings.Count(log.String(), text); got != 1 {
			t.Errorf("log has %q %d times, want once:\n%s", text, got, log.String())
		}
	}
}

func TestClusterLossTakesPrecedence(t *testing.T) {
	var log logtest.Recorder
	logTo := func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) }

	inBubble(t, logTo, func(r *fixture) {
		r.stream.Begin(100)
		r.reportLoss(100, "merge n1", true)
		r.wantsLoss("merge n1")

		r.stream.Over <- nil
		r.resume()
		r.reportLoss(100, "merge n1", false)
		r.wantsLoss("merge n1")
		if text := log.String(); strings.Contains(text, "restart") {
			r.t.Errorf("log advises a restart, want only the cluster's advice:\n%s", text)
		}

		// The writes are abandoned without a new epoch.
		r.stream.Prove(100)
		r.wantsLoss(apierrors.ErrCacheAhead.Error())
	})
}

// The id of any other entry than the one at the cache's position would cause a false alarm.
func TestResumesWithTheEntryOfItsPosition(t *testing.T) {
	reset := func(epoch, position, entryID uint64) *consentv1.WatchResponse {
		m := watchtest.Reset(epoch, position, watchtest.Tenant("shop", 1, 1))
		m.GetReset_().EntryId = entryID
		return m
	}
	changes := func(position, entryID uint64) *consentv1.WatchResponse {
		m := watchtest.Changes(position, nil)
		m.GetChanges().EntryId = entryID
		return m
	}

	inBubble(t, nil, func(r *fixture) {
		wantResumed := func(after string, position, entryID uint64) {
			r.t.Helper()
			synctest.Wait()
			r.stream.Over <- errors.New("replica failed")
			r.stream = r.replica.Next(r.t)
			if got := r.stream.Start; got.GetPosition() != position || got.GetEntryId() != entryID {
				r.t.Errorf("start after %s = %v, want position %d and entry id %d",
					after, got, position, entryID)
			}
		}

		r.stream.Send(reset(7, 10, 110))
		wantResumed("a reset", 10, 110)
		r.stream.Send(changes(11, 111))
		wantResumed("changes", 11, 111)
		r.stream.Send(reset(8, 20, 120), changes(21, 121))
		wantResumed("an unconfirmed reset", 11, 111)
		r.stream.Send(changes(12, 0))
		wantResumed("changes from an older replica", 12, 0)

		r.stream.Send(reset(8, 20, 120), changes(21, 121), watchtest.CaughtUp())
		r.stream.Prove(21)
		wantResumed("a confirmed reset", 21, 121)
	})
}
