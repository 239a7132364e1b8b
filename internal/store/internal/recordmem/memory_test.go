package recordmem

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// newTestMemory returns a Memory that is closed when the test ends.
func newTestMemory(tb testing.TB) *Memory {
	tb.Helper()
	m := New()
	tb.Cleanup(func() { m.arena.close() })
	return m
}

// versioned returns a self-verifying record. The first word is the version, and the length and
// other words are derived from the key and version.
func versioned(key Key, version uint64) []uint64 {
	words := make([]uint64, 1+mix(key[0]^version)%60)
	words[0] = version
	for i := 1; i < len(words); i++ {
		words[i] = mix(key[0] ^ key[1] ^ version + uint64(i))
	}
	return words
}

// intact reports whether words are a versioned record of key.
func intact(key Key, words []uint64) bool {
	return len(words) > 0 && slices.Equal(words, versioned(key, words[0]))
}

func checkGet(tb rapid.TB, m *Memory, key Key, want []uint64) {
	tb.Helper()
	var buf rules.Buffer
	if got := m.Get(key, &buf); !slices.Equal(got, want) {
		tb.Fatalf("Get(%x) mismatch (-want +got):\n%s", key, cmp.Diff(want, got))
	}
}

func TestMemoryKeepsRecords(t *testing.T) {
	for _, length := range []int{1, 2, 10, 47, 48, 49, 200, MaxRecordWords} {
		t.Run(fmt.Sprint(length), func(t *testing.T) {
			m := newTestMemory(t)
			key, words := nthKey(1), make([]uint64, length)
			for i := range words {
				words[i] = mix(uint64(i))
			}
			checkGet(t, m, key, nil)
			m.Put(key, words)
			checkGet(t, m, key, words)
			checkGet(t, m, nthKey(2), nil)
			m.Put(key, words[:1])
			checkGet(t, m, key, words[:1])
			if m.Len() != 1 {
				t.Errorf("Len() after two puts of the same key = %d, want 1", m.Len())
			}
		})
	}
}

func TestMemoryReturnsPrivateCopies(t *testing.T) {
	m := newTestMemory(t)
	words := []uint64{1, 2, 3}
	m.Put(nthKey(1), words)
	words[0] = 9
	var buf, other rules.Buffer
	got := m.Get(nthKey(1), &buf)
	m.Put(nthKey(1), []uint64{7, 7, 7})
	m.Get(nthKey(1), &other)
	if diff := cmp.Diff([]uint64{1, 2, 3}, got); diff != "" {
		t.Errorf("a record read earlier changed (-want +got):\n%s", diff)
	}
}

func TestMemoryRefusesLengthsItCannotHold(t *testing.T) {
	for _, length := range []int{0, MaxRecordWords + 1} {
		t.Run(fmt.Sprint(length), func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Errorf("Put(%d words) did not panic", length)
				}
			}()
			newTestMemory(t).Put(nthKey(1), make([]uint64, length))
		})
	}
}

// TestMemoryDistinguishesSimilarKeys puts keys with the same shard, home slot and tag. Only their
// blocks differ.
func TestMemoryDistinguishesSimilarKeys(t *testing.T) {
	m := newTestMemory(t)
	const n = 100
	alike := func(i uint64) Key { return Key{0xabc << 52, i << tagBits} }
	for i := range uint64(n) {
		m.Put(alike(i), []uint64{i + 1})
	}
	for i := range uint64(n) {
		checkGet(t, m, alike(i), []uint64{i + 1})
	}
	checkGet(t, m, alike(n), nil)
	checkGet(t, m, Key{0xabc<<52 | 1, 0}, nil)
}

func TestMemoryGrows(t *testing.T) {
	m := newTestMemory(t)
	// All keys are in one shard, so its table grows as in a large memory, beyond the maximal length
	// of a record's block.
	const n = 20_000
	inShard := func(i uint64) Key { return Key{5<<52 | mix(i)>>shardBits, mix(^i)} }
	tables := map[uint64]bool{}
	for i := range uint64(n) {
		m.Put(inShard(i), versioned(inShard(i), i))
		tables[m.shards[5].table.Load()] = true
	}
	if len(tables) < 30 {
		t.Errorf("shard went through %d tables while growing, want at least 30", len(tables))
	}
	if m.Len() != n {
		t.Errorf("Len() = %d, want %d", m.Len(), n)
	}
	for i := range uint64(n) {
		checkGet(t, m, inShard(i), versioned(inShard(i), i))
		checkGet(t, m, inShard(n+i), nil)
	}
}

// TestGrowthIncrementsShardVersion checks that growing a table increments the shard's version. A
// reader may still be using the old table, whose memory can now be reused.
func TestGrowthIncrementsShardVersion(t *testing.T) {
	m := newTestMemory(t)
	m.Put(nthKey(1), []uint64{1})
	number := ShardOf(nthKey(1))
	s := &m.shards[number]
	before := s.version.Load()
	m.grow(s, tableRef(s.table.Load()), number)
	if s.version.Load() == before {
		t.Error("shard version is unchanged after grow(), want it incremented")
	}
	checkGet(t, m, nthKey(1), []uint64{1})
}

func TestShardsFollowKeyOrder(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		a, b := drawKey(t), drawKey(t)
		if inOrder(a, b) && ShardOf(a) > ShardOf(b) {
			t.Fatalf("keys %x < %x map to shards %d > %d, want shards in key order",
				a, b, ShardOf(a), ShardOf(b))
		}
	})
}

// drawKey draws keys that often share shards, home slots or tags.
func drawKey(t *rapid.T) Key {
	return Key{
		rapid.SampledFrom([]uint64{
			0, 1, 1 << 20, 7 << 52, 7<<52 | 1<<51, 1<<64 - 1, 1<<64 - 1<<52,
		}).Draw(t, "high"),
		rapid.SampledFrom([]uint64{0, 1, 2, 1 << 16, 1<<16 | 1, 1 << 40}).Draw(t, "low"),
	}
}

func TestMemoryAgreesWithMap(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		m := New()
		defer m.arena.close()
		model := map[Key][]uint64{}
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				key := drawKey(t)
				words := rapid.SliceOfN(rapid.Uint64(), 1, 70).Draw(t, "words")
				m.Put(key, words)
				model[key] = slices.Clone(words)
			},
			"get": func(t *rapid.T) {
				key := drawKey(t)
				checkGet(t, m, key, model[key])
			},
			"": func(t *rapid.T) {
				if m.Len() != len(model) {
					t.Fatalf("Len() = %d, want %d", m.Len(), len(model))
				}
			},
		})
		if diff := cmp.Diff(model, contents(m)); diff != "" {
			t.Fatalf("Each() mismatch (-want +got):\n%s", diff)
		}
	})
}

// contents returns all records visited by Each. If a key is visited twice, its records are
// concatenated so that the comparison fails.
func contents(m *Memory) map[Key][]uint64 {
	all := map[Key][]uint64{}
	m.Each(func(key Key, words []uint64) bool {
		all[key] = append(all[key], words...)
		return true
	})
	return all
}

func TestEachStopsEarly(t *testing.T) {
	m := newTestMemory(t)
	for i := range uint64(100) {
		m.Put(nthKey(i), []uint64{i})
	}
	calls := 0
	m.Each(func(Key, []uint64) bool { calls++; return calls < 3 })
	if calls != 3 {
		t.Errorf("Each() invoked the callback %d times, want 3", calls)
	}
}

// TestReadersSeeWholeRecords replaces a few records as fast as possible by records of other
// lengths, so that their blocks are recycled during reads. It also adds subjects to the same
// shards, so that their tables are recycled too.
func TestReadersSeeWholeRecords(t *testing.T) {
	m := newTestMemory(t)
	const subjects, puts = 8, 40_000
	hot := func(i uint64) Key { return Key{i%2<<52 | mix(i)>>shardBits, mix(^i)} }
	for i := range uint64(subjects) {
		m.Put(hot(i), versioned(hot(i), 0))
	}
	var written atomic.Bool
	var readers sync.WaitGroup
	for reader := range uint64(3) {
		readers.Go(func() {
			for i := reader; !written.Load() && !t.Failed(); i++ {
				checkWholeRecord(t, m, hot(i%subjects))
			}
		})
	}
	readers.Go(func() {
		for !written.Load() && !t.Failed() {
			checkEachWhole(t, m, subjects)
		}
	})
	for version := range uint64(puts) {
		key := hot(mix(version) % subjects)
		if version%50 == 0 {
			key = hot(subjects + version)
		}
		m.Put(key, versioned(key, version))
	}
	written.Store(true)
	readers.Wait()
}

func checkWholeRecord(t *testing.T, m *Memory, key Key) {
	t.Helper()
	var buf rules.Buffer
	if words := m.Get(key, &buf); !intact(key, words) {
		t.Errorf("Get(%x) = %x, want an intact record", key, words)
	}
}

func checkEachWhole(t *testing.T, m *Memory, atLeast int) {
	t.Helper()
	seen := map[Key]bool{}
	m.Each(func(key Key, words []uint64) bool {
		if seen[key] || !intact(key, words) {
			t.Errorf("Each() returned a duplicate or corrupt record for key %x: %x", key, words)
		}
		seen[key] = true
		return !t.Failed()
	})
	if len(seen) < atLeast && !t.Failed() {
		t.Errorf("Each() visited %d subjects, want at least %d", len(seen), atLeast)
	}
}

// TestReaderNeverMissesAcknowledgedPut reads records concurrently with a writer. Each read must
// return the acknowledged version or a later one.
func TestReaderNeverMissesAcknowledgedPut(t *testing.T) {
	m := newTestMemory(t)
	const subjects, puts = 500, 20_000
	key := func(version uint64) Key {
		return Key{3<<52 | mix(version%subjects)>>shardBits, version % subjects}
	}
	var acknowledged atomic.Uint64
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			var buf rules.Buffer
			for version := uint64(0); version < puts && !t.Failed(); {
				if version = acknowledged.Load(); version == 0 {
					continue
				}
				words := m.Get(key(version), &buf)
				if !intact(key(version), words) || words[0] < version {
					t.Errorf("Get() = %x, want an intact record of version %d or later",
						words, version)
				}
			}
		})
	}
	for version := uint64(1); version <= puts; version++ {
		m.Put(key(version), versioned(key(version), version))
		acknowledged.Store(version)
	}
	readers.Wait()
}

func TestParallelLoad(t *testing.T) {
	for _, load := range []struct {
		name   string
		worker func(key Key, workers int) int
	}{
		{"each worker its shards", func(key Key, workers int) int {
			return ShardOf(key) * workers / Shards
		}},
		{"all workers all shards", func(key Key, workers int) int {
			return int(key[1] % uint64(workers))
		}},
	} {
		t.Run(load.name, func(t *testing.T) {
			m := newTestMemory(t)
			const subjects, workers = 10_000, 4
			var group sync.WaitGroup
			for worker := range workers {
				group.Go(func() {
					for i := range uint64(subjects) {
						if key := nthKey(i); load.worker(key, workers) == worker {
							m.Put(key, versioned(key, i))
						}
					}
				})
			}
			group.Wait()
			if m.Len() != subjects {
				t.Errorf("Len() = %d, want %d", m.Len(), subjects)
			}
			for i := range uint64(subjects) {
				checkGet(t, m, nthKey(i), versioned(nthKey(i), i))
			}
		})
	}
}

// TestHostileSlots runs lookups on garbage slot values, such as a reader may see in a recycled
// table or shard. Lookups must not panic or read out of bounds.
func TestHostileSlots(t *testing.T) {
	m := newTestMemory(t)
	random := rand.New(rand.NewPCG(3, 4))
	for i := range uint64(1000) {
		m.Put(nthKey(i), versioned(nthKey(i), i))
	}
	hostile := []uint64{
		0, 1, 1<<64 - 1, 1 << 34, 1<<34 - 1, 1<<48 - 1, chunkWords - 1, chunkWords,
		1<<34 | (chunkWords - 1),
	}
	for range 10_000 {
		hostile = append(hostile, random.Uint64(), random.Uint64()>>uint(random.IntN(64)))
	}
	block := new(rules.Block)
	withTag := func(key Key, word uint64) uint64 {
		return uint64(makeSlot(key, 0, 0)) | word<<tagBits>>tagBits
	}
	for i, word := range hostile {
		key := nthKey(uint64(i % 1000))
		slots := m.slotsOf(tableRef(m.shards[ShardOf(key)].table.Load()))
		slots[home(key, len(slots))] = withTag(key, word)
		m.GetBatch([]Key{key}, block)
	}
	var buf rules.Buffer
	for i, word := range hostile {
		key := nthKey(uint64(i))
		own := withTag(key, word)
		m.find([]uint64{word, own, word, own}, key)
		var s shard
		s.table.Store(word)
		m.lookup(&s, key, &buf)
		m.readFound(key, 0, slot(word), &buf)
		m.shards[ShardOf(key)].table.Store(word)
		m.GetBatch([]Key{key}, block)
	}
}

// TestReadersNeedNoMutex checks that reads succeed while the shard's mutex is held, as when a
// writer is preempted during Put.
func TestReadersNeedNoMutex(t *testing.T) {
	m := newTestMemory(t)
	key := nthKey(1)
	m.Put(key, []uint64{1})
	s := &m.shards[ShardOf(key)]
	s.mu.Lock()
	defer s.mu.Unlock()
	checkGet(t, m, key, []uint64{1})
	if diff := cmp.Diff(map[Key][]uint64{key: {1}}, contents(m)); diff != "" {
		t.Errorf("Each() mismatch (-want +got):\n%s", diff)
	}
}

// TestReadersFallBackToTheMutex increments a shard's version continuously, as endless puts would.
// Readers must fall back to the mutex and finish.
func TestReadersFallBackToTheMutex(t *testing.T) {
	m := newTestMemory(t)
	words := make([]uint64, MaxRecordWords)
	m.Put(nthKey(1), words)
	s := &m.shards[ShardOf(nthKey(1))]
	var read atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for !read.Load() {
			s.version.Add(1)
		}
	})
	for range 20 {
		checkGet(t, m, nthKey(1), words)
		if n := len(contents(m)); n != 1 {
			t.Errorf("Each() visited %d subjects, want 1", n)
		}
	}
	read.Store(true)
	writer.Wait()
}

func TestGetAllocatesNothing(t *testing.T) {
	m := newTestMemory(t)
	var buf rules.Buffer
	for _, length := range []int{1, benchRecordWords, len(buf)} {
		m.Put(nthKey(1), make([]uint64, length))
		for name, key := range map[string]Key{"hit": nthKey(1), "miss": nthKey(2)} {
			if n := testing.AllocsPerRun(1000, func() { m.Get(key, &buf) }); n != 0 {
				t.Errorf("Get(%d words, %s) allocated %v times, want 0", length, name, n)
			}
		}
	}
}

// TestFootprint checks the memory use per subject, excluding fixed overhead and rounding to chunks.
// The sizes cover a full growth cycle of the tables.
func TestFootprint(t *testing.T) {
	m := newTestMemory(t)
	fixed := m.Bytes() + chunkWords*8
	words := make([]uint64, benchRecordWords)
	for i := 1; i <= 250_000; i++ {
		m.Put(nthKey(uint64(i)), words)
		if i < 200_000 || i%10_000 != 0 {
			continue
		}
		if each := (m.Bytes() - fixed) / i; each > 96+14 {
			t.Errorf("got %d bytes per subject with %d subjects, want at most %d", each, i, 96+14)
		}
	}
}

// inOrder reports whether a comes before b in big-endian byte order.
func inOrder(a, b Key) bool {
	bytes := func(k Key) string {
		return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, k[0]), k[1]))
	}
	return bytes(a) < bytes(b)
}
