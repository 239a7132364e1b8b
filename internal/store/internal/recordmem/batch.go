package recordmem

import (
	"sync/atomic"

	"github.com/consentd/consentd/internal/rules"
)

// Batched lookup of records.
//
// A lookup has two dependent cache misses: the slot, then the block. Sequential lookups therefore
// wait for one miss after another. GetBatch first touches the slots of all keys, then their blocks,
// and only then reads them, so that the CPU overlaps about two dozen misses.
//
// GetBatch follows Get's protocol, interleaved across keys: load the version, look up the slot,
// copy the block, and reload the version. Only reads for other keys occur between these steps, so
// each record was current at some point during the call. Special cases, such as tag collisions and
// concurrent puts, fall back to Get.

// lineWords is the number of words in a cache line.
const lineWords = 8

// GetBatch stores the result of Get for each of up to rules.BlockSize keys.
func (m *Memory) GetBatch(keys []Key, into *rules.Block) {
	var (
		versions [rules.BlockSize]uint64
		found    [rules.BlockSize]slot
		space    [2 * rules.BlockSize]*uint64
	)
	keys = keys[:min(len(keys), rules.BlockSize)]
	for i := range keys {
		versions[i] = m.shards[ShardOf(keys[i])].version.Load()
	}

	// Prefetch the slots. Many probes continue into the next cache line, so prefetch that line too.
	words := space[:0]
	for i := range keys {
		table := tableRef(m.shards[ShardOf(keys[i])].table.Load())
		if slots := m.slotsOf(table); len(slots) > 0 {
			first := home(keys[i], len(slots))
			further := min(first+lineWords-1, len(slots)-1)
			words = append(words, &slots[first], &slots[further])
		}
	}
	prefetch(words)

	// Prefetch both ends of each block, because it may span cache lines.
	words = space[:0]
	for i := range keys {
		found[i] = m.probe(keys[i])
		block := m.arena.words(found[i].block())
		if found[i] != 0 && len(block) > 0 {
			words = append(words, &block[0], &block[len(block)-1])
		}
	}
	prefetch(words)

	for i := range keys {
		into.Records[i] = m.readFound(keys[i], versions[i], found[i], &into.Buffers[i])
	}
}

// prefetch loads words, so that they are in the cache when they are read. It does nothing else, so
// that as many loads as possible fit into the CPU's reorder buffer.
func prefetch(words []*uint64) {
	for _, word := range words {
		atomic.LoadUint64(word)
	}
}

// probe returns the first slot in key's probe sequence with a matching tag, or 0 if there is none.
func (m *Memory) probe(key Key) slot {
	slots := m.slotsOf(tableRef(m.shards[ShardOf(key)].table.Load()))
	if len(slots) == 0 {
		return 0
	}

	position := home(key, len(slots))
	want := tag(key)
	for range slots {
		if s := slot(atomic.LoadUint64(&slots[position])); s == 0 || s.tag() == want {
			return s
		}

		position++
		if position == len(slots) {
			position = 0
		}
	}
	return 0
}

// readFound completes a lookup, given the first slot that matches key's tag and the shard version
// loaded before that slot.
func (m *Memory) readFound(key Key, version uint64, found slot, buf *rules.Buffer) []uint64 {
	var words []uint64
	if found != 0 {
		block := m.arena.words(found.block())
		if !blockHasKey(block, key) {
			// Another key has the same tag, or the block was reused.
			return m.Get(key, buf)
		}
		words = copyRecord(block[keyWords:], buf)
	}

	// After Evict, a miss isn't conclusive. Fall back to Get, which reads from the Source.
	if found == 0 && m.evicted.Load() != nil {
		return m.Get(key, buf)
	}

	// A concurrent put into the shard invalidates both a hit and a miss.
	if m.shards[ShardOf(key)].version.Load() != version {
		return m.Get(key, buf)
	}
	return words
}
