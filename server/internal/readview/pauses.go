package readview

import "github.com/consentd/consentd/internal/api/backend"

// After a cluster detects that it has lost acknowledged writes, no view is fresh, so every check
// fails with STALE. The rest of the API stays available. A migration suspends checks in the same
// way, but they resume automatically.

// lossReporter is a State that knows whether its cluster has lost acknowledged writes. A replica's
// node and a near cache implement it.
type lossReporter interface {
	// LostWrites returns an error wrapping consent.ErrLostWrites if writes were lost. The message
	// says how to recover.
	LostWrites() error
}

// LostWrites returns an error if checks are suspended because of lost writes.
func LostWrites(state State) error {
	if reporter, ok := state.(lossReporter); ok {
		return reporter.LostWrites()
	}
	return nil
}

// migrationReporter is a State that knows whether the replicas may have diverged after an
// upgrade. A replica's node and a near cache implement it.
type migrationReporter interface {
	// Migrating returns an error wrapping consent.ErrStale if a migration has suspended checks.
	Migrating() error
}

// Migrating returns an error if checks are suspended because of a migration.
func Migrating(state State) error {
	if reporter, ok := state.(migrationReporter); ok {
		return reporter.Migrating()
	}
	return nil
}

// DespiteLoss restores a view's staleness bound, which is zero while checks are suspended after
// lost writes. Use it only for reads that make no decision, such as the records and histories that
// operators need to find the missing writes.
func (l *Loader) DespiteLoss(view backend.View) backend.View {
	if view.Bound == 0 {
		view.Bound = l.EverywhereWithin()
	}
	return view
}
