package cache

import (
	"math/bits"
	"sync/atomic"

	"github.com/dgraph-io/ristretto/v2"
)

// evictingStore wraps a ristretto cache with exact memory accounting.
type evictingStore struct {
	*ristretto.Cache[uint64, entry]
	doorkeeper doorkeeper
	fixedBytes int64 // memory overhead, independent of the number of entries

	queued   atomic.Int64 // entries in ristretto's queue
	entries  atomic.Int64
	bytes    atomic.Int64 // the size of the entries, without entryOverhead
	evicted  atomic.Uint64
	rejected atomic.Uint64
}

const (
	// entryOverhead is ristretto's memory overhead per entry: 64 bytes in a value map and 18 in a
	// cost map, at load factors between 0.4 and 0.8. TestMemoryStaysWithinLimit measures it.
	entryOverhead = 158
	// typicalEntryBytes is the size of an entry with four consents, with its overhead.
	typicalEntryBytes = 96 + entryOverhead
	// ristrettoFixedBytes is ristretto's initial memory: a queue of 32,768 pointers, 256 maps, and
	// read buffers.
	ristrettoFixedBytes = 512 << 10

	// Ristretto estimates key frequencies with up to countersPerEntry counters per entry, with the
	// total rounded down to a power of two. Each counter uses 4 bits in each of four sketch rows,
	// plus 16 bits in a Bloom filter.
	countersPerEntry = 8
	counterBytes     = 4

	// maxQueued limits the entries in ristretto's queue, because their memory isn't accounted for.
	// Ristretto's own limit is 32,768.
	maxQueued = 1024
	// minEntryBytes is the minimum memory budget for entries after a resize, even if the fixed-size
	// tables already exceed the new limit.
	minEntryBytes = 4 << 20
	// bufferItems is the value that ristretto recommends.
	bufferItems = 64
)

// newEvictingStore returns a store that uses at most maxBytes in total.
func newEvictingStore(maxBytes int64) (*evictingStore, error) {
	entries := maxBytes / typicalEntryBytes
	s := &evictingStore{doorkeeper: make(doorkeeper, floorPowerOfTwo(entries*4))}
	counters := floorPowerOfTwo(entries * countersPerEntry)
	s.fixedBytes = ristrettoFixedBytes + counters*counterBytes + 4*int64(len(s.doorkeeper))

	var err error
	s.Cache, err = ristretto.NewCache(&ristretto.Config[uint64, entry]{
		NumCounters:        counters,
		MaxCost:            maxBytes - s.fixedBytes,
		BufferItems:        bufferItems,
		IgnoreInternalCost: true,
		KeyToHash:          func(hash uint64) (uint64, uint64) { return hash, 0 },
		ShouldUpdate:       entry.replaces,
		Cost:               s.dequeued,
		OnExit:             s.removed,
		OnEvict:            func(*ristretto.Item[entry]) { s.evicted.Add(1) },
		OnReject:           func(*ristretto.Item[entry]) { s.rejected.Add(1) },
	})
	return s, err
}

// resize changes the store's limit, and clears a store that exceeds it. Eviction isn't enough,
// because it happens only on insertion, and Go maps never shrink. resize must not run concurrently
// with put.
func (s *evictingStore) resize(maxBytes int64) {
	s.Wait() // drain the queue, or Clear would count queued entries as removed
	s.UpdateMaxCost(max(maxBytes-s.fixedBytes, minEntryBytes))
	if s.RemainingCost() < 0 {
		s.Clear()
	}
}

// dequeued adds an entry to the size counters, and returns its cost. Ristretto calls it once for
// each entry that it takes from its queue.
func (s *evictingStore) dequeued(e entry) (cost int64) {
	s.queued.Add(-1)
	s.entries.Add(1)
	s.bytes.Add(e.bytes())
	return e.bytes() + entryOverhead
}

// removed accounts for an entry that ristretto has replaced, evicted or rejected. Ristretto may
// also pass the zero entry.
func (s *evictingStore) removed(e entry) {
	if e.first != nil {
		s.entries.Add(-1)
		s.bytes.Add(-e.bytes())
	}
}

// floorPowerOfTwo returns the largest power of two that is at most n.
func floorPowerOfTwo(n int64) int64 { return 1 << (bits.Len64(uint64(n)) - 1) }

// put offers an entry to ristretto, which may reject it.
func (s *evictingStore) put(hash uint64, e entry) {
	// Once the store is full, admit an uncached subject only if the doorkeeper has seen it
	// recently.
	if isFull := s.evicted.Load() > 0; isFull {
		_, held := s.GetTTL(hash) // unlike Get, GetTTL doesn't count as an access
		if !held && !s.doorkeeper.seen(hash) {
			s.rejected.Add(1)
			return
		}
	}

	queued := s.queued.Add(1)
	if queued > maxQueued || !s.Set(hash, e, 0) {
		s.queued.Add(-1)
		s.rejected.Add(1)
	}
}

// doorkeeper admits a key when it is seen for the second time within a short period, as in the
// TinyLFU paper. Ristretto alone admits any key that is at least as frequent as one of five sampled
// entries. In a skewed workload most keys are equally rare, so they would constantly evict each
// other.
type doorkeeper []atomic.Uint32

// seen records hash in its slot, and reports whether the slot already contained it.
func (d doorkeeper) seen(hash uint64) bool {
	// The lowest byte of a hash isn't uniform, so it is skipped: see key.hash.
	slot := (hash >> 8) & uint64(len(d)-1)
	tag := uint32(hash >> 32)
	return d[slot].Swap(tag) == tag
}
