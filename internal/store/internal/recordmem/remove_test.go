package recordmem

import (
	"cmp"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// keyInShard returns the n-th key of a shard.
func keyInShard(shard, n uint64) Key {
	return Key{shard<<(64-shardBits) | mix(n)>>shardBits, mix(^n)}
}

func ascending(keys []Key) []Key {
	return slices.SortedFunc(slices.Values(keys), func(a, b Key) int {
		return cmp.Or(cmp.Compare(a[0], b[0]), cmp.Compare(a[1], b[1]))
	})
}

// modelledMemory applies each change to a map and then to a Memory, in the order in which a store
// updates its ledger and its Memory. The map also serves as the Source.
type modelledMemory struct {
	memory  *Memory
	writers sync.Mutex

	mu      sync.RWMutex
	records map[int]map[Key][]uint64 // by shard
}

func newModelledMemory() *modelledMemory {
	return &modelledMemory{memory: New(), records: map[int]map[Key][]uint64{}}
}

func (m *modelledMemory) put(key Key, words []uint64) {
	m.writers.Lock()
	defer m.writers.Unlock()

	m.mu.Lock()
	if m.records[ShardOf(key)] == nil {
		m.records[ShardOf(key)] = map[Key][]uint64{}
	}
	m.records[ShardOf(key)][key] = words
	m.mu.Unlock()

	m.memory.Put(key, words)
}

func (m *modelledMemory) remove(keys []Key) {
	m.writers.Lock()
	defer m.writers.Unlock()

	m.mu.Lock()
	for _, key := range keys {
		delete(m.records[ShardOf(key)], key)
	}
	m.mu.Unlock()

	m.memory.Remove(ascending(keys))
}

func (m *modelledMemory) Get(key Key) ([]uint64, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.records[ShardOf(key)][key], nil
}

func (m *modelledMemory) Scan(first, _ uint64, f func(Key, []uint64)) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for key, words := range m.records[ShardOf(Key{first})] {
		f(key, words)
	}
	return nil
}

// check compares lookups and scans with the model. keys must include every key ever written.
func (m *modelledMemory) check(t *rapid.T, keys []Key) {
	var block rules.Block
	for batch := range slices.Chunk(keys, rules.BlockSize) {
		m.memory.GetBatch(batch, &block)
		for i, key := range batch {
			want := m.records[ShardOf(key)][key]
			checkGet(t, m.memory, key, want)
			if !slices.Equal(block.Records[i], want) {
				t.Fatalf("GetBatch(%x) = %x, want %x", key, block.Records[i], want)
			}
		}
	}

	total := 0
	scanner := m.memory.NewScanner()
	for shard, want := range m.records {
		got, visits := map[Key][]uint64{}, 0
		for key, words := range scanner.Shard(shard) {
			got[key] = words
			visits++
		}
		if visits != len(want) || !maps.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("Shard(%d) yielded %d records: %x, want %x", shard, visits, got, want)
		}
		total += len(want)
	}

	if isEvicted := m.memory.evicted.Load() != nil; !isEvicted {
		m.checkCounts(t, total)
	}
}

// checkCounts verifies Len, and that each word of the arena is free, dead or reachable.
func (m *modelledMemory) checkCounts(t *rapid.T, records int) {
	if got := m.memory.Len(); got != records {
		t.Fatalf("Len = %d, want %d", got, records)
	}

	var reachable uint64
	for shard, records := range m.records {
		if table := tableRef(m.memory.shards[shard].table.Load()); table != 0 {
			_, words := table.block()
			reachable += words
		}
		for _, words := range records {
			reachable += uint64(keyWords + len(words))
		}
	}

	a := m.memory.arena
	free := uint64(a.chunkRest.end - a.chunkRest.at + a.runRest.end - a.runRest.at)
	if live := a.used.Load() - a.dead.Load() - free; live != reachable {
		t.Fatalf("arena has %d live words, want %d (the reachable words)", live, reachable)
	}
}

func TestRemoveAgainstMap(t *testing.T) {
	// The keys of the last shard have the same tag and the last slot as their home, so their probes
	// wrap around.
	var keys []Key
	for n := range uint64(30) {
		keys = append(keys, keyInShard(0, n), keyInShard(1, n), Key{1<<64 - 1, n << tagBits})
	}
	someKeys := rapid.SliceOfN(rapid.SampledFrom(keys), 0, len(keys))

	testrapid.Check(t, func(t *rapid.T) {
		m := newModelledMemory()
		defer m.memory.arena.close()

		var version uint64
		for range 10 {
			for _, key := range someKeys.Draw(t, "put") {
				version++
				m.put(key, versioned(key, version))
			}
			m.remove(someKeys.Draw(t, "removed"))
			m.check(t, keys)

			switch isDue := rapid.IntRange(0, 9).Draw(t, "eviction") == 9; {
			case isDue && m.memory.evicted.Load() == nil:
				m.memory.Evict(m)
			case isDue:
				if err := m.memory.Reload(t.Context(), &m.writers); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// longRecord returns a large fixed-length record derived from key, so that a few hundred records
// fill several chunks.
func longRecord(key Key) []uint64 {
	const length = 2000
	return slices.Repeat([]uint64{key[1] | 1}, length)
}

// racedRemovals is a fixture for reads concurrent with removals. It holds permanent keys, and
// repeatedly adds and removes other keys in the same shards.
type racedRemovals struct {
	*modelledMemory
	kept    []Key
	removed atomic.Pointer[[]Key] // the keys of the last complete round
}

const racedShards = 4

func newRacedRemovals() *racedRemovals {
	r := &racedRemovals{modelledMemory: newModelledMemory()}
	r.removed.Store(new([]Key))
	for n := range uint64(40) {
		key := keyInShard(n%racedShards, n)
		r.kept = append(r.kept, key)
		r.put(key, versioned(key, 1))
	}
	return r
}

// round puts some new records, and removes them in several calls.
func (r *racedRemovals) round(number, records uint64) {
	var keys []Key
	for n := range records {
		key := keyInShard(n%racedShards, (number+1)<<32|n)
		keys = append(keys, key)
		r.put(key, longRecord(key))
	}

	for some := range slices.Chunk(keys, 8) {
		r.remove(some)
	}
	r.removed.Store(&keys)
}

// wrongRead describes the first read that misses a permanent record or finds a removed record. It
// returns "" if all reads are correct.
func (r *racedRemovals) wrongRead() string {
	removed := *r.removed.Load()
	var block rules.Block
	r.memory.GetBatch(r.kept, &block)
	for i, key := range r.kept {
		if !intact(key, block.Records[i]) {
			return "GetBatch() missed a stored record"
		}
		if !intact(key, r.memory.Get(key, &block.Buffers[i])) {
			return "Get() missed a stored record"
		}
	}
	for _, key := range removed {
		if r.memory.Get(key, &block.Buffers[0]) != nil {
			return "Get() returned a removed record"
		}
	}

	kept := 0
	scanner := r.memory.NewScanner()
	for key, words := range scanner.Shard(0) {
		switch {
		case intact(key, words):
			kept++
		case slices.Contains(removed, key) || !slices.Equal(words, longRecord(key)):
			return "scan returned a removed or corrupt record"
		}
	}
	if kept != len(r.kept)/racedShards {
		return "scan missed a stored record"
	}
	return ""
}

// startReaders starts goroutines that verify reads until the test ends.
func (r *racedRemovals) startReaders(t *testing.T) {
	t.Helper()
	var readers sync.WaitGroup
	t.Cleanup(readers.Wait)
	for range 2 {
		readers.Go(func() {
			for t.Context().Err() == nil {
				if wrong := r.wrongRead(); wrong != "" {
					t.Error(wrong)
					return
				}
			}
		})
	}
}

func TestReadsDuringRemovals(t *testing.T) {
	r := newRacedRemovals()
	r.startReaders(t)

	const rounds = 40
	for number := range uint64(rounds) {
		r.round(number, 8)
	}
	if !chunksAreMapped {
		return
	}

	// A large round also trims chunks.
	r.round(rounds, 1500)
	if r.memory.arena.trimmed.Load() == 0 {
		t.Error("got 0 trimmed chunks after a large removal, want at least 1")
	}
}

func TestRemovalsDuringEvictions(t *testing.T) {
	r := newRacedRemovals()
	r.startReaders(t)

	var done atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for number := uint64(0); !done.Load(); number++ {
			r.round(number, 8)
		}
	})

	for range 20 {
		r.memory.Evict(r)
		if err := r.memory.Reload(t.Context(), &r.writers); err != nil {
			t.Error(err)
		}
	}
	done.Store(true)
	writer.Wait()

	if got := r.memory.Len(); got != len(r.kept) {
		t.Errorf("Len() = %d, want %d", got, len(r.kept))
	}
}

func TestRemoveReturnsMemory(t *testing.T) {
	if !chunksAreMapped {
		t.Skip("chunks on the Go heap are never returned")
	}

	const chunks, bytesOfChunk = 8, chunkWords * 8
	m := newTestMemory(t)
	var keys []Key
	for n := uint64(0); m.arena.bytes() < chunks*bytesOfChunk; n++ {
		keys = append(keys, nthKey(n))
		m.Put(nthKey(n), longRecord(nthKey(n)))
	}

	// Allow two extra chunks: the active chunk isn't freed, and the last sweep may be incomplete.
	m.Remove(ascending(keys))
	if got := m.arena.bytes() / bytesOfChunk; got > spareChunks+2 {
		t.Errorf("%d of %d chunks are resident after removing all records, want at most %d",
			got, chunks, spareChunks+2)
	}

	// On Linux, pages that were returned to the OS read as zeros.
	if runtime.GOOS == "linux" {
		returned := 0
		for _, c := range *m.arena.chunks.Load() {
			if *c == (chunk{}) {
				returned++
			}
		}
		if want := chunks - m.arena.bytes()/bytesOfChunk; returned != want {
			t.Errorf("%d chunks were returned to the OS, want %d", returned, want)
		}
	}

	for _, key := range keys {
		m.Put(key, longRecord(key))
	}
	for _, key := range keys {
		checkGet(t, m, key, longRecord(key))
	}
	mapped := len(*m.arena.chunks.Load())
	if mapped > chunks+1 || m.arena.bytes() != mapped*bytesOfChunk {
		t.Errorf("reinserted records use %d chunks (%d resident bytes), want at most %d, all "+
			"resident", mapped, m.arena.bytes(), chunks+1)
	}
}

func TestRemoveShrinksTable(t *testing.T) {
	m := newTestMemory(t)
	var keys []Key
	for n := range uint64(5000) {
		keys = append(keys, keyInShard(0, n))
		m.Put(keyInShard(0, n), []uint64{1})
	}

	const left = 100
	m.Remove(ascending(keys[left:]))
	if slots := tableRef(m.shards[0].table.Load()).slots(); slots > 2*left {
		t.Errorf("table with %d records has %d slots, want at most %d", left, slots, 2*left)
	}
}

func TestScannerReadsShardSnapshot(t *testing.T) {
	m := newTestMemory(t)
	var keys []Key
	for n := range uint64(10) {
		keys = append(keys, keyInShard(0, n))
		m.Put(keys[n], versioned(keys[n], 1))
	}

	var got []Key
	for key, words := range m.NewScanner().Shard(0) {
		m.Remove(ascending(keys))
		m.Put(key, versioned(key, 2))
		if !slices.Equal(words, versioned(key, 1)) {
			t.Errorf("record of %x changed during the scan, want version 1", key)
		}
		got = append(got, key)
	}
	if !slices.Equal(ascending(got), ascending(keys)) {
		t.Errorf("Shard(0) yielded keys %x, want %x", got, keys)
	}
}
