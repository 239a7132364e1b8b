package recordmem

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

func compareKeys(a, b Key) int { return slices.Compare(a[:], b[:]) }

// sortedKeys returns n keys in ascending order.
func sortedKeys(n int) []Key {
	keys := make([]Key, n)
	for i := range keys {
		keys[i] = nthKey(uint64(i))
	}
	slices.SortFunc(keys, compareKeys)
	return keys
}

// loadSorted fills m from sorted keys, using two concurrent loaders that each cover half of the
// shards.
func loadSorted(m *Memory, keys []Key, record func(Key) []uint64) {
	half, _ := slices.BinarySearchFunc(keys, Key{1 << 63}, compareKeys)
	var loaders sync.WaitGroup
	for _, part := range [][]Key{keys[:half], keys[half:]} {
		loaders.Go(func() {
			l := NewLoader(m)
			defer l.Finish()
			for _, key := range part {
				l.Put(key, record(key))
			}
		})
	}
	loaders.Wait()
}

// TestBulkLoader compares a bulk-loaded Memory with a Memory filled by Put, and checks that it
// accepts further writes.
func TestBulkLoader(t *testing.T) {
	for _, n := range []int{0, 1, 20, 1000, 5_000} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			m, byPuts, keys := newTestMemory(t), newTestMemory(t), sortedKeys(n)
			version := func(v uint64) func(Key) []uint64 {
				return func(key Key) []uint64 {
					if v == 1 && key == nthKey(0) {
						return make([]uint64, MaxRecordWords)
					}
					return versioned(key, v)
				}
			}
			loadSorted(m, keys, version(1))
			check := func(want func(Key) []uint64) {
				t.Helper()
				if m.Len() != len(keys) {
					t.Errorf("Len() = %d, want %d", m.Len(), len(keys))
				}
				for _, key := range keys {
					checkGet(t, m, key, want(key))
				}
				checkGet(t, m, nthKey(1<<40), nil)
			}
			check(version(1))
			for _, key := range keys {
				byPuts.Put(key, version(1)(key))
			}
			for i := range m.shards {
				got, want := tableRef(m.shards[i].table.Load()).slots(),
					tableRef(byPuts.shards[i].table.Load()).slots()
				if got != want {
					t.Fatalf("table of shard %d has %d slots, want %d as with Put", i, got, want)
				}
			}
			if spare := 2 * chunkWords * 8; m.Bytes() > byPuts.Bytes()+spare {
				t.Errorf("Bytes() after loading = %d, want at most %d plus two chunks",
					m.Bytes(), byPuts.Bytes())
			}
			for v := range uint64(5) { // enough rounds to trigger sweeps
				for _, key := range keys {
					m.Put(key, versioned(key, 2+v))
				}
			}
			check(version(6))
			for i := range n / 4 {
				keys = append(keys, nthKey(uint64(n+i)))
				m.Put(keys[len(keys)-1], versioned(keys[len(keys)-1], 6))
			}
			check(version(6))
		})
	}
}

// TestLoaderWastesNoMemory checks that loading records at startup uses no more memory than
// inserting them with Put.
func TestLoaderWastesNoMemory(t *testing.T) {
	for _, words := range []int{100, 1400, 2100} {
		t.Run(fmt.Sprint(words), func(t *testing.T) {
			record := make([]uint64, words)
			keys := sortedKeys(4 * chunkWords / words)
			loaded, byPuts := newTestMemory(t), newTestMemory(t)
			loadSorted(loaded, keys, func(Key) []uint64 { return record })
			for _, key := range keys {
				byPuts.Put(key, record)
			}

			if loaded.Bytes() > byPuts.Bytes() {
				t.Errorf("Bytes() after loading = %d, want at most %d as with Put",
					loaded.Bytes(), byPuts.Bytes())
			}
		})
	}
}
