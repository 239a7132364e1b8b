package cluster

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Periodic workers with the same interval wake up together, regardless of how long each one runs.
func TestWorkersRunTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval, rounds = 100 * time.Millisecond, 20
		ctx, cancel := context.WithTimeout(t.Context(), rounds*interval+interval/2)
		defer cancel()
		workers := workerGroup{ctx: ctx, began: time.Now(), running: new(sync.WaitGroup)}

		var mu sync.Mutex
		wakeups := map[time.Duration]bool{}
		for _, takes := range []time.Duration{0, time.Millisecond, interval * 9 / 10} {
			workers.every(interval, func(context.Context) {
				mu.Lock()
				wakeups[time.Since(workers.began)] = true
				mu.Unlock()
				time.Sleep(takes)
			})
		}
		workers.running.Wait()

		if len(wakeups) != rounds {
			t.Errorf("got %d distinct wakeup times, want %d", len(wakeups), rounds)
		}
	})
}
