package store

import (
	"context"
	"sync/atomic"
)

// A deletion only adds a tombstone. Ordinary compactions reclaim the space as new events arrive,
// but after a purge or the first pass of retention, that may take months.

const (
	// The ledger is compacted once a replica has deleted at least minCompactedDeletions subjects,
	// and one subject for every compactedShare that are left.
	minCompactedDeletions = 1000
	compactedShare        = 10

	// compactionStepBytes is about the part of the ledger that one compaction rewrites. Flushed
	// tables wait for it, and writes would stall if they waited for the whole ledger.
	compactionStepBytes = 64 << 20
)

// deletionCounter counts the subjects that a replica has deleted from a state since its start.
type deletionCounter struct {
	total atomic.Uint64

	// Only ReclaimDisk uses these values of total.
	atLastCall, atLastCompaction atomic.Uint64
}

func (c *deletionCounter) add(subjects int) {
	c.total.Add(uint64(subjects)) //nolint:gosec // a length
}

// ReclaimDisk compacts the ledger if many subjects were deleted, and none since the last call. Each
// replica calls it now and then. The compaction is paced.
func (s *Store) ReclaimDisk(ctx context.Context) error {
	return s.withState(func(st *state) error {
		counter := &st.deletions
		total := counter.total.Load()
		hasEnded := counter.atLastCall.Swap(total) == total

		left := uint64(st.memory.Len()) //nolint:gosec // a length
		deleted := total - counter.atLastCompaction.Load()
		if !hasEnded || deleted < max(minCompactedDeletions, left/compactedShare) {
			return nil
		}

		if err := st.ledger.compactInSteps(ctx); err != nil {
			return err
		}
		counter.atLastCompaction.Store(total)
		return nil
	})
}

// compactInSteps compacts the whole ledger, one range of keys at a time.
func (l *ledger) compactInSteps(ctx context.Context) error {
	const maxSteps = 1 << 16
	steps := min(l.db.Metrics().DiskSpaceUsage()/compactionStepBytes+1, maxSteps)

	// Nearly all keys are events and records, whose pseudonyms are uniform.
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
