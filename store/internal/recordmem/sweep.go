package recordmem

import (
	"fmt"
	"sync/atomic"
)

// sweepWords is the number of words that a sweep walks for each word that a put writes. With one
// dead word in eight, this frees twice as many words as the put made dead, so the sweep always
// catches up.
const sweepWords = 2 * slack

// needsCompaction reports whether there are more dead words than the arena allows.
func (a *arena) needsCompaction() bool { return a.dead.Load()*slack > a.used.Load() }

// startSweep selects the chunk with the most dead words, and removes its free space from the lists,
// so that nothing is allocated there until it is empty. It returns false if no chunk has enough
// dead words to be worth a sweep.
func (a *arena) startSweep() (region, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	best, filling := -1, -1
	if a.chunkRest.at != a.chunkRest.end {
		filling = a.chunkRest.at.chunk()
	}
	for number, dead := range a.deadByChunk {
		if dead >= chunkWords/(2*slack) && number != filling &&
			(best < 0 || dead > a.deadByChunk[best]) {
			best = number
		}
	}
	if best < 0 {
		return region{}, false
	}
	a.sweeping = best
	if a.runRest.at.chunk() == best {
		a.markDead(a.runRest)
		a.runRest = region{}
	}
	listed := a.runs // a short list, because allocations use runs first
	a.runs = 0
	for listed != 0 {
		next := a.nextRun(listed)
		if listed.chunk() != best {
			atomic.StoreUint64(&a.words(listed, 2)[1], uint64(a.runs))
			a.runs = listed
		}
		listed = next
	}
	return chunkRegion(best), true
}

// endSweep makes the swept chunk an empty one.
func (a *arena) endSweep() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.deadByChunk[a.sweeping] != chunkWords {
		panic("store: a swept chunk of the record memory still holds live words")
	}
	a.deadByChunk[a.sweeping] = 0
	a.emptyChunks = append(a.emptyChunks, a.sweeping)
	a.sweeping = -1
	a.used.Add(^uint64(chunkWords - 1))
	a.dead.Add(^uint64(chunkWords - 1))
}

// compact continues the current sweep by some words and moves live blocks out of the chunk. It does
// nothing if the arena has few dead words, or if another put is in progress.
func (m *Memory) compact(words uint64) {
	if !m.arena.needsCompaction() || !m.putLock.TryLock() {
		return
	}
	defer m.putLock.Unlock()
	for walked := uint64(0); walked < words; {
		if m.unswept.at == m.unswept.end {
			if m.arena.sweeping >= 0 {
				m.arena.endSweep()
			}
			if !m.arena.needsCompaction() {
				return
			}
			var ok bool
			if m.unswept, ok = m.arena.startSweep(); !ok {
				return
			}
		}
		n := m.evacuate(m.unswept.at)
		m.unswept.at += location(n)
		walked += n
	}
}

// evacuate moves the block at a location if it is live, and returns its length. The index
// determines that: a block is a record if its key's slot refers to it, and a table if its shard
// refers to it. All other blocks are dead and begin with their length.
func (m *Memory) evacuate(at location) uint64 {
	head := m.arena.words(at, min(keyWords, uint64(m.unswept.end-at)))
	if len(head) < keyWords {
		return 1
	}
	key := Key{head[0], head[1]}
	if n := m.moveRecord(key, at); n > 0 {
		return n
	}
	if number := head[1]; number < shardCount {
		m.moveTable(int(number), at)
	}
	if n := key[0]; n > 0 && n <= uint64(m.unswept.end-at) {
		return n
	}
	panic(fmt.Sprintf("store: invalid block of %d words at %d: the record memory is damaged",
		key[0], at))
}

// moveRecord moves key's record and returns its block's length, or 0 if it isn't at the location.
func (m *Memory) moveRecord(key Key, from location) uint64 {
	s := &m.shards[shardOf(key)]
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
