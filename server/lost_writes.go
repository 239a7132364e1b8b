package server

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/status"
)

// A cluster that knows that it has lost acknowledged writes has no fresh views, so every decision
// fails with STALE. This file gives those errors their reason, and lets the rest of the API go on.
// The pause of checks after a migration works in the same way, but ends by itself.

// lossReporter is a State that knows whether its cluster has lost acknowledged writes. A replica's
// node and a near cache implement it.
type lossReporter interface {
	// LostWrites returns a consent.ErrLostWrites with the remedy, or nil if no writes are lost.
	LostWrites() error
}

// lostWrites returns the state's LostWrites, if it has that method.
func (c *sharedState) lostWrites() error {
	if state, reports := c.State.(lossReporter); reports {
		return state.LostWrites()
	}
	return nil
}

// lossStatus returns the status of a STALE that is due to lost writes, or nil.
func (c *sharedState) lossStatus() *status.Status {
	loss := c.lostWrites()
	switch {
	case loss == nil:
		return nil
	case c.Ready() != nil:
		// This server is cut off, and may have missed the repair. So another server is worth a try.
		return rpcerror.Status(rpcerror.WithText(consent.ErrStale, loss.Error()))
	default:
		return rpcerror.Status(loss)
	}
}

// migrationReporter is a State that knows whether the replicas may have different records after an
// upgrade. A replica's node and a near cache implement it.
type migrationReporter interface {
	// Migrating returns a consent.ErrStale with the cause, or nil if checks don't pause for that.
	Migrating() error
}

// migrating returns the state's Migrating, if it has that method.
func (c *sharedState) migrating() error {
	if state, reports := c.State.(migrationReporter); reports {
		return state.Migrating()
	}
	return nil
}

// migrationStatus returns the status of a STALE that is due to an upgrade, or nil. A server that is
// cut off has another cause, and may have missed the end of the migration.
func (c *sharedState) migrationStatus() *status.Status {
	cause := c.migrating()
	if cause == nil || c.Ready() != nil {
		return nil
	}
	return rpcerror.Status(rpcerror.Public(cause))
}

// despiteLoss returns a view that is fresh within the cluster's bound, even if writes are lost. It
// is for reads that decide nothing. Commands read records and histories after an opt-out, and
// operators need them to find what is missing.
func (c *sharedState) despiteLoss(view consent.View) consent.View {
	if view.Bound == 0 {
		view.Bound = c.everywhereWithin()
	}
	return view
}
