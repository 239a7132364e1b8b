package testparallel

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// pin binds the goroutine to the n-th CPU in the affinity mask. Otherwise the kernel may leave all
// goroutines on one CPU for seconds while other processes use the rest. The OS thread is never
// unlocked, so it exits with the goroutine.
func pin(n int) {
	runtime.LockOSThread()
	var allowed unix.CPUSet
	if unix.SchedGetaffinity(0, &allowed) != nil {
		return
	}
	for processor := range 64 * len(allowed) {
		if !allowed.IsSet(processor) {
			continue
		}
		if n == 0 {
			var own unix.CPUSet
			own.Set(processor)
			_ = unix.SchedSetaffinity(0, &own)
			return
		}
		n--
	}
}
