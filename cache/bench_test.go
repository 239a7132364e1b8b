package cache

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testparallel"
)

// typicalRecord has the size of a record with four grants.
var typicalRecord = make(rules.Record, 10)

// filledCache returns a cache that holds records of the given number of subjects, and their names.
func filledCache(b *testing.B, subjects int) (*Cache, *policy.Tenant, []string) {
	b.Helper()
	c, err := New(Options{MaxBytes: 256 << 20, Fill: func(_ context.Context,
		w FillRequest) (FillResult, error) {
		return FillResult{Revision: w.AtLeast, Bucket: 5, Record: typicalRecord}, nil
	}})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	tenant := shop(7)
	c.Reset(at(10), tenants(tenant))
	c.Prove(time.Now(), time.Hour)
	names := make([]string, subjects)
	for i := range names {
		names[i] = fmt.Sprintf("customer-%010d", i)
		if _, err := c.Record(b.Context(), tenant, names[i]); err != nil {
			b.Fatal(err)
		}
		if i%512 == 0 {
			c.store.Wait()
		}
	}
	c.store.Wait()
	return c, tenant, names
}

func BenchmarkHit(b *testing.B) {
	for _, subjects := range []int{1, 1000, 100_000} {
		c, tenant, names := filledCache(b, subjects)
		held := map[string]rules.Record{}
		for _, name := range names {
			held[name] = typicalRecord
		}
		var fresh bool
		b.Run(fmt.Sprintf("cache/%d", subjects), func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				v := c.View()
				r, err := c.Record(b.Context(), tenant, names[i%subjects])
				if err != nil || len(r) == 0 {
					b.Fatal(err)
				}
				if _, fresh = v.Age(time.Now()); !fresh {
					b.Fatal("view is stale, want fresh")
				}
			}
		})
		b.Run(fmt.Sprintf("map/%d", subjects), func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				name := names[i%subjects]
				if c.hasher.key(1, name) == (key{}) || len(held[name]) == 0 || time.Now().IsZero() {
					b.Fatal("got a zero key, an empty record or a zero time")
				}
			}
		})
	}
}

// BenchmarkParallelHit measures contention between CPUs on cache hits.
func BenchmarkParallelHit(b *testing.B) {
	c, tenant, names := filledCache(b, 1000)
	testparallel.Contention(b, func() func(int) {
		return func(n int) {
			r, err := c.Record(context.Background(), tenant, names[n%len(names)])
			if err != nil || len(r) == 0 {
				b.Errorf("Record() = %v, %v, want a non-empty record", r, err)
			}
		}
	})
}
