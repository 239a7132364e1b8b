package recordmem

import (
	"sync"
	"sync/atomic"
	"testing"
)

// TestSweepKeepsRecords overwrites records, with a concurrent reader, until every chunk has been
// swept several times. It also adds subjects, so that tables are resized and moved.
func TestSweepKeepsRecords(t *testing.T) {
	m := newTestMemory(t)
	const subjects, puts = 10_000, 50_000
	latest := make([]uint64, subjects)
	put := func(subject, version uint64) {
		m.Put(nthKey(subject), versioned(nthKey(subject), version))
		latest[subject] = version
	}
	for i := range uint64(subjects / 2) {
		put(i, 0)
	}
	var written atomic.Bool
	var readers sync.WaitGroup
	readers.Go(func() {
		for i := uint64(0); !written.Load() && !t.Failed(); i++ {
			checkWholeRecord(t, m, nthKey(mix(i)%(subjects/2)))
		}
	})
	for version := uint64(1); version < puts; version++ {
		put(mix(version)%(subjects/2+version*subjects/2/puts), version)
	}
	for i := range uint64(subjects) {
		put(i, puts)
	}
	written.Store(true)
	readers.Wait()
	for i := range uint64(subjects) {
		checkGet(t, m, nthKey(i), versioned(nthKey(i), latest[i]))
	}
	checkSlack(t, m)
}

// checkSlack checks that the fraction of dead words is bounded, allowing for chunks that are empty
// or are being filled or swept.
func checkSlack(t *testing.T, m *Memory) {
	t.Helper()
	live := int(m.arena.used.Load()-m.arena.dead.Load()) * 8
	if most := live*slack/(slack-1) + 3*chunkWords*8; m.arena.bytes() > most {
		t.Errorf("got %d mapped bytes for %d live bytes, want at most %d",
			m.arena.bytes(), live, most)
	}
}

// TestSweepFollowsGrowingRecords makes all records outgrow their blocks again and again, so that no
// dead block ever fits a live record.
func TestSweepFollowsGrowingRecords(t *testing.T) {
	m := newTestMemory(t)
	const subjects = 5_000
	words := make([]uint64, 40)
	for length := 1; length <= len(words); length += 3 {
		for i := range uint64(subjects) {
			words[0] = i
			m.Put(nthKey(i), words[:length])
		}
		checkSlack(t, m)
	}
	for i := range uint64(subjects) {
		words[0] = i
		checkGet(t, m, nthKey(i), words)
	}
}

// TestSweepOfLongRecords repeatedly overwrites one record of nearly the maximum length. Each Put
// then creates more garbage than the rest of a chunk holds.
func TestSweepOfLongRecords(t *testing.T) {
	m := newTestMemory(t)
	words := make([]uint64, MaxRecordWords)
	for i := range 500 {
		words[0] = uint64(i)
		m.Put(nthKey(1), words[:MaxRecordWords-i%7])
	}
	checkGet(t, m, nthKey(1), words[:MaxRecordWords-499%7])
	checkSlack(t, m)
}

// TestSweepTakesRunsOffTheList starts a sweep while the free list has runs from several chunks.
// Later allocations must avoid the chunk being swept.
func TestSweepTakesRunsOffTheList(t *testing.T) {
	a := newArena()
	defer a.close()
	const n = 10_000
	var all []location
	for len(*a.chunks.Load()) < 3 {
		all = append(all, a.alloc(n))
	}
	for i, at := range all {
		if at.chunk() == 1 || i%2 == 0 {
			a.releaseRun(at, n)
		}
	}
	a.alloc(10) // leaves a run partly used
	swept, ok := a.startSweep()
	if !ok || swept.at.chunk() != 1 {
		t.Fatalf("startSweep = %v, %v, want chunk 1, which has the most dead words", swept, ok)
	}
	for range 2 * len(all) {
		if at := a.alloc(n); at.chunk() == 1 {
			t.Fatalf("alloc() = %d, want a location outside the chunk being swept", at)
		}
	}
}

// TestReplacedRecordsTakeNoMemory replaces the same records again and again, and checks the mapped
// memory instead of the arena's own count.
func TestReplacedRecordsTakeNoMemory(t *testing.T) {
	m := newTestMemory(t)
	const subjects, length, kibibyte = 1_000, 100, 1 << 10
	words := make([]uint64, length)
	for round := range uint64(30) {
		words[0] = round
		for i := range uint64(subjects) {
			m.Put(nthKey(i), words)
		}
	}
	live := subjects * (length + keyWords) * 8
	if most := 2*live + 3*chunkWords*8; m.arena.bytes() > most {
		t.Errorf("got %d KiB mapped for %d KiB of records, want at most %d KiB",
			m.arena.bytes()/kibibyte, live/kibibyte, most/kibibyte)
	}
}
