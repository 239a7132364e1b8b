package clock

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"
)

// A starting replica waits for the other clocks, but not for ever.
func TestMonitorWait(t *testing.T) {
	c := NewMonitor(nil, "n1", time.Second, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := c.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("before any comparison: %v", err)
	}
	c.waitStart = time.Now().Add(-waitTimeout)
	if err := c.Wait(t.Context()); err != nil {
		t.Errorf("after its patience: %v", err)
	}
	close(c.compared)
	c.waitStart = time.Now()
	if err := c.Wait(t.Context()); err != nil {
		t.Errorf("after a comparison: %v", err)
	}
}
