package cache

import (
	"math/bits"
	"sync/atomic"

	"github.com/dgraph-io/ristretto/v2"
)

// evictingStore is a ristretto cache, which decides which entries to keep, with exact accounting of
// its memory.
type evictingStore struct {
	*ristretto.Cache[uint64, entry]
	doorkeeper doorkeeper
	fixedBytes int64 // bytes that don't depend on the entries

	queued   atomic.Int64 // entries in ristretto's queue
	entries  atomic.Int64
	bytes    atomic.Int64 // of the entries themselves
	evicted  atomic.Uint64
	rejected atomic.Uint64
}

const (
	// entryOverhead is ristretto's memory for an entry beside the entry itself: 64 bytes for a slot
	// in a map of values and 18 in a map of costs, in maps that are between two fifths and four
	// fifths full. TestMemoryStaysWithinLimit measures it.
	entryOverhead = 158
	// typicalEntryBytes is the size of an entry with four consents, with its overhead.
	typicalEntryBytes = 96 + entryOverhead
	// ristrettoFixedBytes is ristretto's initial memory: a queue of 32,768 pointers, 256 maps, and
	// read buffers.
	ristrettoFixedBytes = 512 << 10

	countersPerEntry = 8 // at most, and at least half: the number is rounded down to a power of two
	counterBytes     = 4 // four rows of half a byte, and 16 bits of a Bloom filter

	maxQueued   = 1024 // queued entries aren't accounted for, and ristretto's own limit is 32,768
	bufferItems = 64   // recommended by ristretto
)

// newEvictingStore returns a store that takes maxBytes at most, everything included.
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
		Cost: func(e entry) int64 { // called once for each entry from ristretto's queue
			s.queued.Add(-1)
			s.entries.Add(1)
			s.bytes.Add(e.bytes())
			return e.bytes() + entryOverhead
		},
		OnExit: func(e entry) { // called for each entry that was replaced, evicted or rejected
			if e.first != nil {
				s.entries.Add(-1)
				s.bytes.Add(-e.bytes())
			}
		},
		OnEvict:  func(*ristretto.Item[entry]) { s.evicted.Add(1) },
		OnReject: func(*ristretto.Item[entry]) { s.rejected.Add(1) },
	})
	return s, err
}

// floorPowerOfTwo returns the largest power of two that is at most n.
func floorPowerOfTwo(n int64) int64 { return 1 << (bits.Len64(uint64(n)) - 1) }

// put offers an entry to ristretto, which may reject it. After the first eviction, only a newer
// version of a held entry gets so far, or one whose hash the doorkeeper has just seen.
func (s *evictingStore) put(hash uint64, e entry) {
	if s.evicted.Load() > 0 {
		_, held := s.GetTTL(hash)
		if !held && !s.doorkeeper.seen(hash) {
			s.rejected.Add(1)
			return
		}
	}
	if s.queued.Add(1) > maxQueued || !s.Set(hash, e, 0) {
		s.queued.Add(-1)
		s.rejected.Add(1)
	}
}

// doorkeeper admits a key when it is seen for the second time within a short period, like the
// doorkeeper of the TinyLFU paper. Without it, ristretto evicts one rare entry for another all the
// time on a skewed stream: it admits a key that isn't rarer than one of five sampled entries, and
// most keys are equally rare.
type doorkeeper []atomic.Uint32

// seen reports whether the hash was the last one in its slot, and stores it there.
func (d doorkeeper) seen(hash uint64) bool {
	tag := uint32(hash >> 32)
	return d[(hash>>8)&uint64(len(d)-1)].Swap(tag) == tag
}
