package recordmem

import (
	"fmt"
	"sync"
	"sync/atomic"
)

const (
	chunkBits    = 19 // a chunk is 4 MiB: two huge pages
	chunkWords   = 1 << chunkBits
	locationBits = 34
	maxChunks    = 1 << (locationBits - chunkBits)

	// reservedWords keeps the first cache line unused, so that location 0 can act as nil.
	reservedWords = 8

	// minRunWords is the smallest leftover region that is added to the free list.
	minRunWords = 64

	// slack limits garbage (dead words) to 1/slack of the chunks in use. A tighter limit would cost
	// more copying: at 1/8, compaction already moves about five live words per word freed.
	slack = 8
)

// location is the position of a word in the arena, counted from the first word of the first chunk.
type location uint64

func (l location) chunk() int { return int(l >> chunkBits) }

type chunk [chunkWords]uint64

// region is a range of free words, [at, end). Allocating from it advances at.
type region struct{ at, end location }

// take allocates n words from the region. It returns false if they don't fit.
func (r *region) take(n uint64) (location, bool) {
	if uint64(r.end-r.at) < n {
		return 0, false
	}
	at := r.at
	r.at += location(n)
	return at, true
}

// arena allocates words in off-heap chunks. Chunks stay mapped until close, so every location that
// was ever allocated stays readable, though its content may have changed. All words are accessed
// atomically, even dead ones, because a reader that races with puts may still read them.
//
// A chunk is a sequence of blocks, each live or dead. A dead block stores its length in its first
// word, so that a sweep can walk the chunk. The length of a live block is in the index. Dead record
// blocks aren't reused individually: records change size, and per-size free lists would hold up to
// three times the live data. Instead, a sweep evacuates a chunk's live blocks, and the whole chunk
// is reused.
//
// Large dead blocks, such as outgrown index tables and chunk remainders, are called runs. They form
// a free list, linked through their second word, from which records are allocated first.
type arena struct {
	chunks atomic.Pointer[[]*chunk]
	used   atomic.Uint64 // words in non-empty chunks
	dead   atomic.Uint64 // dead words in non-empty chunks
	// trimmed counts the empty chunks whose memory has been released to the operating system.
	trimmed atomic.Int64

	mu          sync.Mutex
	chunkRest   region   // free space in the chunk being filled
	runRest     region   // free space in the block last taken from the free list
	runs        location // head of the free list
	deadByChunk []uint32 // the number of dead words in each chunk
	emptyChunks []int    // indexes of the empty chunks, trimmed ones first
	sweeping    int      // the chunk being swept, or -1
	retired     []*chunk // chunks from before a reset; unmapped by close
}

func newArena() *arena {
	a := &arena{sweeping: -1}
	a.chunks.Store(new([]*chunk))
	return a
}

// words returns n words at a location. It returns nil if they aren't within one chunk, which
// happens when the location was read from recycled memory.
func (a *arena) words(at location, n uint64) []uint64 {
	chunks := *a.chunks.Load()
	number, offset := uint64(at)>>chunkBits, uint64(at)%chunkWords
	if number >= uint64(len(chunks)) || offset+n > chunkWords {
		return nil
	}

	// Without this comparison, the compiler emits a nil check that reads the chunk's first word.
	// Chunks begin at multiples of 4 MiB, so these words evict each other from the CPU caches,
	// which adds a cache miss to each lookup.
	c := chunks[number]
	if c == nil {
		return nil
	}
	return c[offset : offset+n]
}

// write stores key and record in a new block.
func (a *arena) write(key Key, record []uint64) location {
	at := a.alloc(uint64(keyWords + len(record)))
	a.writeBlock(at, key, record)
	return at
}

// writeBlock stores key and record in an already allocated block.
func (a *arena) writeBlock(at location, key Key, record []uint64) {
	block := a.words(at, uint64(keyWords+len(record)))
	atomic.StoreUint64(&block[0], key[0])
	atomic.StoreUint64(&block[1], key[1])
	for i, word := range record {
		atomic.StoreUint64(&block[keyWords+i], word)
	}
}

// alloc returns the location of n words within one chunk. Their content is arbitrary.
func (a *arena) alloc(n uint64) location {
	a.mu.Lock()
	defer a.mu.Unlock()

	// Allocate from the free list first, because that space is otherwise wasted.
	if at, ok := a.runRest.take(n); ok {
		return at
	}
	if a.runs != 0 && n <= a.runLength() {
		a.beginNextRun()
		at, _ := a.runRest.take(n)
		return at
	}

	if at, ok := a.chunkRest.take(n); ok {
		return at
	}
	a.free(a.chunkRest)
	a.chunkRest = a.takeChunk()
	at, _ := a.chunkRest.take(n)
	return at
}

// beginNextRun pops a block off the free list into a.runRest, for the next allocations.
func (a *arena) beginNextRun() {
	leftover := a.runRest
	start := a.runs
	length := a.runLength()

	a.runRest = region{start, start + location(length)}
	a.deadByChunk[start.chunk()] -= uint32(length)
	a.dead.Add(-length)
	a.runs = a.nextRun(start)

	// Free the leftover last, because it may become the new head of the free list.
	a.free(leftover)
}

// release marks the n words of a record's block as dead.
func (a *arena) release(at location, n uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.markDead(region{at, at + location(n)})
}

// releaseRun frees the n words of an index table, and adds them to the free list as one block.
func (a *arena) releaseRun(at location, n uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pushRun(region{at, at + location(n)})
}

// free marks an unused region as dead, and adds it to the free list if it has at least minRunWords.
func (a *arena) free(r region) {
	if r.end-r.at >= minRunWords {
		a.pushRun(r)
	} else {
		a.markDead(r)
	}
}

// markDead marks the whole region as a single dead block.
func (a *arena) markDead(r region) {
	if r.at == r.end {
		return
	}
	n := uint64(r.end - r.at)
	atomic.StoreUint64(&a.words(r.at, n)[0], n)
	a.deadByChunk[r.at.chunk()] += uint32(n)
	a.dead.Add(n)
}

// pushRun marks r as dead and adds it to the free list. A region in the chunk being swept isn't
// added, because the sweep could miss a block allocated there.
func (a *arena) pushRun(r region) {
	a.markDead(r)
	if r.at.chunk() != a.sweeping {
		a.listRun(r.at)
	}
}

// listRun pushes a dead block onto the free list.
func (a *arena) listRun(at location) {
	atomic.StoreUint64(&a.words(at, 2)[1], uint64(a.runs))
	a.runs = at
}

// runLength returns the length in words of the first block in the free list.
func (a *arena) runLength() uint64 { return atomic.LoadUint64(&a.words(a.runs, 1)[0]) }

// nextRun returns the block that follows the given one in the free list, or 0.
func (a *arena) nextRun(at location) location {
	return location(atomic.LoadUint64(&a.words(at, 2)[1]))
}

// takeChunk returns an empty chunk, and maps a new chunk if there is none.
func (a *arena) takeChunk() region {
	if len(a.emptyChunks) == 0 {
		a.addChunk()
	}
	last := len(a.emptyChunks) - 1
	number := a.emptyChunks[last]
	a.emptyChunks = a.emptyChunks[:last]
	a.used.Add(chunkWords)
	a.trimmed.Store(min(a.trimmed.Load(), int64(last)))

	// Location 0 means none, so it is never allocated.
	r := chunkRegion(number)
	if number == 0 {
		a.markDead(region{0, reservedWords})
		r.at = reservedWords
	}
	return r
}

// addChunk maps another empty chunk. Running out of memory is fatal, as it is for the Go heap: a
// replica that dropped a record would give wrong answers.
func (a *arena) addChunk() {
	chunks := *a.chunks.Load()
	number := len(chunks)
	if number == maxChunks {
		panic(fmt.Sprintf("store: record memory is full: %d chunks of %d bytes are in use; "+
			"split the tenants over several clusters", maxChunks, chunkWords*8))
	}
	mapped, err := mapChunk()
	if err != nil {
		panic(fmt.Sprintf("store: out of memory after allocating %d bytes for records: %v; "+
			"add memory or raise the process's memory limit", number*chunkWords*8, err))
	}

	// Readers of the old slice never read beyond its length, so appending in place is safe.
	chunks = append(chunks, mapped)
	a.chunks.Store(&chunks)
	a.deadByChunk = append(a.deadByChunk, 0)
	a.emptyChunks = append(a.emptyChunks, number)
}

func chunkRegion(number int) region {
	return region{location(number) << chunkBits, location(number+1) << chunkBits}
}

// spareChunks is the number of empty chunks that stay resident. Steady updates free and allocate
// chunks at about the same rate, so keeping spares avoids repeated page faults.
const spareChunks = 2

// trim returns the pages of the empty chunks beyond spareChunks to the operating system. Otherwise
// a replica that has deleted records would still refuse writes for lack of memory. The caller holds
// a.mu.
func (a *arena) trim() {
	chunks := *a.chunks.Load()
	for int(a.trimmed.Load()) < len(a.emptyChunks)-spareChunks {
		trimChunk(chunks[a.emptyChunks[a.trimmed.Load()]])
		a.trimmed.Add(1)
	}
}

func (a *arena) bytes() int {
	return max(0, len(*a.chunks.Load())-int(a.trimmed.Load())) * chunkWords * 8
}

// reset makes the arena empty, and returns its former chunks. They stay readable until close.
func (a *arena) reset() []*chunk {
	a.mu.Lock()
	defer a.mu.Unlock()

	chunks := *a.chunks.Swap(new([]*chunk))
	if chunksAreMapped {
		a.retired = append(a.retired, chunks...)
	}

	a.used.Store(0)
	a.dead.Store(0)
	a.trimmed.Store(0)
	a.chunkRest = region{}
	a.runRest = region{}
	a.runs = 0
	a.deadByChunk = nil
	a.emptyChunks = nil
	a.sweeping = -1
	return chunks
}

// close unmaps all chunks. The arena must not be used afterward.
func (a *arena) close() {
	a.reset()
	for _, c := range a.retired {
		unmapChunk(c)
	}
	a.retired = nil
}
