package readindex

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/consent"
)

// StallCanceller cancels calls that wait for newer local state while this replica can't get any,
// because its disk hangs and another replica leads. Otherwise the calls would wait until their
// deadlines. So would writes: some need the newest policy before the leader gets them. The zero
// value cancels nothing.
type StallCanceller struct {
	// current is the last period in which newer state could arrive. It has ended during a stall.
	current atomic.Pointer[async.Period]
}

// Set says whether newer state can arrive. It is called from one goroutine.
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

// WhilePossible calls wait with a context that also ends when no newer state can arrive. Then it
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
