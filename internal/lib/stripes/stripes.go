// Package stripes selects a stripe of a sharded counter, to avoid cache-line contention.
package stripes

import "unsafe"

// Own returns the calling goroutine's stripe, a number below 1<<bits. It hashes the stack address,
// which is cheaper than a lock or an atomic operation. Concurrent goroutines rarely collide.
func Own(bits int) uint32 {
	var here byte
	return uint32(uintptr(unsafe.Pointer(&here))>>11) * 0x9E3779B1 >> (32 - bits)
}
