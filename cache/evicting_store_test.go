package cache

import (
	"fmt"
	"math"
	"runtime"
	"strconv"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// A cache's live heap stays within 20% of its limit, both when it first fills up and after a full
// turnover of records, which grows ristretto's maps further. Stats.Bytes is accurate to the same
// tolerance.
func TestMemoryStaysWithinLimit(t *testing.T) {
	sizes := []struct{ mib, words int }{
		{16, 0}, {16, 10}, {16, 300}, {27, 10}, {40, 0}, {48, 10}, {100, 6},
	}
	if syncPointsEnabled || !testlong.Full() {
		sizes = sizes[1:3] // the race detector skews the other sizes
	}
	for _, size := range sizes {
		t.Run(fmt.Sprintf("%d MiB of records of %d words", size.mib, size.words),
			func(t *testing.T) {
				allowed := int64(size.mib) << 20
				before := liveHeap()
				h := newChurner(t, allowed, size.words)
				defer h.c.Close()
				for h.c.Stats().Evictions == 0 {
					h.add(1000)
				}
				full, reported := liveHeap()-before, h.c.Stats().Bytes
				isNear(t, "heap of the full cache", full, allowed)
				isNear(t, "Stats().Bytes of the full cache", reported, full)
				held := uint64(h.c.Stats().Entries)
				for h.c.Stats().Evictions < held {
					h.add(1000)
				}
				thrashed := liveHeap() - before
				isNear(t, "heap after thrashing", thrashed, allowed)
				isNear(t, "Stats().Bytes after thrashing", h.c.Stats().Bytes, thrashed)
			})
	}
}

func TestResize(t *testing.T) {
	const large, small = 2 * MinBytes, MinBytes + 4<<20
	h := newChurner(t, large, 300)
	defer h.c.Close()
	for h.c.Stats().Evictions == 0 {
		h.add(1000)
	}

	h.c.Resize(small)
	if got := h.c.Stats(); got.Bytes > small || got.Entries != 0 {
		t.Errorf("Stats() = %+v, want an empty cache of at most %d bytes", got, small)
	}
	if got, want := h.c.store.MaxCost(), small-h.c.Stats().Bytes; got != want {
		t.Errorf("MaxCost() after shrinking = %d, want %d", got, want)
	}

	h.c.Resize(large)
	if got, want := h.c.store.MaxCost(), large-h.c.Stats().Bytes; got != want {
		t.Errorf("MaxCost() after growing = %d, want %d", got, want)
	}
}

// Entries in ristretto's queue don't count toward the memory limit, so the queue must stay bounded
// no matter how fast records arrive.
func TestQueueIsBounded(t *testing.T) {
	h := newChurner(t, MinBytes, 10)
	defer h.c.Close()
	for range 100 {
		for range 100 {
			h.addNext()
		}
		if n := h.c.store.queued.Load(); n > maxQueued {
			t.Fatalf("got %d queued records, want at most %d", n, maxQueued)
		}
	}
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second GC empties sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func isNear(t *testing.T, what string, got, want int64) {
	t.Helper()
	ratio := float64(got) / float64(want)
	t.Logf("%s: memory use is %.3f times the expected %d bytes", what, ratio, want)
	if math.Abs(ratio-1) > 0.2 {
		t.Errorf("%s: got %d bytes, want %d ± 20%%", what, got, want)
	}
}

// churner keeps adding records for new subjects. It adds each record twice, so that the doorkeeper
// admits it.
type churner struct {
	c        *Cache
	record   rules.Record
	subjects int
}

func newChurner(t *testing.T, bytes int64, words int) *churner {
	t.Helper()
	c, err := newCache(Options{MaxBytes: bytes}, event.Buckets)
	if err != nil {
		t.Fatal(err)
	}
	c.Reset(at(10), nil)
	return &churner{c: c, record: make(rules.Record, words)}
}

// add adds records for n new subjects, and waits for ristretto's queue to drain.
func (c *churner) add(n int) {
	for range n {
		c.addNext()
		if c.subjects%200 == 0 {
			c.c.store.Wait()
		}
	}
	c.c.store.Wait()
}

func (c *churner) addNext() (k key, e entry) {
	c.subjects++
	k = c.c.hasher.key(1, "customer-"+strconv.Itoa(c.subjects))
	e = newEntry(k, FillResult{Revision: at(10), Bucket: 5, Record: c.record})
	for range 2 {
		c.c.put(k, e)
	}
	return k, e
}
