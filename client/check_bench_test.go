package client

import (
	"context"
	"testing"

	"github.com/consentd/consentd/internal/test/testparallel"
)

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
