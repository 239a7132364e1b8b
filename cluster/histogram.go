package cluster

import (
	"slices"
	"sync/atomic"
	"time"
)

// durationBounds are the upper bounds of the buckets. They range from a fast SSD's sync time to the
// timeout of the disk watchdog.
var durationBounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond,
	time.Second, 5 * time.Second, 20 * time.Second,
}

// histogram is a lock-free histogram of durations.
type histogram struct {
	counts [len(durationBounds) + 1]atomic.Uint64 // the last is the +Inf bucket
	sum    atomic.Int64
}

func (h *histogram) observe(took time.Duration) {
	bucket, _ := slices.BinarySearch(durationBounds[:], took)
	h.counts[bucket].Add(1)
	h.sum.Add(int64(took))
}

// Durations is a histogram of how long an operation took.
type Durations struct {
	Count  uint64
	Sum    time.Duration
	AtMost map[time.Duration]uint64 // number of operations that took at most this long
}

// read returns the histogram with cumulative buckets.
func (h *histogram) read() Durations {
	out := Durations{Sum: time.Duration(h.sum.Load()), AtMost: map[time.Duration]uint64{}}
	for i, bound := range durationBounds {
		out.Count += h.counts[i].Load()
		out.AtMost[bound] = out.Count
	}
	out.Count += h.counts[len(durationBounds)].Load()
	return out
}
