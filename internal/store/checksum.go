package store

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"sync"

	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// Replicas compare their states by a checksum, which is the sum of the hashes of all records. A sum
// is independent of order, so a write only subtracts the old record's hash and adds the new one.
// Events are covered only through their effect on a record.
//
// The leader periodically proposes an empty entry, at which every replica saves its checksum.
// Replicas that apply the log at different speeds can therefore compare the same indexes.

// Checksum is the checksum of the state after a log entry. Within one version of consentd, equal
// states have equal checksums.
type Checksum struct{ Index, Sum uint64 }

// keptChecksums is the number of checksums that a replica keeps.
const keptChecksums = 8

// Checksums returns the most recent checksums in log order. It is empty after a restart or a
// restore. The slice must not be modified.
func (s *Store) Checksums() []Checksum {
	return *s.state.Load().checksums.Load()
}

// addChecksum saves the checksum of the current records and policy versions.
func (st *state) addChecksum(index uint64) {
	sum := st.recordSum.Load()
	for _, tenant := range st.tenants() {
		if tenant.Policy != nil {
			sum += hashWords(Key{uint64(tenant.Number)}, []uint64{uint64(tenant.Policy.Version)})
		}
	}

	// Readers may hold the old slice, so it is copied.
	old := *st.checksums.Load()
	dropped := max(0, len(old)+1-keptChecksums)
	kept := append(slices.Clone(old[dropped:]), Checksum{index, sum})
	st.checksums.Store(&kept)
}

// RecountChecksum recomputes the sum over all records, and reports whether the running sum was
// correct. If not, it fixes the sum and drops the saved checksums. It doesn't block Apply while it
// scans.
func (s *Store) RecountChecksum() bool {
	loop := s.options.Pacer.Loop()
	return s.recountChecksum(loop.Pace)
}

// recountChecksum implements RecountChecksum. It calls pace for each record.
func (s *Store) recountChecksum(pace func()) bool {
	st := s.state.Load()
	recount := &st.recount
	recount.running.Lock()
	defer recount.running.Unlock()

	// Under the apply lock, the running sum covers exactly the records in memory.
	s.applying.Lock()
	runningSum := st.recordSum.Load()
	recount.original = map[int]map[Key]uint64{}
	s.applying.Unlock()

	var sum uint64
	hashes := map[Key]uint64{}
	scanner := st.memory.NewScanner()
	for shard := range recordmem.Shards {
		clear(hashes)
		for key, words := range scanner.Shard(shard) {
			pace()
			hashes[key] = hashWords(key, words)
		}
		sum += recount.originalSum(shard, hashes)
	}

	s.applying.Lock()
	defer s.applying.Unlock()
	recount.original = nil

	// Skip the correction if a restore replaced the state, or if the scan couldn't read all evicted
	// records.
	if sum == runningSum || s.state.Load() != st || st.memory.Err() != nil {
		return true
	}

	// Apply the correction as a delta, to preserve updates from entries applied during the scan.
	st.recordSum.Add(sum - runningSum)
	st.checksums.Store(&[]Checksum{})
	return false
}

// checksumRecount lets RecountChecksum see the record hashes as of the start of its scan, while
// writes continue. A write saves a record's hash here before it replaces or deletes the record, so
// a scan that sees the change also finds the old hash.
type checksumRecount struct {
	running sync.Mutex // serializes calls of RecountChecksum
	mu      sync.Mutex // guards the contents of the map below

	// original holds the old hash of each record that has changed since the scan began, by shard.
	// It is nil if no scan is running. Only the scan assigns the field, while holding
	// Store.applying.
	original map[int]map[Key]uint64
}

// keep saves the hash of a record that is about to change, if a scan is running and hasn't saved
// one yet. The caller holds Store.applying.
func (r *checksumRecount) keep(key Key, hash uint64) {
	if r.original == nil {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	shard := recordmem.ShardOf(key)
	if r.original[shard] == nil {
		r.original[shard] = map[Key]uint64{}
	}
	if _, isKept := r.original[shard][key]; !isKept {
		r.original[shard][key] = hash
	}
}

// originalSum returns the sum of a shard's record hashes as of the start of the scan. It takes the
// hashes that the scan read, and overwrites those of changed records with their old values.
func (r *checksumRecount) originalSum(shard int, current map[Key]uint64) (sum uint64) {
	r.mu.Lock()
	maps.Copy(current, r.original[shard])
	r.mu.Unlock()

	for _, hash := range current {
		sum += hash
	}
	return sum
}

// updateRecordSum accounts for a record that an entry is about to replace or delete.
func (st *state) updateRecordSum(key Key, before, after []uint64) {
	replaced := hashWords(key, before)
	st.recount.keep(key, replaced)
	st.recordSum.Add(hashWords(key, after) - replaced)
}

// sumRecords sums the hashes of all records in memory. It must not run concurrently with Apply.
func (st *state) sumRecords() (sum uint64) {
	st.memory.Each(func(key Key, words []uint64) bool {
		sum += hashWords(key, words)
		return true
	})
	return sum
}

// hashWords returns a record's hash, or 0 for an empty record. It XORs the halves of a 128-bit
// product, so that each input bit flips about half the output bits.
func hashWords(key Key, words []uint64) uint64 {
	if len(words) == 0 {
		return 0
	}

	const factor = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	hash := key[0] ^ uint64(len(words))
	for _, word := range words {
		high, low := bits.Mul64(hash^word, factor)
		hash = high ^ low
	}
	high, low := bits.Mul64(hash^key[1], factor)
	return high ^ low
}

// StateHash returns a hash over all replicated state except the applied index. Stores that have
// applied the same entries have the same hash. StateHash also compares the records in memory with
// those in the ledger. It blocks writes, so it is for tests and manual comparisons.
func (s *Store) StateHash() ([32]byte, error) {
	s.applying.Lock()
	defer s.applying.Unlock()
	if s.closed.Load() {
		return [32]byte{}, ErrClosed
	}

	sum := sha256.New()
	out := &snapshotWriter{to: bufio.NewWriterSize(sum, snapshotBufferBytes)}
	err := s.state.Load().writeVerified(out)
	return [32]byte(sum.Sum(nil)), err
}

// writeVerified writes the state without its applied index. It returns errLedger if the records in
// the ledger, the records in memory and the running checksum don't agree.
func (st *state) writeVerified(out *snapshotWriter) error {
	// The metadata comes from memory, because the ledger has none before the first entry.
	metadata := st.meta
	metadata.applied = 0
	out.writeBytes(metadata.encode())

	records := 0
	err := scanState(st.ledger.db, st.meta.horizon, func(key, value []byte) error {
		switch key[0] {
		case prefixMeta:
			return nil
		case prefixRecord:
			records++
			if err := st.compareWithMemory(key, value); err != nil {
				return err
			}
		}
		out.writeBytes(key)
		out.writeBytes(value)
		return out.err
	})
	if err != nil {
		return err
	}

	if records != st.memory.Len() {
		return fmt.Errorf("%w: record count mismatch: %d on disk, %d in memory",
			errLedger, records, st.memory.Len())
	}
	if st.sumRecords() != st.recordSum.Load() {
		return fmt.Errorf("%w: the checksum doesn't match the records", errLedger)
	}
	return out.to.Flush()
}

// compareWithMemory returns errLedger if a record in the ledger differs from its copy in memory.
func (st *state) compareWithMemory(key, value []byte) error {
	inLedger, err := decodeRecordValue(nil, key, value)
	if err != nil {
		return err
	}

	var buf Buffer
	inMemory := st.memory.Get(decodeKey(key[1:]), &buf)
	if !slices.Equal(inMemory, inLedger) {
		return fmt.Errorf("%w: record %x differs between disk and memory", errLedger, key)
	}
	return nil
}
