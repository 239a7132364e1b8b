//go:build unix

package bench

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// processCPU returns this process's CPU time, or 0 if it is unknown.
func processCPU() time.Duration {
	var used unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &used) != nil {
		return 0
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// peakMemory returns the peak resident memory of this process in bytes, or 0 if it isn't known.
func peakMemory() int64 {
	var used unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &used) != nil {
		return 0
	}

	peak := int64(used.Maxrss) //nolint:unconvert // platform-specific type
	if runtime.GOOS == "darwin" {
		return peak
	}
	return peak << 10 // Maxrss is in KiB, except on macOS
}

// openFileLimit returns the open file limit, or 0 if it is unknown.
func openFileLimit() uint64 {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return uint64(limit.Cur) //nolint:unconvert // platform-specific type
}
