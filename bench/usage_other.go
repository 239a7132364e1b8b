//go:build !unix

package bench

import "time"

// processCPU returns 0, because CPU time is unavailable on this platform.
func processCPU() time.Duration { return 0 }

func peakMemory() int64 { return 0 }

func openFileLimit() uint64 { return 0 }
