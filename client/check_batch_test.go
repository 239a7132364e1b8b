package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

// TestLateAnswersAreOverload checks that the client makes three attempts when a replica is slower
// than the staleness bound, backing off for as long as each call took. The replica must stop
// working on responses that would be too stale to use.
func TestLateAnswersAreOverload(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		if err := allCalls["check"](t.Context(), c); err != nil { // learns the staleness bound
			t.Fatal(err)
		}
		before := callCount(replicas)
		replicas[0].batchTakes = time.Hour
		began := time.Now()
		err := allCalls["batch"](t.Context(), c)
		if !errors.Is(err, consent.ErrOverloaded) || !errors.Is(err, consent.ErrStale) {
			t.Errorf("BatchCheck() = %v, want both ErrOverloaded and ErrStale", err)
		}
		if n := callCount(replicas) - before; n != maxOverloadedAttempts {
			t.Errorf("got %d attempts, want %d", n, maxOverloadedAttempts)
		}
		least := (2*maxOverloadedAttempts - 1) * defaultBound
		if took := time.Since(began); took < least {
			t.Errorf("BatchCheck() gave up after %s, want at least %s including backoff",
				took, least)
		}
	})
}

// TestManyBatchesAtOnce sends five times as many large batches as a replica can process within the
// staleness bound. Nearly all must eventually succeed, with little wasted work.
func TestManyBatchesAtOnce(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		if err := allCalls["check"](t.Context(), c); err != nil {
			t.Fatal(err)
		}
		before := callCount(replicas)
		const batches = 20
		c.batchThrottle.window = 4 * minThrottledBatch // a tenth of the real size
		replicas[0].isBusy, replicas[0].batchTakes = true, 5*defaultBound/batches
		questions := slices.Repeat([]Question{{Subject: anna, Permission: newsletter}},
			minThrottledBatch)
		var callers sync.WaitGroup
		var answered atomic.Int64
		for range batches {
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 20*defaultBound)
				defer cancel()
				if _, err := c.BatchCheck(ctx, questions); err == nil {
					answered.Add(1)
				}
			})
		}
		callers.Wait()
		if n := answered.Load(); n < batches*95/100 {
			t.Errorf("%d of %d batches succeeded, want at least 95%%", n, batches)
		}
		if n := callCount(replicas) - before; n > 2*batches {
			t.Errorf("got %d attempts for %d batches, want at most 2 per batch", n, batches)
		}
	})
}

// TestBatchHonorsStrictestRevision tries every ordering of revisions from before and after a
// restore.
func TestBatchHonorsStrictestRevision(t *testing.T) {
	revisions := []consent.Revision{
		{}, {Epoch: 1, Index: 7}, {Epoch: 2, Index: 5}, {Epoch: 2, Index: 9},
	}
	for n := range 4 * 4 * 4 {
		asked := []consent.Revision{revisions[n%4], revisions[n/4%4], revisions[n/16]}
		var questions []Question
		var want consent.Consistency
		for _, r := range asked {
			questions = append(questions, Question{Consistency: consent.Consistency{AtLeast: r}})
			if r.Index > want.AtLeast.Index {
				want.AtLeast = r
			}
		}

		isRestored := func(r consent.Revision) bool { return r.Epoch == 2 }
		if slices.Contains(asked, revisions[1]) && slices.ContainsFunc(asked, isRestored) {
			want = consent.Consistency{Full: true}
		}
		if got := strictestConsistency(questions); got != want {
			t.Errorf("strictestConsistency(%v) = %+v, want %+v", asked, got, want)
		}
	}
}
