package store

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// recordBytesPerCacheByte is the ratio of record memory to additional block cache. The ledger's
// bloom filters and indexes grow with the number of ids, and a read that misses them in the cache
// has to load them before its data block.
const recordBytesPerCacheByte = 10

// blockCache is a ledger's resizable block cache.
type blockCache struct {
	blocks *pebble.Cache

	mu    sync.Mutex
	extra int // the size beyond cacheBytes
}

// resize adds change bytes to the extra size, clamped to [0, limit], and returns the total size.
//
// Pebble can't resize a cache, but it subtracts reservations from the capacity, so a negative
// reservation enlarges the cache. Creating a huge cache and reserving most of it wouldn't work:
// Pebble would use four shards per CPU, each possibly too small for a bloom filter.
func (c *blockCache) resize(change, limit int) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Resize in large steps: Pebble rounds each shard's share, so small steps would accumulate
	// rounding errors.
	const step = 1 << 20
	extra := max(0, c.extra+min(change, limit-c.extra)) / step * step
	if extra != c.extra {
		c.blocks.Reserve(c.extra - extra)
		c.extra = extra
	}
	return cacheBytes + extra
}

// ResizeCache resizes the ledger's block cache, and returns its size in bytes: 40 MiB plus up to a
// tenth of the records' memory. spareBytes is the memory that the process can currently spare. If
// it is negative, the cache shrinks. Call ResizeCache periodically: records grow, and a restored
// state starts with the minimum size.
func (s *Store) ResizeCache(spareBytes int) (size int, err error) {
	err = s.withState(func(st *state) error {
		// Use only half the spare memory. Without cgo, blocks live on the Go heap, where GC
		// overhead may double their footprint.
		size = st.ledger.cache.resize(spareBytes/2, st.memory.Bytes()/recordBytesPerCacheByte)
		return nil
	})
	return size, err
}
