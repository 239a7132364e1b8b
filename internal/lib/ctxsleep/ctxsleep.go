// Package ctxsleep provides a cancelable sleep, and jitter.
package ctxsleep

import (
	"context"
	"math/rand/v2"
	"time"
)

// For sleeps for d. It returns the context's error if ctx is done first.
func For(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Jittered returns a random duration between d and 2d, so that callers don't retry in step. d must
// be positive.
func Jittered(d time.Duration) time.Duration { return d + rand.N(d) }
