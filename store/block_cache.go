package store

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// recordBytesPerCacheByte is the memory of the records for which the block cache grows by a byte.
// The bloom filters and indexes of the ledger grow with the ids too. A read that misses them in the
// cache has to load them before its data block.
const recordBytesPerCacheByte = 10

// blockCache is the block cache of a ledger, with a size that can change.
type blockCache struct {
	blocks *pebble.Cache

	mu    sync.Mutex
	extra int // the size beyond cacheBytes
}

// resize changes the extra size by some bytes, within zero and a limit. It returns the new size.
//
// Pebble's caches have a fixed size, minus their reservations, so a negative reservation enlarges
// one. The obvious way is to create a huge cache, and to reserve most of it. But Pebble would give
// it four shards for each CPU, and a shard may then be too small for a bloom filter.
func (c *blockCache) resize(change, limit int) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Pebble rounds the share of each shard, so small steps would add up to an error.
	const step = 1 << 20
	extra := max(0, c.extra+min(change, limit-c.extra)) / step * step
	if extra != c.extra {
		c.blocks.Reserve(c.extra - extra)
		c.extra = extra
	}
	return cacheBytes + extra
}

// ResizeCache adapts the ledger's block cache to the records, and returns its size in bytes. The
// cache has 40 MiB, and up to a tenth of the records' memory more. spareBytes is the memory that
// the process can spare now. If it is negative, the cache shrinks. ResizeCache has to be called
// periodically, also because a restored state begins with the smallest cache.
func (s *Store) ResizeCache(spareBytes int) (size int, err error) {
	err = s.withState(func(st *state) error {
		// Without cgo the blocks are on the Go heap, where garbage may double their memory.
		size = st.ledger.cache.resize(spareBytes/2, st.memory.Bytes()/recordBytesPerCacheByte)
		return nil
	})
	return size, err
}
