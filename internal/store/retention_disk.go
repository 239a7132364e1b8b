package store

import (
	"context"
	"sync"
	"sync/atomic"
)

// A deletion only adds a tombstone. Ordinary compactions reclaim the space as new events arrive,
// and keep the ledger at a steady size: see bench/steady. But after a purge or the first pass of
// retention, that may take months.

const (
	// The ledger is compacted once the number of deleted subjects reaches both
	// minCompactedDeletions and 1/compactedShare of the remaining subjects.
	minCompactedDeletions = 1000
	compactedShare        = 10

	// Each deleted subject leaves at least minTombstones: one for its record and one for an event.
	minTombstones = 2

	// compactionStepBytes is the approximate size of one manual compaction. It blocks the
	// compaction of flushed tables, so compacting the whole ledger at once would stall writes.
	compactionStepBytes = 64 << 20
)

// deletionCounter counts the subjects deleted from a state since it was opened.
type deletionCounter struct {
	total atomic.Uint64

	// mu guards the fields below, which only ReclaimDisk uses.
	mu           sync.Mutex
	atLastCall   uint64 // total as of the last ReclaimDisk call
	uncompacted  uint64 // deletions since the last compaction, up to atLastCall
	hasInherited bool   // uncompacted includes deletions from before the restart
}

func (c *deletionCounter) add(subjects int) {
	c.total.Add(uint64(subjects))
}

// ReclaimDisk runs a throttled compaction after a bulk deletion. It defers the compaction while
// deletions are ongoing, that is, if any occurred since the last call. Each replica calls it
// periodically.
func (s *Store) ReclaimDisk(ctx context.Context) error {
	return s.withState(func(st *state) error {
		counter := &st.deletions
		counter.mu.Lock()
		defer counter.mu.Unlock()

		recent := counter.total.Load() - counter.atLastCall
		counter.atLastCall += recent
		counter.uncompacted += recent
		if !counter.hasInherited {
			var inherited uint64
			inherited, counter.hasInherited = st.uncompactedDeletions()
			counter.uncompacted = max(counter.uncompacted, inherited)
		}

		left := uint64(st.memory.Len())
		if recent > 0 || counter.uncompacted < max(minCompactedDeletions, left/compactedShare) {
			return nil
		}

		if err := st.ledger.compactInSteps(ctx); err != nil {
			return err
		}
		counter.uncompacted = 0
		return nil
	})
}

// uncompactedDeletions estimates from the tombstone count how many deleted subjects still occupy
// disk space, so that a due compaction isn't forgotten after a restart. The estimate is unavailable
// until Pebble has loaded all table statistics.
func (st *state) uncompactedDeletions() (subjects uint64, isKnown bool) {
	// Without retention or purges, ignore the tombstones left by erasures and undone imports.
	if state := st.retention.Load(); len(state.Tenants) == 0 && len(state.Purged) == 0 {
		return 0, true
	}

	metrics := st.ledger.db.Metrics()
	return metrics.Keys.TombstoneCount / minTombstones, metrics.Table.InitialStatsCollectionComplete
}

// compactInSteps compacts the whole ledger, one range of keys at a time.
func (l *ledger) compactInSteps(ctx context.Context) error {
	const maxSteps = 1 << 16
	steps := min(l.db.Metrics().DiskSpaceUsage()/compactionStepBytes+1, maxSteps)

	// Split the event and record key ranges evenly. They hold nearly all keys, and pseudonyms are
	// uniformly distributed.
	bounds := [][]byte{{0}}
	for _, prefix := range []byte{prefixEvent, prefixRecord} {
		for step := uint64(1); step < steps; step++ {
			first := step * maxSteps / steps
			bounds = append(bounds, []byte{prefix, byte(first >> 8), byte(first)})
		}
	}
	bounds = append(bounds, []byte{0xff})

	for i := range bounds[1:] {
		if err := l.db.Compact(ctx, bounds[i], bounds[i+1], false); err != nil {
			return err
		}
	}
	return nil
}
