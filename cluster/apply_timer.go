package cluster

import (
	"sync"
	"time"
)

// applyWindowMinutes is the time for which a slow entry stays visible. It is longer than any usual
// scrape interval, and short enough that an alert resolves.
const applyWindowMinutes = 5

// applyTimer finds the longest time that an entry has recently taken to be applied, including its
// wait for the apply lock. Every later entry, and so every opt-out, has waited as long. The zero
// value is ready for use, and a nil applyTimer records nothing.
type applyTimer struct {
	mu    sync.Mutex
	began time.Time // zero between entries

	// minutes has the current minute and those of the window, by their Unix minute.
	minutes [applyWindowMinutes + 1]struct {
		number  int64
		longest time.Duration
	}
}

// begin notes that an entry is being applied from now on.
func (t *applyTimer) begin() {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = time.Now()
}

// end notes that the entry is applied.
func (t *applyTimer) end() {
	if t == nil {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	number := unixMinute(now)
	minute := &t.minutes[uint64(number)%uint64(len(t.minutes))] //nolint:gosec // any slot will do
	if minute.number != number {
		minute.number, minute.longest = number, 0
	}
	minute.longest = max(minute.longest, now.Sub(t.began))
	t.began = time.Time{}
}

// longest returns the longest time within the window. It includes an entry that is still being
// applied, so a stall shows while it lasts.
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
