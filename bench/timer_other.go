//go:build !linux

package bench

import "time"

// preciseTimer falls back to runtime timers. Their delay is reported as generator lag.
type preciseTimer struct{}

func newPreciseTimer() *preciseTimer { return &preciseTimer{} }

func (*preciseTimer) sleep(d time.Duration) { time.Sleep(d) }

func (*preciseTimer) close() {}
