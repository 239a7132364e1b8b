package recordmem

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/rules"
)

// shardedSource is a fake Source that serves version 1 of each key's record.
type shardedSource struct {
	keys    []Key
	byShard [Shards][]Key
	err     error
}

// newSourceAndMemory returns a Source and a Memory that hold the same records.
func newSourceAndMemory(t *testing.T, records uint64) (*shardedSource, *Memory) {
	t.Helper()
	source, m := &shardedSource{}, newTestMemory(t)
	for i := range records {
		key := nthKey(i)
		source.keys = append(source.keys, key)
		source.byShard[ShardOf(key)] = append(source.byShard[ShardOf(key)], key)
		m.Put(key, versioned(key, 1))
	}
	return source, m
}

func (s *shardedSource) Get(key Key) ([]uint64, error) {
	if s.err != nil || !slices.Contains(s.byShard[ShardOf(key)], key) {
		return nil, s.err
	}
	return versioned(key, 1), nil
}

func (s *shardedSource) Scan(first, last uint64, f func(Key, []uint64)) error {
	for _, key := range s.byShard[ShardOf(Key{first})] {
		if s.err == nil && first <= key[0] && key[0] <= last {
			f(key, versioned(key, 1))
		}
	}
	return s.err
}

// missingRead returns the name of the first read method that fails to find all keys, or "" if all
// methods succeed.
func missingRead(m *Memory, keys []Key) string {
	var block rules.Block
	for batch := range slices.Chunk(keys, rules.BlockSize) {
		m.GetBatch(batch, &block)
		for i, key := range batch {
			if !intact(key, block.Records[i]) {
				return "GetBatch"
			}
			if !intact(key, m.Get(key, &block.Buffers[i])) {
				return "Get"
			}
		}
	}

	found := 0
	m.Each(func(key Key, words []uint64) bool {
		found++
		return intact(key, words)
	})
	if found != len(keys) {
		return "Each"
	}
	return ""
}

func TestEvictAndReload(t *testing.T) {
	source, m := newSourceAndMemory(t, 3000)
	check := func(when string) {
		t.Helper()
		if read := missingRead(m, source.keys); read != "" {
			t.Errorf("%s: %s() did not return all records", when, read)
		}
		if m.Len() != len(source.keys) || m.Err() != nil {
			t.Errorf("%s: Len() = %d, Err() = %v, want %d, nil",
				when, m.Len(), m.Err(), len(source.keys))
		}
		checkGet(t, m, nthKey(1<<40), nil)
	}

	first := (*m.arena.chunks.Load())[0]
	m.Evict(source)
	if m.arena.bytes() != 0 || chunksAreMapped && *first != (chunk{}) {
		t.Errorf("arena has %d bytes after Evict(), want 0 and all chunks freed", m.arena.bytes())
	}
	check("evicted")

	m.Put(source.keys[0], versioned(source.keys[0], 1))
	check("after a put")

	if err := m.Reload(t.Context(), new(sync.Mutex)); err != nil {
		t.Fatal(err)
	}
	source.err = errors.New("the source is read")
	check("reloaded")
}

func TestReadsDuringEvictions(t *testing.T) {
	source, m := newSourceAndMemory(t, 500)
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for !done.Load() {
				if read := missingRead(m, source.keys); read != "" {
					t.Errorf("%s() did not return all records during concurrent evictions", read)
					return
				}
			}
		})
	}

	for range 50 {
		m.Evict(source)
		if err := m.Reload(t.Context(), new(sync.Mutex)); err != nil {
			t.Error(err)
		}
	}
	done.Store(true)
	readers.Wait()
}

func TestFailedSourceIsReported(t *testing.T) {
	for name, read := range map[string]func(*Memory){
		"Get":      func(m *Memory) { m.Get(nthKey(0), new(rules.Buffer)) },
		"GetBatch": func(m *Memory) { m.GetBatch([]Key{nthKey(0)}, new(rules.Block)) },
		"Each":     func(m *Memory) { m.Each(func(Key, []uint64) bool { return true }) },
	} {
		source, m := newSourceAndMemory(t, 1)
		source.err = errors.New("the disk has failed")
		m.Evict(source)
		read(m)
		if !errors.Is(m.Err(), source.err) {
			t.Errorf("Err() after %s = %v, want %v", name, m.Err(), source.err)
		}
	}
}
