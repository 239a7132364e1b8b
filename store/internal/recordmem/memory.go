// Package recordmem keeps the current record of every subject outside the Go heap. Readers take no
// lock. Records are sequences of words, which this package doesn't interpret.
package recordmem

import (
	"fmt"
	"iter"
	"runtime"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/consentd/consentd/consent"
)

// Key is a subject's pseudonym. The index relies on its uniform distribution.
type Key = consent.Pseudonym

const (
	// MaxRecordWords is the length of the longest record.
	MaxRecordWords = 1<<lengthBits - 1

	// keyWords is the number of words before the record in a block.
	keyWords = 2

	_ = uint(MaxRecordWords - consent.MaxRecordWords) // compile-time check: every record fits
)

// Memory maps keys to records. All its methods are safe for concurrent use.
//
// # Why not a map
//
// The obvious way is a map[Key]*Record under a sync.RWMutex. It has three problems at ten million
// subjects. The garbage collector follows ten million pointers in every cycle. RLock writes to a
// cache line that all readers share, so readers on many cores wait for each other, and all of them
// wait for a writer that was preempted while it held the lock. A Go map of values without pointers
// isn't scanned, but its size still counts: at GOGC=100 the heap may grow to twice the records
// before a collection starts, and a record that outgrows its space leaves garbage behind.
//
// # Structure
//
// An arena of 4 MiB chunks, mapped outside the Go heap, holds blocks of words. A block is the key's
// two words and the record. The index has 4,096 shards by the key's top bits. Each is an
// open-addressing table in the same arena, with one word for a record: 16 bits of the key, 14 of
// length, 34 of location (128 GiB). A lookup touches a slot and a block: two cache misses.
//
// # Invariants
//
//  1. A block or table that a shard refers to is never written. A put writes a new block, then
//     publishes it by one store to the slot. A table changes only by such stores. A larger table
//     is built separately, then published by one store to the shard.
//  2. Every publication is followed by an increment of the shard's version. Only after that are
//     the replaced words released for reuse.
//  3. Chunks stay readable while the memory is reachable. A reader checks every location and
//     length that it read from the arena against the chunks before it uses them.
//  4. Remove and Evict replace whole tables. So a table has no tombstones, and a probe ends at the
//     first empty slot.
//  5. Readers and writers access all words of the arena atomically.
//  6. In a chunk that is being swept, only the lengths of dead blocks are written. The chunk
//     becomes empty only when all of it is dead. A step of a sweep excludes puts, so every block
//     that it finds is published or dead.
//
// # Why a reader never returns a wrong record
//
// A reader loads the version, looks up, copies, and loads the version again. Suppose that it copied
// a word written after the word's earlier content was released. By 2, the version was incremented
// before that release. By 5, the reader has observed a store that came after the increment, so it
// sees the increment. Then either the second load differs from the first, or the first load already
// came after the increment, and so after the publication that made the block unreachable. If the
// loads are equal, the copy is, by 1, one published record. The same holds for an absent record. If
// the loads differ, the reader tries again.
//
// This is a seqlock without a write-in-progress state. A publication is a single store, so a writer
// that is preempted during a put delays no reader. A reader retries only if a put into its shard
// completed while it copied a record. After maxReadTries attempts, it takes the shard's mutex.
type Memory struct {
	arena   *arena
	evicted atomic.Pointer[eviction] // nil while all records are in the arena
	shards  [Shards]shard

	sourceErr atomic.Pointer[error] // the result of Err

	putLock sync.RWMutex // held shared by puts, exclusively by a step of a sweep
	unswept region       // the rest of the chunk being swept
}

// New returns an empty Memory, which is unmapped when it is garbage collected.
func New() *Memory {
	m := &Memory{arena: newArena()}
	// A reader keeps the memory reachable until it has read the last word and, after that, the
	// shard's version. Only then are the chunks unmapped.
	runtime.AddCleanup(m, (*arena).close, m.arena)
	return m
}

// Get returns a copy of key's record, or nil if there is none. The copy is stored in buf if it
// fits, and allocated otherwise.
func (m *Memory) Get(key Key, buf *consent.Buffer) []uint64 {
	s := &m.shards[ShardOf(key)]
	for range maxReadTries {
		version := s.version.Load()
		words := m.lookup(s, key, buf)
		if words == nil {
			if evicted := m.evicted.Load(); evicted != nil {
				return m.getFromSource(evicted, key)
			}
		}
		if s.version.Load() == version {
			return words
		}
	}

	// Every attempt raced with a put, so fall back to the writers' mutex.
	s.mu.Lock()
	words := m.lookup(s, key, buf)
	evicted := m.evicted.Load()
	s.mu.Unlock()

	if words == nil && evicted != nil {
		return m.getFromSource(evicted, key)
	}
	return words
}

// Put replaces the record of key. words has 1 to 16,383 words. Puts can run concurrently with each
// other and with reads; puts into the same shard exclude each other.
func (m *Memory) Put(key Key, words []uint64) {
	if len(words) == 0 || len(words) > MaxRecordWords {
		panic(fmt.Sprintf("store: invalid record length %d: must be 1 to %d words",
			len(words), MaxRecordWords))
	}

	m.putLock.RLock()
	at := m.arena.write(key, words)
	m.publish(key, makeSlot(key, len(words), at))
	m.putLock.RUnlock()

	// Amortize the sweeping over all puts.
	m.compact(sweepWords * uint64(keyWords+len(words)))
}

// Len returns the number of subjects. During puts and after Evict it is approximate.
func (m *Memory) Len() int {
	if evicted := m.evicted.Load(); evicted != nil {
		return evicted.records
	}

	n := 0
	for i := range m.shards {
		n += int(m.shards[i].count.Load())
	}
	return n
}

// Bytes returns the resident memory, including free space in the arena.
func (m *Memory) Bytes() int {
	return m.arena.bytes() + int(unsafe.Sizeof(*m)) + int(unsafe.Sizeof(*m.arena))
}

// Each calls f for every record until f returns false. The words are valid only during the call.
// Each shard is read as a consistent snapshot, but concurrent puts may be missed. f may call Get
// and Put.
func (m *Memory) Each(f func(key Key, words []uint64) bool) {
	scanner := m.NewScanner()
	for number := range Shards {
		for key, words := range scanner.Shard(number) {
			if !f(key, words) {
				return
			}
		}
	}
}

// Scanner copies one shard at a time into a private buffer, so that a slow caller doesn't block
// puts.
type Scanner struct {
	memory *Memory
	blocks []uint64 // length-prefixed blocks
}

// NewScanner returns a scanner for one goroutine.
func (m *Memory) NewScanner() *Scanner { return &Scanner{memory: m} }

// Shard returns a consistent snapshot of the given shard's records, in no particular order. They
// are valid until the next call.
func (s *Scanner) Shard(number int) iter.Seq2[Key, []uint64] {
	s.blocks = s.memory.copyShard(number, s.blocks)
	return func(yield func(Key, []uint64) bool) {
		for rest := s.blocks; len(rest) > 0; {
			length := rest[0]
			block := rest[1 : 1+length]
			rest = rest[1+length:]

			if !yield(Key{block[0], block[1]}, block[keyWords:]) {
				return
			}
		}
	}
}
