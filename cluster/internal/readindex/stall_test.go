package readindex

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

func TestStallCancelsWaitingReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c StallCanceller
		wait := func(ctx context.Context) error { return ctxsleep.For(ctx, time.Minute) }

		c.Set(true)
		time.AfterFunc(time.Second, func() { c.Set(false) })
		if err := c.WhilePossible(t.Context(), wait); !errors.Is(err, consent.ErrStale) {
			t.Errorf("WhilePossible() during a stall = %v, want %v", err, consent.ErrStale)
		}

		c.Set(true)
		if err := c.WhilePossible(t.Context(), wait); err != nil {
			t.Errorf("WhilePossible() after the stall = %v, want nil", err)
		}
	})
}
