package raftlog

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// MaxAppendBytes limits the size of an AppendEntries request, unless its first entry alone is
// larger. A request must be transferred within the RPC timeout, and is held in memory on both
// sides.
const MaxAppendBytes = 4 << 20

// recentBytes is the size of the in-memory log cache. It fits the current and the next request to a
// lagging follower.
const recentBytes = 4 * MaxAppendBytes

// recentEntries caches a contiguous suffix of the log. Raft reads the preceding entry for every
// request, even for the empty ones that it sends a hundred times a second. For a 1 MiB entry, that
// takes 0.7 ms from disk and 30 ns from memory. raft.LogCache isn't used, because it has no byte
// limit and doesn't preserve error types.
type recentEntries struct {
	mu      sync.RWMutex
	entries []*raft.Log // the entries are immutable
	bytes   int
}

// get copies the entry at index into entry. It returns false on a cache miss.
func (r *recentEntries) get(index uint64, entry *raft.Log) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.entries) == 0 {
		return false
	}

	first := r.entries[0].Index
	if index < first || index-first >= uint64(len(r.entries)) {
		return false
	}
	*entry = *r.entries[index-first]
	return true
}

// add caches newly stored entries, and evicts the oldest ones beyond recentBytes.
func (r *recentEntries) add(entries []*raft.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, entry := range entries {
		// Lookups are by offset, so drop the cached entries if the new one isn't contiguous.
		if n := len(r.entries); n > 0 && entry.Index != r.entries[n-1].Index+1 {
			r.entries = nil
			r.bytes = 0
		}
		r.entries = append(r.entries, entry)
		r.bytes += EntryBytes(entry)
	}

	for r.bytes > recentBytes {
		r.bytes -= EntryBytes(r.entries[0])
		r.entries[0] = nil // otherwise the array would keep the entry in memory
		r.entries = r.entries[1:]
	}
}

// remove drops entries that are about to be removed from the log.
func (r *recentEntries) remove(lowest, highest uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.entries = slices.DeleteFunc(r.entries, func(entry *raft.Log) bool {
		return lowest <= entry.Index && entry.Index <= highest
	})
	// Clear the cache if the removal left a gap.
	if n := len(r.entries); n > 0 && r.entries[n-1].Index-r.entries[0].Index >= uint64(n) {
		r.entries = nil
	}

	r.bytes = 0
	for _, entry := range r.entries {
		r.bytes += EntryBytes(entry)
	}
}

// firstWithin returns the first index of the longest suffix that fits into maxBytes, or 0 if all
// entries fit.
func (r *recentEntries) firstWithin(maxBytes uint64) (first uint64) {
	r.mu.RLock()
	defer r.mu.RUnlock()

	size := r.bytes
	for i := 0; uint64(size) > maxBytes; i++ {
		size -= EntryBytes(r.entries[i])
		first = r.entries[i].Index + 1
	}
	return first
}

// EntryBytes returns the approximate size of an entry in memory.
func EntryBytes(entry *raft.Log) int {
	const overhead = 128
	return overhead + len(entry.Data) + len(entry.Extensions)
}
