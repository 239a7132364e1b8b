//go:build !linux

package pacer

import "time"

// systemScheduler is the scheduler of Go's runtime. Only on Linux are threads known to need a yield.
type systemScheduler struct{}

func (*systemScheduler) yieldThread() {}

// yieldToNetwork sleeps, because the runtime polls the network when it has nothing to run.
func (*systemScheduler) yieldToNetwork() { time.Sleep(step) }
