package recordmem

import (
	"sync/atomic"
)

// Remove removes the records of the given keys, which must be in ascending order. Missing keys are
// ignored.
//
// It rebuilds the table of each affected shard, which avoids tombstones. The cost depends on the
// size of those shards, so callers should pass all keys of a shard at once.
func (m *Memory) Remove(keys []Key) {
	for len(keys) > 0 {
		end := 1
		for end < len(keys) && ShardOf(keys[end]) == ShardOf(keys[0]) {
			end++
		}

		// Like Put, do an amortized share of the compaction work.
		m.compact(sweepWords * m.removeFromShard(keys[:end]))
		keys = keys[end:]
	}
}

// removeFromShard removes keys of one shard, and returns the number of words that became dead.
func (m *Memory) removeFromShard(keys []Key) (dead uint64) {
	m.putLock.RLock()
	defer m.putLock.RUnlock()

	number := ShardOf(keys[0])
	s := &m.shards[number]
	s.mu.Lock()
	defer s.mu.Unlock()

	old := m.slotsOf(tableRef(s.table.Load()))
	removed := make(map[slot]bool, len(keys))
	for _, key := range keys {
		if position, block := m.find(old, key); block != nil {
			removed[slot(old[position])] = true
		}
	}
	if len(removed) == 0 {
		return 0
	}

	// Shrink the table if it would be more than half empty.
	left := s.count.Load() - uint64(len(removed))
	size := min(len(old), max(minTable, 2*int(left)))
	next, slots := m.newTable(number, size)
	for _, entry := range old {
		if entry != 0 && !removed[slot(entry)] {
			m.insertEntry(slots, slot(entry))
		}
	}
	s.count.Store(left)
	m.replaceTable(s, next)

	// It is now safe to free the removed records: replaceTable incremented the shard's version, so
	// concurrent readers detect the change.
	dead = uint64(len(old))
	for entry := range removed {
		at, words := entry.block()
		m.arena.release(at, words)
		dead += words
	}
	return dead
}

// insertEntry adds an existing record's slot to an unpublished table. It reads the key from the
// record's block, because the slot doesn't store the key bits that determine its position.
func (m *Memory) insertEntry(slots []uint64, entry slot) {
	block := m.arena.words(entry.block())
	atomic.StoreUint64(&slots[emptySlot(slots, Key{block[0], block[1]})], uint64(entry))
}
