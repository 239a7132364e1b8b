// Package testparallel benchmarks the contention between CPUs that run the same operation.
package testparallel

import (
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The metrics that Contention reports: the time per operation on one CPU, and on all CPUs at once.
const (
	One = "ns/op-on-one"
	All = "ns/op-on-all"
)

const (
	chunk  = 20 * time.Microsecond // minimum time between clock reads
	window = 25                    // chunks per goroutine in one measurement
	phase  = 20 * window           // chunks per goroutine before switching between one and all CPUs
)

// Contention alternately runs an operation on one CPU and on all CPUs, and reports the time per
// operation for both. Without contention, the times are equal. With a global lock, they differ by a
// factor of the CPU count.
//
// Each goroutine calls start once, and then calls the returned operation with an incrementing
// counter.
//
// Background load only increases durations, so the minimum is reported. It is taken over short
// windows, because a busy machine rarely runs all goroutines at once for long.
func Contention(b *testing.B, start func() (operation func(n int))) {
	b.Helper()
	operations := make([]func(int), runtime.GOMAXPROCS(0))
	for i := range operations {
		operations[i] = start()
	}
	size := chunkSize(operations[0])
	one, all := math.Inf(1), math.Inf(1)
	for turn := 0; b.Loop(); turn++ {
		one = min(one, shortest(operations[:1], size, turn))
		all = min(all, shortest(operations, size, turn))
	}
	b.ReportMetric(0, "ns/op") // the duration of an iteration has no meaning
	b.ReportMetric(one, One)
	b.ReportMetric(all, All)
}

// chunkSize calibrates the number of operations per chunk. It uses the fastest of several runs,
// because clock overhead would dominate an undersized chunk.
func chunkSize(operation func(int)) int {
	for size := 1; ; size *= 2 {
		least := chunk
		for range 5 {
			began := time.Now()
			for n := range size {
				operation(n)
			}
			least = min(least, time.Since(began))
		}
		if least == chunk {
			return size
		}
	}
}

// shortest runs the operations concurrently for one phase, each pinned to a CPU. It returns the
// nanoseconds per operation in the fastest window.
//
// Each turn rotates the CPU assignment, because one CPU may be slower. It also varies the
// goroutines' stack depths (see package stripes).
func shortest(operations []func(int), size, turn int) float64 {
	ended := make([][]time.Duration, len(operations))
	var begun atomic.Int64
	var running sync.WaitGroup
	began := time.Now()
	for i, operation := range operations {
		running.Go(func() {
			pin((i + turn) % runtime.GOMAXPROCS(0))
			own := make([]time.Duration, 0, phase)
			withStackDepth(i*turn%16, func() {
				for n := i * 1000; begun.Add(1) <= int64(phase*len(operations)); {
					for range size {
						operation(n)
						n++
					}
					own = append(own, time.Since(began))
				}
			})
			ended[i] = own
		})
	}
	running.Wait()
	return shortestWindow(ended, size)
}

// withStackDepth calls f with about 2 KiB of extra stack in use per level.
//
//go:noinline
func withStackDepth(levels int, f func()) {
	var frame [2 << 10]byte
	if levels > 0 {
		withStackDepth(levels-1, f)
	} else {
		f()
	}
	runtime.KeepAlive(&frame)
}

// shortestWindow returns the ns/op of the fastest window. ended holds each goroutine's chunk
// completion times.
func shortestWindow(ended [][]time.Duration, size int) float64 {
	all := slices.Concat(ended...)
	slices.Sort(all)
	least := math.Inf(1)
	chunks := window * len(ended)
	for i := chunks; i < len(all); i++ {
		least = min(least, float64(all[i]-all[i-chunks])/float64(window*size))
	}
	return least
}
