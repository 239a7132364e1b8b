//go:build !linux

package bench

import "time"

// preciseTimer is the runtime's timer. The report shows how late it is, as the generator's lag.
type preciseTimer struct{}

func newPreciseTimer() *preciseTimer { return &preciseTimer{} }

func (*preciseTimer) sleep(d time.Duration) { time.Sleep(d) }

func (*preciseTimer) close() {}
