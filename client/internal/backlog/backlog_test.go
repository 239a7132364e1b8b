package backlog

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHasTime(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		latency, rtt, left time.Duration
		want               bool
	}{
		"no answer yet":     {0, 0, ms, true},
		"short queue":       {20 * ms, 0, 50 * ms, true},
		"long queue":        {30 * ms, 0, 50 * ms, false},
		"distant server":    {160 * ms, 150 * ms, 200 * ms, true},
		"distant and busy":  {180 * ms, 150 * ms, 200 * ms, false},
		"distant upstream":  {160 * ms, 0, 250 * ms, true},
		"after a pause":     {3 * time.Second, 0, 2 * time.Second, true},
		"overestimated RTT": {30 * ms, time.Second, 20 * ms, false},
	} {
		sent := time.Now()
		b, now := New(sent), sent.Add(tt.latency)
		b.NoteAnswer(sent, now)
		if got := b.HasTime(now, tt.left, tt.rtt); got != tt.want {
			t.Errorf("%s: HasTime(%s, %s) = %t, want %t", name, tt.left, tt.rtt, got, tt.want)
		}
	}
}

// TestPeakLatencyCounts asks for a check with 50 ms left. All times are in milliseconds.
func TestPeakLatencyCounts(t *testing.T) {
	type answer struct{ sent, answered int }
	for name, tt := range map[string]struct {
		answers []answer
		now     int
		want    bool
	}{
		"a quick answer after a slow one": {[]answer{{0, 40}, {40, 42}}, 42, false},
		"the peak has decayed":            {[]answer{{0, 40}}, 200, true},
	} {
		epoch := time.Now()
		at := func(ms int) time.Time { return epoch.Add(time.Duration(ms) * time.Millisecond) }
		b := New(epoch)
		for _, a := range tt.answers {
			b.NoteAnswer(at(a.sent), at(a.answered))
		}
		if got := b.HasTime(at(tt.now), 50*time.Millisecond, 0); got != tt.want {
			t.Errorf("%s: HasTime() = %t, want %t", name, got, tt.want)
		}
	}
}

func TestRetiredStreamsAreLimited(t *testing.T) {
	for _, tt := range []struct {
		checks int
		left   time.Duration
		want   int
	}{
		{600, time.Second, 5},
		{600, 50 * time.Millisecond, 1},
		{1, time.Second, maxRetiredChecks / minStreamChecks},
	} {
		checks, want := tt.checks, tt.want
		b := New(time.Now())
		var weights []int64
		for weight, ok := b.TryRetire(checks, tt.left); ok; weight, ok = b.TryRetire(checks, tt.left) {
			weights = append(weights, weight)
		}
		if len(weights) != want {
			t.Fatalf("TryRetire(%d) succeeded %d times, want %d", checks, len(weights), want)
		}

		b.Release(weights[0])
		if _, ok := b.TryRetire(checks, tt.left); !ok {
			t.Errorf("TryRetire(%d) after Release = false, want true", checks)
		}
	}
}

// TestWaitIsFair also cancels the first caller and one in the middle. The rest must not stall.
func TestWaitIsFair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(time.Now())
		impatient, cancel := context.WithCancel(t.Context())
		var hasRoom atomic.Bool
		var served []int
		var callers sync.WaitGroup
		for i, ctx := range []context.Context{
			impatient, t.Context(), impatient, t.Context(), t.Context(),
		} {
			callers.Go(func() {
				_ = b.Wait(ctx, func() bool {
					if hasRoom.Load() {
						served = append(served, i)
					}
					return hasRoom.Load()
				})
			})
			synctest.Wait()
		}

		cancel()
		synctest.Wait()
		hasRoom.Store(true)
		b.NoteRoom()
		callers.Wait()

		if want := []int{1, 3, 4}; !slices.Equal(served, want) || !b.IsEmpty() {
			t.Errorf("served %v, IsEmpty() = %t, want %v and true", served, b.IsEmpty(), want)
		}
	})
}

func TestWaitIsLimited(t *testing.T) {
	b := New(time.Now())
	b.waiting.Store(maxWaiting)
	if err := b.Wait(t.Context(), func() bool { return true }); !errors.Is(err, ErrFull) {
		t.Errorf("Wait() = %v, want ErrFull", err)
	}
	if got := b.waiting.Load(); got != maxWaiting {
		t.Errorf("waiting callers after the rejection = %d, want %d", got, maxWaiting)
	}
}
