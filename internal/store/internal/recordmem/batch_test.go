package recordmem

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// TestBatchAgreesWithGet compares GetBatch with Get for colliding, distinct, known and unknown
// keys.
func TestBatchAgreesWithGet(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		m := New()
		defer m.arena.close()
		alike := func() Key {
			return Key{7<<52 | 1, rapid.Uint64Range(0, 40).Draw(t, "alike") << tagBits}
		}
		draw := func() Key {
			if rapid.Bool().Draw(t, "is alike") {
				return alike()
			}
			return drawKey(t)
		}
		for range rapid.IntRange(0, 60).Draw(t, "puts") {
			m.Put(draw(), rapid.SliceOfN(rapid.Uint64(), 1, 70).Draw(t, "words"))
		}
		var keys []Key
		for range rapid.IntRange(0, rules.BlockSize).Draw(t, "keys") {
			keys = append(keys, draw())
		}
		block := new(rules.Block)
		m.GetBatch(keys, block)
		for i, key := range keys {
			var buf rules.Buffer
			if diff := cmp.Diff(m.Get(key, &buf), []uint64(block.Records[i])); diff != "" {
				t.Fatalf("record %d of %d (key %x) mismatch (-Get +GetBatch):\n%s",
					i, len(keys), key, diff)
			}
		}
	})
}

// TestBatchIsNeverTornOrStale runs GetBatch on one shard concurrently with Put. No record may be
// torn, or older than the last version acknowledged before the call.
func TestBatchIsNeverTornOrStale(t *testing.T) {
	m := newTestMemory(t)
	const subjects, puts = rules.BlockSize, 5_000
	key := func(n uint64) Key { return Key{3<<52 | mix(n%subjects)>>shardBits, n % subjects} }
	var acknowledged atomic.Uint64
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			block, keys := new(rules.Block), make([]Key, rules.BlockSize)
			for version := uint64(0); version < puts && !t.Failed(); {
				version = acknowledged.Load()
				for i := range keys {
					keys[i] = key(version + uint64(i))
				}
				m.GetBatch(keys, block)
				for i, record := range block.Records[:] {
					// Compute the subject's latest version that is known to be acknowledged.
					before := version + uint64(i)
					if i > 0 {
						before -= min(before, subjects)
					}
					if words := []uint64(record); before > 0 &&
						(!intact(keys[i], words) || words[0] < before) {
						t.Errorf("GetBatch(%x) = %x, want an intact record of version %d or later",
							keys[i], words, before)
					}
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

// TestBatchRetriesAfterPut calls readFound with stale slots, read before a Put to the same shard. A
// stale slot may be empty or point to any block.
func TestBatchRetriesAfterPut(t *testing.T) {
	m := newTestMemory(t)
	key, words := nthKey(1), versioned(nthKey(1), 1)
	before := m.shards[ShardOf(key)].version.Load()
	m.Put(key, words)
	other := versioned(key, 2)
	for name, found := range map[string]slot{
		"nothing":                  0,
		"another block of the key": makeSlot(key, len(other), m.arena.write(key, other)),
	} {
		var buf rules.Buffer
		if diff := cmp.Diff(words, m.readFound(key, before, found, &buf)); diff != "" {
			t.Errorf("readFound(stale slot pointing to %s) mismatch (-want +got):\n%s", name, diff)
		}
	}
}

// TestBatchFallsBackToTheMutex reads while a shard's version changes continuously.
func TestBatchFallsBackToTheMutex(t *testing.T) {
	m := newTestMemory(t)
	words := versioned(nthKey(1), 1)
	m.Put(nthKey(1), words)
	s := &m.shards[ShardOf(nthKey(1))]
	var read atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for !read.Load() {
			s.version.Add(1)
		}
	})
	block := new(rules.Block)
	for range 100 {
		m.GetBatch([]Key{nthKey(1), nthKey(2)}, block)
		if diff := cmp.Diff(words, []uint64(block.Records[0])); diff != "" ||
			block.Records[1] != nil {
			t.Errorf("GetBatch() mismatch (-want +got):\n%s\nunknown key = %x, want nil",
				diff, block.Records[1])
		}
	}
	read.Store(true)
	writer.Wait()
}

func TestBatchAllocatesNothing(t *testing.T) {
	m := newTestMemory(t)
	keys := make([]Key, rules.BlockSize)
	for i := range keys {
		keys[i] = nthKey(uint64(i))
		if i%3 > 0 {
			m.Put(keys[i], make([]uint64, benchRecordWords))
		}
	}
	block := new(rules.Block)
	if n := testing.AllocsPerRun(100, func() { m.GetBatch(keys, block) }); n != 0 {
		t.Errorf("GetBatch(%d keys) allocated %v times, want 0", len(keys), n)
	}
}
