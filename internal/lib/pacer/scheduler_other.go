//go:build !linux

package pacer

import "time"

// systemScheduler implements scheduler using only the Go runtime. Only Linux is known to need
// yieldThread.
type systemScheduler struct{}

func (*systemScheduler) yieldThread() {}

// cpuTime is only needed under a CPU quota, which only Linux has.
func (*systemScheduler) cpuTime() time.Duration { return 0 }

// yieldToNetwork sleeps, because the runtime polls the network when it has nothing to run.
func (*systemScheduler) yieldToNetwork() { time.Sleep(step) }
