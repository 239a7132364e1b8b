package recordmem

import (
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/internal/rules"
)

// Shards is the number of index shards.
const Shards = 1 << shardBits

const (
	shardBits = 12

	lengthBits = 14
	tagBits    = 64 - lengthBits - locationBits

	// maxReadTries is the number of lock-free read attempts before a reader takes the shard's
	// mutex. An attempt fails if it races with a put to the same shard.
	maxReadTries = 16

	minTable         = 16 // minimum number of slots in a table
	tableHeaderWords = keyWords
)

// shard is one partition of the index. It is padded to a cache line to avoid false sharing.
type shard struct {
	version atomic.Uint64 // seqlock version; incremented after each published change
	table   atomic.Uint64 // a tableRef
	count   atomic.Uint64 // the number of records
	mu      sync.Mutex    // held by writers, and by readers after maxReadTries attempts
	_       [32]byte
}

// ShardOf returns the index of key's shard: the key's top bits. Keys in ascending big-endian byte
// order have ascending shards.
func ShardOf(key Key) int { return int(key[0] >> (64 - shardBits)) }

// home returns the slot where the probe for key starts in a table of n slots. It scales the key
// bits below the shard's bits to the table, so n doesn't have to be a power of two.
func home(key Key, n int) int {
	hi, _ := bits.Mul64(key[0]<<shardBits, uint64(n))
	return int(hi)
}

// tag returns the key bits that are stored in a slot. They are independent of the bits that select
// the shard and the home slot.
func tag(key Key) uint64 { return key[1] % (1 << tagBits) }

// slot is an entry of a table: tag, record length in words, and location of the block. A record has
// at least one word, so 0 is an empty slot.
type slot uint64

func makeSlot(key Key, length int, at location) slot {
	return slot(tag(key)<<(64-tagBits) | uint64(length)<<locationBits | uint64(at))
}

func (s slot) tag() uint64 { return uint64(s) >> (64 - tagBits) }

// block returns the location and the length of the slot's block, which includes the key.
func (s slot) block() (at location, words uint64) {
	return location(s % (1 << locationBits)), keyWords + uint64(s)>>locationBits%(1<<lengthBits)
}

// tableRef is a table's location and number of slots, in one word that is read atomically.
type tableRef uint64

func makeTableRef(at location, slots int) tableRef {
	return tableRef(uint64(slots)<<locationBits | uint64(at))
}

func (t tableRef) slots() int { return int(t >> locationBits) }

// block returns the location and size of the table's memory. The size includes two header words,
// stored where a record's block has its key: the length, as in a freed block, and the shard number.
func (t tableRef) block() (at location, words uint64) {
	return location(t % (1 << locationBits)), tableHeaderWords + uint64(t>>locationBits)
}

// shouldGrow reports whether a table with count records must grow before the next one is added. At
// a load of 7/8, a probe for an absent key visits some 30 slots, four consecutive cache lines.
func (t tableRef) shouldGrow(count uint64) bool {
	n := uint64(t.slots())
	return count >= n-n/8
}

// grownSize returns the number of slots of the next larger table. Growth by a quarter keeps the
// index between 9.1 and 11.4 bytes a record; doubling would need 9 to 18. Shards start with
// different sizes, so that they don't all grow at the same time.
func (t tableRef) grownSize(shard int) int {
	if t == 0 {
		return minTable + shard%4
	}
	return t.slots() + t.slots()/4
}

// slotsOf returns the slots of a table. It returns none for a shard that has no table yet.
func (m *Memory) slotsOf(t tableRef) []uint64 {
	block := m.arena.words(t.block())
	if block == nil {
		return nil
	}
	return block[tableHeaderWords:]
}

// find returns the position of key's slot and its block. If key is absent, it returns the position
// of the empty slot where the probe ended, and nil.
//
// If the reader races with puts, slots may have any content. find then returns an arbitrary result,
// but stays within the arena and visits each slot at most once.
func (m *Memory) find(slots []uint64, key Key) (position int, block []uint64) {
	position = home(key, len(slots))
	want := tag(key)
	for range slots {
		s := slot(atomic.LoadUint64(&slots[position]))
		if s == 0 {
			return position, nil
		}

		// Comparing the tag first avoids a cache miss for most non-matching keys.
		if s.tag() == want {
			if block := m.arena.words(s.block()); blockHasKey(block, key) {
				return position, block
			}
		}

		position++
		if position == len(slots) {
			position = 0
		}
	}
	return position, nil
}

// blockHasKey reports whether the block, which may be nil, holds key's record.
func blockHasKey(block []uint64, key Key) bool {
	return len(block) > keyWords &&
		atomic.LoadUint64(&block[0]) == key[0] && atomic.LoadUint64(&block[1]) == key[1]
}

// lookup returns a copy of key's record. The copy is valid only if the shard's version is unchanged
// across the call.
func (m *Memory) lookup(s *shard, key Key, buf *rules.Buffer) []uint64 {
	_, block := m.find(m.slotsOf(tableRef(s.table.Load())), key)
	if block == nil {
		return nil
	}
	return copyRecord(block[keyWords:], buf)
}

// copyRecord copies a record into buf, or into a new slice if it doesn't fit.
func copyRecord(record []uint64, buf *rules.Buffer) []uint64 {
	words := buf[:]
	if len(record) > len(words) {
		words = make([]uint64, len(record))
	}
	words = words[:len(record)]

	for i := range words {
		words[i] = atomic.LoadUint64(&record[i])
	}
	return words
}

// publish points key's slot at an already written block.
func (m *Memory) publish(key Key, entry slot) {
	s := &m.shards[ShardOf(key)]
	s.mu.Lock()
	defer s.mu.Unlock()

	slots := m.slotsOf(tableRef(s.table.Load()))
	if position, block := m.find(slots, key); block != nil {
		m.replace(s, &slots[position], entry)
		return
	}

	if t := tableRef(s.table.Load()); t.shouldGrow(s.count.Load()) {
		slots = m.grow(s, t, ShardOf(key))
	}

	atomic.StoreUint64(&slots[emptySlot(slots, key)], uint64(entry))
	s.count.Add(1)
	s.version.Add(1)
}

// replace publishes a slot and releases its previous block. The version must change in between:
// otherwise a reader could copy reused words, and not notice.
func (m *Memory) replace(s *shard, target *uint64, entry slot) {
	old := slot(*target)
	atomic.StoreUint64(target, uint64(entry))
	s.version.Add(1)
	m.arena.release(old.block())
}

// grow replaces a shard's table with a larger one, and returns its slots.
func (m *Memory) grow(s *shard, old tableRef, number int) []uint64 {
	next, slots := m.newTable(number, old.grownSize(number))

	for _, entry := range m.slotsOf(old) {
		if entry != 0 {
			m.insertEntry(slots, slot(entry))
		}
	}

	m.replaceTable(s, next)
	return slots
}

// newTable allocates an empty table for the given shard, and returns it with its slots.
func (m *Memory) newTable(number, slots int) (tableRef, []uint64) {
	n := uint64(tableHeaderWords + slots)
	if n > chunkWords-reservedWords {
		panic(fmt.Sprintf("store: record memory is full: shard %d holds %d ids; split the "+
			"tenants over several clusters",
			number, m.shards[number].count.Load()))
	}

	// The allocation may be recycled memory, so it must be cleared.
	at := m.arena.alloc(n)
	block := m.arena.words(at, n)
	for i := range block {
		atomic.StoreUint64(&block[i], 0)
	}

	atomic.StoreUint64(&block[0], n)
	atomic.StoreUint64(&block[1], uint64(number))
	return makeTableRef(at, slots), block[tableHeaderWords:]
}

// replaceTable swaps in a prebuilt table. Like replace, it publishes first, then increments the
// version, and only then releases the old memory.
func (m *Memory) replaceTable(s *shard, next tableRef) {
	old := tableRef(s.table.Load())
	s.table.Store(uint64(next))
	s.version.Add(1)
	if old != 0 {
		m.arena.releaseRun(old.block())
	}
}

// emptySlot returns the first empty slot in key's probe sequence. Tables are never full.
func emptySlot(slots []uint64, key Key) int {
	i := home(key, len(slots))
	for slots[i] != 0 {
		i++
		if i == len(slots) {
			i = 0
		}
	}
	return i
}

// copyShard returns a consistent snapshot of a shard as length-prefixed blocks. It reuses dst.
func (m *Memory) copyShard(number int, dst []uint64) []uint64 {
	for range maxReadTries {
		if blocks, ok := m.appendBlocks(dst[:0], number); ok {
			return blocks
		}
	}

	// Every attempt raced with a put, so fall back to the writers' mutex.
	s := &m.shards[number]
	s.mu.Lock()
	defer s.mu.Unlock()
	blocks, _ := m.appendBlocks(dst[:0], number)
	return blocks
}

// appendBlocks appends a shard's records as length-prefixed blocks. It returns false if it raced
// with a put. It checks the version after every block, so that it stops early in a recycled table.
func (m *Memory) appendBlocks(dst []uint64, number int) ([]uint64, bool) {
	s := &m.shards[number]
	start := len(dst)
	version := s.version.Load()
	slots := m.slotsOf(tableRef(s.table.Load()))
	for i := range slots {
		entry := slot(atomic.LoadUint64(&slots[i]))
		if entry == 0 {
			continue
		}

		block := m.arena.words(entry.block())
		dst = append(dst, uint64(len(block)))
		for j := range block {
			dst = append(dst, atomic.LoadUint64(&block[j]))
		}
		if s.version.Load() != version {
			return dst, false
		}
	}

	if evicted := m.evicted.Load(); evicted != nil {
		return m.appendFromSource(dst[:start], evicted, number), true
	}
	return dst, s.version.Load() == version
}
