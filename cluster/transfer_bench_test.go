package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"
)

// BenchmarkTransfer measures the write outage during a leadership transfer, defined as the longest
// gap between accepted writes across all replicas. Each replica receives a write every 2ms. Each
// iteration is one transfer.
func BenchmarkTransfer(b *testing.B) {
	c := newRealCluster(b, 3)
	writes := watchWrites(b, c)
	var gaps []time.Duration
	b.ResetTimer()
	for range b.N {
		leader, _ := c.leader()
		began := time.Now()
		if _, err := leader.TransferLeadership(context.Background(), ""); err != nil {
			b.Fatal(err)
		}
		c.leader()
		gaps = append(gaps, writes.longestGap(began))
	}
	b.StopTimer()
	writes.stop()
	reportMS(b, "outage", gaps)
}

// acceptedWrites holds the times at which writes were accepted.
type acceptedWrites struct {
	mu   sync.Mutex
	at   []time.Time
	stop func()
}

// watchWrites writes to all replicas until it is stopped, and records when the writes are accepted.
func watchWrites(b *testing.B, c *realCluster) *acceptedWrites {
	b.Helper()
	a := &acceptedWrites{}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	a.stop = func() { cancel(); all.Wait() }
	b.Cleanup(a.stop)
	for _, r := range c.replicas {
		all.Go(func() {
			pace := time.NewTicker(2 * time.Millisecond)
			defer pace.Stop()
			for ctx.Err() == nil {
				<-pace.C
				all.Go(func() {
					if _, err := r.Write(context.Background(), newSubjectGrants(b, 1)); err != nil {
						b.Error(err)
					}
					a.mu.Lock()
					defer a.mu.Unlock()
					a.at = append(a.at, time.Now())
				})
			}
		})
	}
	return a
}

// longestGap waits for writes to stabilize, then returns the longest gap between accepted writes
// since the given time.
func (a *acceptedWrites) longestGap(from time.Time) (longest time.Duration) {
	settle := time.NewTimer(500 * time.Millisecond)
	<-settle.C
	a.mu.Lock()
	defer a.mu.Unlock()
	slices.SortFunc(a.at, time.Time.Compare)
	last := from
	for _, at := range a.at {
		if at.After(from) {
			longest, last = max(longest, at.Sub(last)), at
		}
	}
	a.at = a.at[:0]
	return longest
}
