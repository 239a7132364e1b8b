package cache

import (
	"math/bits"
	"sync/atomic"
)

// l1Table is a table of hot entries in front of ristretto, whose Get takes longer than the rest of
// a lookup. Each subject has two neighboring slots, which it shares with other subjects. Entries
// from the table are validated like entries from ristretto, so an outdated entry costs only time.
//
// One lookup in 32 bypasses the table, so that ristretto's policy still samples the accesses to hot
// subjects. An entry found in ristretto is promoted at once if one of its slots is free, and
// otherwise one time in 64: hot entries get in soon, and cold entries seldom evict them.
type l1Table struct {
	slots []slot
	shift int  // key.first >> shift is the slot index
	eager bool // for tests: never bypass the table, and promote on every hit
}

// slot holds an entry and the hash of its key. The hash and the entry's tag identify the subject.
// While the entry is being replaced, the hash is slotBusy. In an empty slot it is 0.
type slot struct {
	hash  atomic.Uint64
	first atomic.Pointer[uint64] // points to the start of the entry's data
}

const (
	// maxL1Slots keeps the table small enough to fit in the CPU cache. The table uses at most 2.5%
	// of Options.MaxBytes.
	maxL1Slots     = 1 << 16
	bytesPerL1Slot = 4 << 10 // one slot per this many bytes of Options.MaxBytes

	// l1SlotBytes estimates the memory per slot, including entries that the table keeps alive after
	// ristretto has evicted them. Entries larger than maxL1Entry bytes aren't promoted, which
	// limits the overshoot to 5% of the cache size.
	l1SlotBytes = 16 + 64
	maxL1Entry  = 256
)

func newL1Table(maxBytes int64) l1Table {
	n := min(floorPowerOfTwo(maxBytes/bytesPerL1Slot), maxL1Slots)
	return l1Table{slots: make([]slot, n), shift: 64 - bits.TrailingZeros64(uint64(n))}
}

func (t *l1Table) bytes() int64 { return l1SlotBytes * int64(len(t.slots)) }

// bypasses reports whether the n-th lookup skips the L1 table. One lookup in 32 does.
func (t *l1Table) bypasses(n uint64) bool { return !t.eager && scatter(n)>>59 == 0 }

// promotes reports whether the n-th lookup should copy e from ristretto to the L1 table.
func (t *l1Table) promotes(n uint64, k key, e entry) bool {
	if t.eager {
		return true
	}
	mayEvict := scatter(n)>>58 == 0 // true for one lookup in 64
	return (mayEvict || t.isFree(k)) && e.bytes() <= maxL1Entry
}

// slotOf returns the slot that holds a subject's entry. If there is none, it returns an empty slot
// or the subject's first slot. Both slots are in one cache line.
func (t *l1Table) slotOf(k key) *slot {
	i, hash := k.first>>t.shift, k.hash()
	first, second := &t.slots[i], &t.slots[i^1]
	inFirst, inSecond := first.hash.Load(), second.hash.Load()

	// Use the second slot if it already holds the subject, or if it is the only empty one.
	if inFirst != hash && (inSecond == hash || (inSecond == 0 && inFirst != 0)) {
		return second
	}
	return first
}

// isFree reports whether k's slot is empty or already holds an entry for k, possibly stale.
func (t *l1Table) isFree(k key) bool {
	hash := t.slotOf(k).hash.Load()
	return hash == 0 || hash == k.hash()
}

// scatter spreads consecutive numbers evenly (Fibonacci hashing), so that a periodic access pattern
// doesn't coincide with the sampling.
func scatter(n uint64) uint64 { return n * 0x9E3779B97F4A7C15 }

// slotBusy is the hash value that marks a slot whose entry is being replaced. A real key has this
// hash with probability 2^-64, and is then matched by its tag alone.
const slotBusy = 1

// get returns the entry for k, or the zero entry. It reads the slot's hash before and after loading
// the entry, to detect a concurrent replacement.
func (t *l1Table) get(k key) entry {
	s := t.slotOf(k)
	hash := k.hash()
	if s.hash.Load() != hash {
		return entry{}
	}

	first := s.first.Load()
	if s.hash.Load() != hash {
		return entry{}
	}
	return entry{first}
}

// put stores e in k's slot, unless another goroutine is writing to the slot. It skips redundant
// writes, which would invalidate the cache line on other CPUs.
func (t *l1Table) put(k key, e entry) {
	s := t.slotOf(k)
	if s.first.Load() == e.first && s.hash.Load() == k.hash() {
		return
	}

	// Marking the slot as busy locks it against other writers, and hides it from readers.
	previous := s.hash.Load()
	if previous == slotBusy || !s.hash.CompareAndSwap(previous, slotBusy) {
		return
	}
	s.first.Store(e.first)
	s.hash.Store(k.hash())
}
