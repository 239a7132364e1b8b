package async

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestMapRunsInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		got := Map([]int{3, 1, 2}, func(seconds int) int {
			time.Sleep(time.Duration(seconds) * time.Second)
			return seconds
		})
		took := time.Since(began)
		if !slices.Equal(got, []int{3, 1, 2}) || took != 3*time.Second {
			t.Errorf("Map() = %d after %s, want [3 1 2] after 3s", got, took)
		}
	})
}

func TestWaitEndsWithTheContext(t *testing.T) {
	if err := Wait(t.Context(), func() error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Errorf("Wait() = %v, want io.EOF", err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	err := Wait(ctx, func() error {
		cancel()
		<-t.Context().Done()
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Wait() with a canceled context = %v, want context.Canceled", err)
	}
}

func TestPeriodCancelsItsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		period := NewPeriod()
		ctx, cancel := period.Limit(t.Context())
		defer cancel()
		synctest.Wait()
		if ctx.Err() != nil {
			t.Fatalf("ctx.Err() before End() = %v, want nil", ctx.Err())
		}

		period.End()
		synctest.Wait()
		if ctx.Err() == nil || period.Ended().Err() == nil {
			t.Errorf("after End(): ctx.Err() = %v, Ended().Err() = %v, want both non-nil",
				ctx.Err(), period.Ended().Err())
		}
	})
}
