// Package freshness lets callers wait until a local copy of the replicated state is new enough.
// Replicas and near caches share it.
package freshness

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// Replicated is a local copy of the replicated state.
type Replicated interface {
	// Reached returns the newest revision applied locally.
	Reached() consent.Revision
	// MayMissRestore reports whether r, a revision from another epoch, may come from a restore that
	// this copy hasn't applied yet. A freshness proof covers every acknowledged restore.
	MayMissRestore(r consent.Revision) bool
	// Wait blocks until the copy includes revision r.
	Wait(ctx context.Context, r consent.Revision) error
	// WaitProof blocks until a freshness proof that started after the call succeeds.
	WaitProof(ctx context.Context) error
}

// WaitRevision blocks until s includes the given revision. It returns a backend.StaleError if ctx's
// deadline expires, and consent.ErrEpoch if the revision is from another epoch.
func WaitRevision(ctx context.Context, s Replicated, r consent.Revision) error {
	if s.Reached().Epoch != r.Epoch && s.MayMissRestore(r) {
		if err := s.WaitProof(ctx); err != nil {
			return err
		}
	}
	if s.Reached().Epoch != r.Epoch {
		return consent.ErrEpoch
	}

	switch err := s.Wait(ctx, r); {
	case err == nil || ctx.Err() == nil:
		return err
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return &backend.StaleError{Reached: s.Reached()}
	default:
		return ctx.Err()
	}
}
