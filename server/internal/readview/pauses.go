package readview

import "github.com/consentd/consentd/consent"

// A cluster that knows that it has lost acknowledged writes has no fresh views, so every decision
// fails with STALE. The rest of the API continues. The pause of checks after a migration works in
// the same way, but ends by itself.

// lossReporter is a State that knows whether its cluster has lost acknowledged writes. A replica's
// node and a near cache implement it.
type lossReporter interface {
	// LostWrites returns a consent.ErrLostWrites with the remedy, or nil if no writes are lost.
	LostWrites() error
}

// LostWrites returns why checks pause after a loss of writes, or nil if they don't.
func LostWrites(state State) error {
	if reporter, ok := state.(lossReporter); ok {
		return reporter.LostWrites()
	}
	return nil
}

// migrationReporter is a State that knows whether the replicas may have diverged after an
// upgrade. A replica's node and a near cache implement it.
type migrationReporter interface {
	// Migrating returns a consent.ErrStale with the cause, or nil if no migration suspends checks.
	Migrating() error
}

// Migrating returns why checks pause during a migration, or nil if they don't.
func Migrating(state State) error {
	if reporter, ok := state.(migrationReporter); ok {
		return reporter.Migrating()
	}
	return nil
}

// DespiteLoss restores a view's staleness bound, which is zero while checks are suspended after
// lost writes. Use it only for reads that make no decision, such as the records and histories that
// operators need to find the missing writes.
func (l *Loader) DespiteLoss(view consent.View) consent.View {
	if view.Bound == 0 {
		view.Bound = l.EverywhereWithin()
	}
	return view
}
