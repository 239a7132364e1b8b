package readindex

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/consent"
)

// StallCanceller cancels calls that are waiting for new log entries while this follower's disk is
// hung, so that they fail fast instead of timing out. That includes writes that need the latest
// policy before being forwarded. The zero value cancels nothing.
type StallCanceller struct {
	// current spans the time during which the disk is responsive. A stall ends it, which cancels
	// the waiting calls, and recovery starts a new one.
	current atomic.Pointer[async.Period]
}

// Set records whether this replica can currently apply new entries. It must not be called
// concurrently.
func (c *StallCanceller) Set(possible bool) {
	current := c.current.Load()
	isOpen := current != nil && current.Ended().Err() == nil
	switch {
	case isOpen && !possible:
		current.End()
	case !isOpen && possible:
		c.current.Store(new(async.NewPeriod()))
	}
}

// WhilePossible calls wait with a context that is canceled if the disk stalls. In that case it
// returns consent.ErrStale.
func (c *StallCanceller) WhilePossible(
	ctx context.Context, wait func(context.Context) error,
) error {
	current := c.current.Load()
	if current == nil {
		return wait(ctx) // the disk hasn't been checked yet
	}

	waitCtx, cancel := current.Limit(ctx)
	defer cancel()
	err := wait(waitCtx)

	// The caller's context is still live, so the stall caused the cancellation.
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		return fmt.Errorf("%w (this replica's disk is stalled)", consent.ErrStale)
	}
	return err
}
