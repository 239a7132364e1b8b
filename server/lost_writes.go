package server

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/status"
)

// A cluster that knows that it has lost acknowledged writes has no fresh views, so every decision
// fails with STALE. This file gives those errors their reason, and lets the rest of the API go on.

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

// migrationStatus returns the status of a STALE that is due to an upgrade, or nil. Views aren't
// fresh then either, but that ends by itself.
func (c *sharedState) migrationStatus() *status.Status {
	state, reports := c.State.(interface{ Migrating() error })
	if !reports {
		return nil
	}
	if err := state.Migrating(); err != nil {
		return rpcerror.Status(err)
	}
	return nil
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
