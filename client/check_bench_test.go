package client

import (
	"context"
	"runtime"
	"strconv"
	"testing"

	"github.com/consentd/consentd/internal/test/testparallel"
)

// BenchmarkCheck measures concurrent checks over a unix socket, on the shared stream and by unary
// calls.
func BenchmarkCheck(b *testing.B) {
	r := newFixture(b, 0)
	socket := r.serve(b, "unix://"+b.TempDir()+"/s")
	for _, callers := range []int{1, 64, 512} {
		for _, way := range []struct {
			name string
			opts []Option
		}{{"stream", nil}, {"unary", []Option{WithUnaryCalls()}}} {
			b.Run(way.name+"/"+strconv.Itoa(callers), func(b *testing.B) {
				c := dial(b, socket.address, way.opts...)
				b.SetParallelism((callers + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
				b.ReportAllocs()
				b.ResetTimer()
				b.RunParallel(func(pb *testing.PB) {
					for pb.Next() {
						if !c.Allowed(b.Context(), anna, newsletter) {
							b.Error("Allowed() = false, want true")
							return
						}
					}
				})
			})
		}
	}
}

// BenchmarkNearHit measures checks answered by the near cache.
func BenchmarkNearHit(b *testing.B) {
	c := newFixture(b, 1).dial(b, WithNearCache(nearBytes))
	b.ReportAllocs()
	for b.Loop() {
		if !c.Allowed(b.Context(), anna, newsletter) {
			b.Fatal("Allowed() = false, want true")
		}
	}
}

// BenchmarkParallelNearHit measures contention between CPUs on near cache hits.
func BenchmarkParallelNearHit(b *testing.B) {
	c := newFixture(b, 1).dial(b, WithNearCache(nearBytes))
	if !c.Allowed(b.Context(), anna, newsletter) {
		b.Fatal("Allowed() = false, want true")
	}
	testparallel.Contention(b, func() func(int) {
		// Ignore the result. A machine stall can cause denials, but those calls are too slow to be
		// counted.
		return func(int) { c.Allowed(context.Background(), anna, newsletter) }
	})
}
