package server

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/views"
	"google.golang.org/grpc/status"
)

// lossStatus returns the status of a STALE that is due to lost writes, or nil.
func (c *sharedState) lossStatus() *status.Status {
	loss := views.LostWrites(c.State)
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

// migrationStatus returns the status of a STALE that is due to an upgrade, or nil. A server that is
// cut off has another cause, and may have missed the end of the migration.
func (c *sharedState) migrationStatus() *status.Status {
	cause := views.Migrating(c.State)
	if cause == nil || c.Ready() != nil {
		return nil
	}
	return rpcerror.Status(rpcerror.Public(cause))
}
