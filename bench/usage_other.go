//go:build !unix

package bench

import "time"

// processCPU is unknown on this system.
func processCPU() time.Duration { return 0 }

func peakMemory() int64 { return 0 }

func openFileLimit() uint64 { return 0 }
