package cluster

import (
	"sync"
	"time"
)

// applyWindowMinutes is how long a slow entry stays visible in the metric. It exceeds any usual
// scrape interval, and is short enough for an alert to resolve.
const applyWindowMinutes = 5

// applyTimer tracks the longest recent apply time of an entry, including its wait for the apply
// lock. All later entries, including opt-outs, were delayed by that time. The zero value is ready
// for use, and a nil applyTimer records nothing.
type applyTimer struct {
	mu    sync.Mutex
	began time.Time // zero between entries

	// minutes is a ring buffer of the longest apply time in each minute, including the current one.
	minutes [applyWindowMinutes + 1]struct {
		number  int64
		longest time.Duration
	}
}

// begin starts timing an entry.
func (t *applyTimer) begin() {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = time.Now()
}

// end records the duration of the current entry.
func (t *applyTimer) end() {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	number := unixMinute(now)
	minute := &t.minutes[uint64(number)%uint64(len(t.minutes))]
	if minute.number != number {
		minute.number, minute.longest = number, 0
	}
	minute.longest = max(minute.longest, now.Sub(t.began))
	t.began = time.Time{}
}

// longest returns the maximum apply time in the window. It includes the entry being applied, so
// that an ongoing stall is visible.
func (t *applyTimer) longest() (longest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := time.Now()
	if !t.began.IsZero() {
		longest = now.Sub(t.began)
	}
	for _, minute := range t.minutes {
		if unixMinute(now)-minute.number <= applyWindowMinutes {
			longest = max(longest, minute.longest)
		}
	}
	return longest
}

func unixMinute(t time.Time) int64 { return t.Unix() / 60 }
