package recordmem

import "sync/atomic"

// Loader bulk-loads a Memory in ascending key order, before any other access. No two loaders may
// share a shard. It builds each shard's table once, whereas puts would grow it about fifteen times,
// and it allocates space for many records at once.
type Loader struct {
	memory *Memory
	shard  int    // the current shard
	keys   []Key  // keys added to the current shard
	slots  []slot // parallel to keys
	free   region // unused part of the current allocation
}

const (
	// loaderWords is the number of words that a loader allocates at once.
	loaderWords = 4096
	// maxSharedWords is the largest block that is placed in a loaderWords allocation. It limits the
	// space wasted at the end of each allocation.
	maxSharedWords = loaderWords / 64
)

// NewLoader returns a loader for m.
func NewLoader(m *Memory) *Loader { return &Loader{memory: m} }

// Put adds a record. Its key must be greater than the previous one.
func (l *Loader) Put(key Key, words []uint64) {
	if n := ShardOf(key); n != l.shard {
		l.finishShard()
		l.shard = n
	}
	l.keys = append(l.keys, key)
	l.slots = append(l.slots, makeSlot(key, len(words), l.write(key, words)))
}

// write stores key and record in a new block.
func (l *Loader) write(key Key, words []uint64) location {
	n := uint64(keyWords + len(words))
	if n > maxSharedWords {
		return l.memory.arena.write(key, words)
	}

	at, ok := l.free.take(n)
	if !ok {
		l.freeSpace()
		start := l.memory.arena.alloc(loaderWords)
		l.free = region{start, start + loaderWords}
		at, _ = l.free.take(n)
	}

	l.memory.arena.writeBlock(at, key, words)
	return at
}

// finishShard builds and publishes the table of the current shard.
func (l *Loader) finishShard() {
	if len(l.keys) == 0 {
		return
	}
	s := &l.memory.shards[l.shard]
	s.mu.Lock()
	defer s.mu.Unlock()

	// Size the table as if the records had been added with Put, which checks for growth before
	// inserting (hence count-1).
	count := uint64(len(l.keys))
	var sized tableRef
	for sized.shouldGrow(count - 1) {
		sized = makeTableRef(0, sized.grownSize(l.shard))
	}

	table, slots := l.memory.newTable(l.shard, sized.slots())
	for i, key := range l.keys {
		atomic.StoreUint64(&slots[emptySlot(slots, key)], uint64(l.slots[i]))
	}
	s.count.Store(count)
	l.memory.replaceTable(s, table)

	l.keys, l.slots = l.keys[:0], l.slots[:0]
}

// Finish publishes the remaining records. The loader's Put must not be called afterward.
func (l *Loader) Finish() {
	l.finishShard()
	l.freeSpace()
}

// freeSpace returns the unused space to the arena.
func (l *Loader) freeSpace() {
	l.memory.arena.mu.Lock()
	defer l.memory.arena.mu.Unlock()
	l.memory.arena.free(l.free)
	l.free = region{}
}
