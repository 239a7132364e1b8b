// Package freshness lets callers wait until a local copy of the replicated state is new enough.
// Replicas and near caches share it.
package freshness

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
)

// Replicated is a local copy of the replicated state.
type Replicated interface {
	// Reached returns the newest revision of the copy.
	Reached() consent.Revision
	// MayMissRestore reports whether a revision of another epoch may come from a restore that
	// hasn't arrived here yet. A proof of freshness covers every acknowledged restore.
	MayMissRestore(r consent.Revision) bool
	// Wait returns nil once the copy includes a revision.
	Wait(ctx context.Context, r consent.Revision) error
	// WaitProof blocks until a freshness proof that started after the call succeeds.
	WaitProof(ctx context.Context) error
}

// WaitRevision returns nil once a local copy includes a revision. At the context's deadline it
// returns a consent.StaleError, and consent.ErrEpoch for a revision of another epoch.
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
		return &consent.StaleError{Reached: s.Reached()}
	default:
		return ctx.Err()
	}
}
