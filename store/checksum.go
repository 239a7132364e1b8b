package store

import (
	"math/bits"
	"slices"
)

// Replicas compare their states by a checksum of what checks are answered from: the sum of one hash
// for each record. A sum doesn't depend on the order of the records, so a write subtracts the hash
// of the old record and adds that of the new one. Events that no record shows aren't part of it.
//
// Every replica keeps the checksum after each entry without commands, which the leader proposes now
// and then. So replicas that apply the log at different speeds have checksums of the same indexes.

// Checksum is that of the state after a log entry. Equal states of one version have equal ones.
type Checksum struct{ Index, Sum uint64 }

// keptChecksums is the number of checksums that a replica keeps.
const keptChecksums = 8

// Checksums returns the newest checksums, the oldest first. A replica has none after a start or a
// restore. The slice must not be changed.
func (s *Store) Checksums() []Checksum {
	return *s.state.Load().checksums.Load()
}

// addChecksum keeps the checksum of the current records and policy versions.
func (st *state) addChecksum(index uint64) {
	sum := st.recordSum.Load()
	for _, t := range st.tenants() {
		if t.Policy != nil {
			sum += hashWords(Key{uint64(t.Number)}, []uint64{uint64(t.Policy.Version)})
		}
	}
	kept := *st.checksums.Load()
	kept = append(slices.Clone(kept[max(0, len(kept)-keptChecksums+1):]), Checksum{index, sum})
	st.checksums.Store(&kept)
}

// RecountChecksum computes the sum over all records anew, and reports whether the one that writes
// keep up to date was right. If it wasn't, it is corrected, and the checksums so far are dropped.
// Writes wait meanwhile, so this is for the moment when a difference between replicas is found.
func (s *Store) RecountChecksum() bool {
	s.applying.Lock()
	defer s.applying.Unlock()
	st := s.state.Load()
	sum := st.countRecords()
	if st.recordSum.Swap(sum) == sum {
		return true
	}
	st.checksums.Store(&[]Checksum{})
	return false
}

// countRecords isn't paced, because writes wait for it.
func (st *state) countRecords() (sum uint64) {
	st.memory.Each(func(key Key, words []uint64) bool {
		sum += hashWords(key, words)
		return true
	})
	return sum
}

// hashWords returns a hash of a record, and 0 for no record. Both halves of each product count, so
// every bit of a word changes about half of the hash.
func hashWords(key Key, words []uint64) uint64 {
	if len(words) == 0 {
		return 0
	}
	const factor = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	h := key[0] ^ uint64(len(words))
	for _, word := range words {
		high, low := bits.Mul64(h^word, factor)
		h = high ^ low
	}
	high, low := bits.Mul64(h^key[1], factor)
	return high ^ low
}
