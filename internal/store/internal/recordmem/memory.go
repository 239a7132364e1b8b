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

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Key is a subject's pseudonym. The index relies on its uniform distribution.
type Key = event.Pseudonym

const (
	// MaxRecordWords is the maximum record length, in words.
	MaxRecordWords = 1<<lengthBits - 1

	// keyWords is the number of words before the record in a block.
	keyWords = 2

	_ = uint(MaxRecordWords - rules.MaxRecordWords) // compile-time check: every record fits
)

// Memory maps keys to records. All its methods are safe for concurrent use.
//
// # Why not a map
//
// A map[Key]*Record under a sync.RWMutex has three problems at ten million subjects. The garbage
// collector follows ten million pointers per cycle. RLock writes to a shared cache line, so readers
// contend across cores. And a writer that is preempted while holding the lock blocks all readers. A
// pointer-free map isn't scanned, but still counts toward the heap size: at GOGC=100, the heap may
// grow to twice the size of the records, and a record that outgrows its space leaves garbage
// behind.
//
// # Structure
//
// Records live in an arena of 4 MiB chunks, mapped outside the Go heap. Each is stored in a block,
// after its two-word key. The index is split into 4,096 shards by the key's top bits. Each shard is
// an open-addressing table in the same arena, with a one-word slot per record: 16 bits of the key,
// 14 bits of length and 34 bits of location (enough for 128 GiB). A lookup costs two cache misses,
// one for the slot and one for the block.
//
// # Invariants
//
//  1. A published record block is never modified in place. A put writes a new block, then
//     publishes it with one store to the slot. Only such stores modify a table. A larger table
//     is built separately, then published with one store to the shard.
//  2. Every publication is followed by an increment of the shard's version. Only after that are
//     the replaced words released for reuse.
//  3. Chunks stay readable while the memory is reachable. A reader checks every location and
//     length that it read from the arena against the chunks before it uses them.
//  4. Remove and Evict replace whole tables, so a table has no tombstones, and a probe ends at the
//     first empty slot.
//  5. Readers and writers access all words of the arena atomically.
//  6. In a chunk that is being swept, only the lengths of dead blocks are written. The chunk
//     becomes empty only when all of it is dead. Puts wait during a sweep step, so every block
//     that it finds is published or dead.
//
// # Why a reader never returns a wrong record
//
// A reader loads the version, finds and copies the record, and reloads the version. Suppose that it
// copied a word that had been released and reused. By invariant 2, the version was incremented
// before that release. By invariant 5, the reader has observed a store that followed the increment,
// so it sees the increment too. Either the two loads differ, or the first already followed the
// increment, when the old block was no longer reachable. Equal loads therefore imply, by invariant
// 1, that the copy is a single published record. The same holds for a miss. If the loads differ,
// the reader retries.
//
// This is a seqlock without a write-in-progress state. A publication is a single store, so a writer
// that is preempted during a put delays no reader. A reader retries only if a put into its shard
// completed while it copied a record. After maxReadTries attempts, it takes the shard's mutex.
type Memory struct {
	arena   *arena
	evicted atomic.Pointer[eviction] // nil while all records are in the arena
	shards  [Shards]shard

	sourceErr atomic.Pointer[error] // returned by Err

	putLock sync.RWMutex // read-locked by puts, write-locked by each sweep step
	unswept region       // the rest of the chunk being swept
}

// New returns an empty Memory, which is unmapped when it is garbage collected.
func New() *Memory {
	m := &Memory{arena: newArena()}
	// The cleanup can't unmap chunks during a read: a reader's last access is to the shard's
	// version, which keeps m reachable.
	runtime.AddCleanup(m, (*arena).close, m.arena)
	return m
}

// Get returns a copy of key's record, or nil if there is none. The copy is stored in buf if it
// fits, and allocated otherwise.
func (m *Memory) Get(key Key, buf *rules.Buffer) []uint64 {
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

	// Each put does a share of the compaction work, in proportion to its size.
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
