package bench

import "time"

// ProcessCPU exports processCPU for the benchmarks in package bench_test.
var ProcessCPU = processCPU

// CheckOpenFiles exports checkOpenFiles, so that tests can pass a limit without lowering their own
// rlimit.
var CheckOpenFiles = checkOpenFiles

// NewPreciseSleep returns a sleep function that is accurate to microseconds, and a function that
// releases its timer.
func NewPreciseSleep() (sleep func(time.Duration), release func()) {
	timer := newPreciseTimer()
	return timer.sleep, timer.close
}
