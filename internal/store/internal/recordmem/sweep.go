package recordmem

import (
	"fmt"
	"sync/atomic"
)

// sweepWords is the number of words swept per word written by a put. If one word in eight is dead,
// the sweep reclaims garbage twice as fast as puts create it, so it always catches up.
const sweepWords = 2 * slack

// needsCompaction reports whether there are more dead words than the arena allows.
func (a *arena) needsCompaction() bool { return a.dead.Load()*slack > a.used.Load() }

// startSweep selects the chunk with the most dead words, and removes its free space from the lists,
// so that nothing is allocated there until it is empty. It returns false if no chunk has enough
// dead words to be worth a sweep.
func (a *arena) startSweep() (region, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	number := a.chunkToSweep()
	if number < 0 {
		return region{}, false
	}
	a.sweeping = number

	if a.runRest.at.chunk() == number {
		a.markDead(a.runRest)
		a.runRest = region{}
	}
	a.unlistRunsOf(number)
	return chunkRegion(number), true
}

// chunkToSweep returns the chunk with the most dead words, or -1 if none is worth a sweep. It skips
// the chunk being filled, whose free space isn't formatted as a block.
func (a *arena) chunkToSweep() int {
	filling := -1
	if a.chunkRest.at != a.chunkRest.end {
		filling = a.chunkRest.at.chunk()
	}

	const minDeadWords = chunkWords / (2 * slack)
	best := -1
	for number, dead := range a.deadByChunk {
		if dead < minDeadWords || number == filling {
			continue
		}
		if best < 0 || dead > a.deadByChunk[best] {
			best = number
		}
	}
	return best
}

// unlistRunsOf removes a chunk's runs (contiguous ranges of free words) from the free list. The
// list is short, because allocations draw on it first.
func (a *arena) unlistRunsOf(number int) {
	run := a.runs
	a.runs = 0
	for run != 0 {
		next := a.nextRun(run)
		if run.chunk() != number {
			a.listRun(run)
		}
		run = next
	}
}

// endSweep marks the swept chunk as empty.
func (a *arena) endSweep() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.deadByChunk[a.sweeping] != chunkWords {
		panic("store: a swept chunk of the record memory still holds live words")
	}

	a.deadByChunk[a.sweeping] = 0
	a.emptyChunks = append(a.emptyChunks, a.sweeping)
	a.sweeping = -1
	a.trim()

	const minusChunk = ^uint64(chunkWords - 1) // -chunkWords in two's complement
	a.used.Add(minusChunk)
	a.dead.Add(minusChunk)
}

// compact advances the current sweep by the given number of words, and moves live blocks out of the
// chunk. It does nothing if the arena has few dead words, or if another put is in progress.
func (m *Memory) compact(words uint64) {
	if !m.arena.needsCompaction() || !m.putLock.TryLock() {
		return
	}
	defer m.putLock.Unlock()

	for walked := uint64(0); walked < words; {
		if m.unswept.at == m.unswept.end && !m.nextSweep() {
			return
		}
		n := m.evacuate(m.unswept.at)
		m.unswept.at += location(n)
		walked += n
	}
}

// nextSweep finishes the completed sweep, if any, and starts another if compaction is still
// worthwhile. It reports whether it started one.
func (m *Memory) nextSweep() (started bool) {
	if m.arena.sweeping >= 0 {
		m.arena.endSweep()
	}
	if !m.arena.needsCompaction() {
		return false
	}

	m.unswept, started = m.arena.startSweep()
	return started
}

// evacuate moves the block at the given location if it is live, and returns its length. A block is
// live if an index slot points to it (a record) or a shard does (a table). All other blocks are
// dead, and store their length in their first word.
func (m *Memory) evacuate(at location) uint64 {
	remaining := uint64(m.unswept.end - at)
	head := m.arena.words(at, min(keyWords, remaining))
	if len(head) < keyWords {
		return 1 // the last word of the chunk can only be a dead block
	}

	// Try the block as a record first, by looking up its first two words as a key.
	key := Key{head[0], head[1]}
	if n := m.moveRecord(key, at); n > 0 {
		return n
	}

	// The block is a table or dead, so its first word is its length. A table's second word is its
	// shard number.
	length := key[0]
	if number := head[1]; number < Shards {
		m.moveTable(int(number), at)
	}
	if length == 0 || length > remaining {
		panic(fmt.Sprintf("store: invalid block of %d words at %d: the record memory is damaged",
			length, at))
	}
	return length
}

// moveRecord moves key's record away from the given location, and returns the block's length. It
// returns 0 if the record isn't stored there.
func (m *Memory) moveRecord(key Key, from location) uint64 {
	s := &m.shards[ShardOf(key)]
	s.mu.Lock()
	defer s.mu.Unlock()

	slots := m.slotsOf(tableRef(s.table.Load()))
	position, block := m.find(slots, key)
	if block == nil {
		return 0
	}
	if at, _ := slot(slots[position]).block(); at != from {
		return 0
	}

	to := m.arena.write(key, block[keyWords:])
	m.replace(s, &slots[position], makeSlot(key, len(block)-keyWords, to))
	return uint64(len(block))
}

// moveTable moves the given shard's table if it is located at from.
func (m *Memory) moveTable(number int, from location) {
	s := &m.shards[number]
	s.mu.Lock()
	defer s.mu.Unlock()

	old := tableRef(s.table.Load())
	if at, _ := old.block(); old == 0 || at != from {
		return
	}

	next, slots := m.newTable(number, old.slots())
	for i, entry := range m.slotsOf(old) {
		atomic.StoreUint64(&slots[i], entry)
	}
	m.replaceTable(s, next)
}
