package ctxsleep_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

func TestFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if err := ctxsleep.For(t.Context(), time.Second); err != nil ||
			time.Since(began) != time.Second {
			t.Errorf("For(1s) = %v after %s, want nil after 1s", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began = time.Now()
		if err := ctxsleep.For(ctx, time.Minute); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) != time.Second {
			t.Errorf("For(1m) with a 1s deadline = %v after %s, want DeadlineExceeded after 1s",
				err, time.Since(began))
		}
		if err := ctxsleep.For(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("For(expired context) = %v, want DeadlineExceeded", err)
		}
	})
}
