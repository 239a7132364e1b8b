// Package clocktest simulates the clock readings of a suspended machine in tests.
package clocktest

import (
	"time"
	"unsafe"
)

// MonotonicStoodStill returns t with its wall clock advanced and its monotonic reading unchanged.
// The standard library can't construct such a value, so this relies on the memory layout of
// time.Time in Go 1.27.
func MonotonicStoodStill(t time.Time, wall time.Duration) time.Time {
	t = t.Add(wall)
	(*struct {
		wall uint64
		ext  int64
		_    *time.Location
	})(unsafe.Pointer(&t)).ext -= int64(wall)
	return t
}
