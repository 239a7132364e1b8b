package recordmem

import (
	"context"
	"math"
	"sync"
)

// A replica that installs a snapshot may not have enough memory for two states. It therefore evicts
// the old records before loading the new ones, and serves reads from disk in the meantime.
//
// Dropping the memory and refusing reads would be riskier: every reader would have to check for
// that state, because a missing record can allow what an opt-out forbids. The garbage collector
// would also free the chunks only after the slowest reader, which may be a full scan.
//
// A concurrent reader must not mistake an evicted record for an absent one. Evict sets the Source
// before it empties a shard, and Reload clears it only after refilling all shards. On a miss, a
// reader checks whether a Source is set, and then rechecks the shard's version counter. If there is
// no Source and the version is unchanged, the record is really absent.

// Source is the backing store of a Memory. A record must be in the source before it is put.
type Source interface {
	// Get returns a copy of key's record, or nil if there is none.
	Get(key Key) ([]uint64, error)
	// Scan calls f for each record whose key starts with a uint64 in [first, last]. The slice
	// passed to f is valid only during the call.
	Scan(first, last uint64, f func(key Key, words []uint64)) error
}

// eviction is the state of a Memory that reads from its Source.
type eviction struct {
	source  Source
	records int // the result of Len before the eviction
}

// Evict returns the memory of all records to the operating system. From then on, all reads go to
// source, including those in progress. Err reports the source's errors.
func (m *Memory) Evict(source Source) {
	// Free the chunks outside the lock, so that puts aren't blocked meanwhile.
	for _, c := range m.detachChunks(source) {
		freeChunk(c)
	}
}

// detachChunks empties the index and the arena. It returns the chunks that were in use.
func (m *Memory) detachChunks(source Source) []*chunk {
	m.putLock.Lock()
	defer m.putLock.Unlock()

	m.evicted.Store(&eviction{source: source, records: m.Len()})
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		s.table.Store(0)
		s.count.Store(0)
		s.version.Add(1)
		s.mu.Unlock()
	}

	m.unswept = region{}
	return m.arena.reset()
}

// Reload reverses Evict. It loads one shard at a time while holding the writers lock, which must
// exclude changes to the source. After an error, the Memory stays evicted.
func (m *Memory) Reload(ctx context.Context, writers sync.Locker) error {
	evicted := m.evicted.Load()
	for number := range Shards {
		if err := ctx.Err(); err != nil {
			return err
		}

		writers.Lock()
		err := evicted.scanShard(number, m.Put)
		writers.Unlock()
		if err != nil {
			return err
		}
	}

	m.evicted.Store(nil)
	return nil
}

// Err returns the first error from the source after Evict, which means that a read may have missed
// records. A caller that gets no record must check Err before treating it as absent.
func (m *Memory) Err() error {
	if err := m.sourceErr.Load(); err != nil {
		return *err
	}
	return nil
}

// noteErr keeps the first error for Err. err may be nil.
func (m *Memory) noteErr(err error) {
	if err != nil {
		m.sourceErr.CompareAndSwap(nil, &err)
	}
}

// getFromSource returns key's record from the source. It takes no buffer, because a buffer that is
// passed to an interface would escape to the heap in every Get.
func (m *Memory) getFromSource(evicted *eviction, key Key) []uint64 {
	words, err := evicted.source.Get(key)
	m.noteErr(err)
	return words
}

// appendFromSource is like appendBlocks, but reads the shard from the source.
func (m *Memory) appendFromSource(dst []uint64, evicted *eviction, number int) []uint64 {
	m.noteErr(evicted.scanShard(number, func(key Key, words []uint64) {
		dst = append(dst, uint64(keyWords+len(words)), key[0], key[1])
		dst = append(dst, words...)
	}))
	return dst
}

// scanShard calls f for the source's records in the given shard.
func (e *eviction) scanShard(number int, f func(Key, []uint64)) error {
	first := uint64(number) << (64 - shardBits)
	return e.source.Scan(first, first|math.MaxUint64>>shardBits, f)
}
