package clock

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"
)

// TestMonitorWait checks that a starting replica waits for the first clock comparison, up to a
// timeout.
func TestMonitorWait(t *testing.T) {
	c := NewMonitor(nil, "n1", time.Second, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := c.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Wait() before any comparison = %v, want DeadlineExceeded", err)
	}
	c.waitStart = time.Now().Add(-waitTimeout)
	if err := c.Wait(t.Context()); err != nil {
		t.Errorf("Wait() after waitTimeout = %v, want nil", err)
	}
	close(c.compared)
	c.waitStart = time.Now()
	if err := c.Wait(t.Context()); err != nil {
		t.Errorf("Wait() after a comparison = %v, want nil", err)
	}
}
