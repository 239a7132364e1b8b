//go:build !linux

package pacer

import "time"

// systemScheduler is the scheduler of Go's runtime. Only Linux is known to need yieldThread.
type systemScheduler struct{}

func (*systemScheduler) yieldThread() {}

// yieldToNetwork sleeps, because the runtime polls the network when it has nothing to run.
func (*systemScheduler) yieldToNetwork() { time.Sleep(step) }
