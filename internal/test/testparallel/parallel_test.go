package testparallel

import (
	"slices"
	"testing"
	"time"
)

// chunksEvery returns evenly spaced end times for one goroutine's chunks in a phase.
func chunksEvery(first, step time.Duration) []time.Duration {
	ended := make([]time.Duration, phase)
	for i := range ended {
		ended[i] = first + time.Duration(i)*step
	}
	return ended
}

// TestChunkSize checks that a very slow first operation doesn't skew the chunk size.
func TestChunkSize(t *testing.T) {
	calls := 0
	size := chunkSize(func(int) {
		if calls++; calls == 1 {
			time.Sleep(2 * chunk)
		}
	})
	if size < 100 {
		t.Errorf("chunkSize(no-op) = %d, want at least 100", size)
	}
}

func TestShortestWindow(t *testing.T) {
	const step = 1000
	steady := chunksEvery(0, step)
	paused := slices.Clone(steady)
	for i := range paused[phase/2:] {
		paused[phase/2+i] += time.Second
	}
	for _, tt := range []struct {
		name  string
		ended [][]time.Duration
		want  float64
	}{
		{"alone", [][]time.Duration{steady}, 100},
		{"paused", [][]time.Duration{paused}, 100},
		{"two that are independent", [][]time.Duration{steady, chunksEvery(500, step)}, 100},
		{"two that take turns", [][]time.Duration{
			chunksEvery(0, 2*step), chunksEvery(step, 2*step),
		}, 200},
		{"one after the other", [][]time.Duration{steady, chunksEvery(phase*step, step)}, 200},
		{"together for a while", [][]time.Duration{steady, chunksEvery(phase/2*step, step)}, 100},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := shortestWindow(tt.ended, 10); got != tt.want {
				t.Errorf("shortestWindow() = %v ns, want %v", got, tt.want)
			}
		})
	}
}
