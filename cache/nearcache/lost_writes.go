package nearcache

import (
	"log/slog"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// lossState suspends checks after acknowledged writes were lost. That has two forms:
//
//   - The cluster knows of the loss, and reports it in every pong until an operator repairs it.
//   - The cache has seen writes that the cluster no longer has, so it would skip the new entries
//     with the same indexes. Not every replica can notice that, so the cache remembers it for the
//     rest of the epoch.
//
// The cluster's error takes precedence, because its remedy also starts a new epoch.
//
// Only err is safe for concurrent use.
type lossState struct {
	log *slog.Logger

	aheadIn uint64 // the epoch in which the cache is ahead of the cluster, or 0
	logged  string // the text of the loss that was logged last, or empty
	current atomic.Pointer[error]
}

// err returns the consent.ErrLostWrites that checks fail with, or nil.
func (s *lossState) err() error {
	if loss := s.current.Load(); loss != nil {
		return *loss
	}
	return nil
}

// update applies a pong, given the epoch of the cache.
func (s *lossState) update(pong *consentv1.WatchPong, epoch uint64) {
	if pong.GetCacheAhead() {
		s.aheadIn = epoch
	}

	var loss error
	switch {
	case pong.GetLostWrites() != nil:
		loss = apierrors.WithText(consent.ErrLostWrites, pong.GetLostWrites().GetError())
	case s.aheadIn == epoch:
		loss = apierrors.ErrCacheAhead
	}
	s.current.Store(&loss)

	// A replica without a freshness proof reports no loss, whether or not there is one.
	if proofAge(pong) != nil {
		s.logChange(loss)
	}
}

// logChange logs a loss once, and logs its end.
func (s *lossState) logChange(loss error) {
	switch {
	case loss == nil && s.logged != "":
		s.logged = ""
		s.log.Info("lost writes were restored or abandoned, answering checks again")
	case loss != nil && loss.Error() != s.logged:
		s.logged = loss.Error()
		s.log.Error("lost acknowledged writes, answering checks with STALE", "error", loss)
	}
}
