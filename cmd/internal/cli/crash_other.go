//go:build !linux

package cli

import "os"

// makeCrashOutputNonblocking is a no-op on this platform.
func makeCrashOutputNonblocking(stderr *os.File) *os.File { return stderr }
