package cache

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// proven returns a cache at position 10 with a freshness proof, and its tenant.
func proven(
	t *testing.T, fill func(context.Context, FillRequest) (FillResult, error),
) (*Cache, *policy.Tenant) {
	t.Helper()
	c := open(t, Options{Fill: fill})
	tenant := shop(7)
	c.Reset(at(10), tenants(tenant))
	c.Prove(time.Now(), testBound)
	return c, tenant
}

func TestConcurrentFillsAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		c, tenant := proven(t, func(context.Context, FillRequest) (FillResult, error) {
			<-release
			return FillResult{Revision: at(10), Record: rules.Record{9}}, nil
		})
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				if r, err := c.Record(t.Context(), tenant, "anna"); err != nil ||
					!slices.Equal(r, rules.Record{9}) {
					t.Errorf("Record() = %v, %v, want [9]", r, err)
				}
			})
		}
		synctest.Wait()
		close(release)
		all.Wait()
		if n := c.Stats().Fills; n != 1 {
			t.Errorf("got %d fills for 20 concurrent lookups, want 1", n)
		}
		c.Close()
	})
}

func TestCancelledFillIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := true
		c, tenant := proven(t, func(ctx context.Context, w FillRequest) (FillResult, error) {
			if first {
				first = false
				<-ctx.Done()
				return FillResult{}, ctx.Err()
			}
			return FillResult{Revision: w.AtLeast}, nil
		})
		short, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() {
			if _, err := c.Record(short, tenant, "anna"); !errors.Is(err, context.Canceled) {
				t.Errorf("Record() with a canceled context = %v, want context.Canceled", err)
			}
		})
		synctest.Wait()
		all.Go(func() {
			if r, err := c.Record(t.Context(), tenant, "anna"); r != nil || err != nil {
				t.Errorf("Record() for the second caller = %v, %v, want nil, nil", r, err)
			}
		})
		synctest.Wait()
		cancel()
		all.Wait()
		c.Close()
	})
}

func TestErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fill func(context.Context, FillRequest) (FillResult, error)
		c, tenant := proven(t,
			func(ctx context.Context, w FillRequest) (FillResult, error) { return fill(ctx, w) })
		broken := errors.New("no replica answers")
		tests := []struct {
			name string
			fill func(context.Context, FillRequest) (FillResult, error)
			want error
		}{
			{
				"the fill fails",
				func(context.Context, FillRequest) (FillResult, error) {
					return FillResult{}, broken
				}, broken,
			},
			{"another epoch", func(context.Context, FillRequest) (FillResult, error) {
				return FillResult{Revision: consent.Revision{Epoch: 8, Index: 99}}, nil
			}, consent.ErrNotReady},
			{
				"older than wanted",
				func(context.Context, FillRequest) (FillResult, error) {
					return FillResult{Revision: at(9)}, nil
				}, consent.ErrStale,
			},
			{"never an answer", func(ctx context.Context, _ FillRequest) (FillResult, error) {
				<-ctx.Done()
				return FillResult{}, ctx.Err()
			}, consent.ErrStale},
			{
				"revision never reached",
				func(context.Context, FillRequest) (FillResult, error) {
					return FillResult{Revision: at(11)}, nil
				}, consent.ErrStale,
			},
		}
		for _, tt := range tests {
			fill = tt.fill
			c.Prove(time.Now(), testBound)
			if _, err := c.Record(t.Context(), tenant, tt.name); !errors.Is(err, tt.want) {
				t.Errorf("%s: Record() = %v, want %v", tt.name, err, tt.want)
			}
		}
		c.Close()
		if _, err := c.Record(t.Context(), tenant, "anna"); !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Record() after Close = %v, want ErrNotReady", err)
		}
	})
}

// TestFillLimits checks that an oversized record or an out-of-range bucket is rejected after a
// single fill.
func TestFillLimits(t *testing.T) {
	tests := []struct {
		name    string
		result  FillResult
		refused bool
	}{
		{
			"the longest record", FillResult{Revision: at(10), Record: make([]uint64, maxRecord)},
			false,
		},
		{"a longer one", FillResult{Revision: at(10), Record: make([]uint64, maxRecord+1)}, true},
		{"the last bucket", FillResult{Revision: at(10), Bucket: 15}, false},
		{"one more", FillResult{Revision: at(10), Bucket: 16}, true},
		{"beyond all positions", FillResult{Revision: at(maxPosition + 1)}, true},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			c, tenant := proven(t, func(context.Context, FillRequest) (FillResult, error) {
				return tt.result, nil
			})
			defer c.Close()
			r, err := c.Record(t.Context(), tenant, "anna")
			if (err != nil) != tt.refused || errors.Is(err, consent.ErrStale) ||
				err == nil && !slices.Equal(r, tt.result.Record) || c.Stats().Fills != 1 {
				t.Errorf("%s: Record() = %d words, %v after %d fills, want 1 fill and "+
					"rejected = %t", tt.name, len(r), err, c.Stats().Fills, tt.refused)
			}
		})
	}
}

// TestNewerRecordReplacesOlder checks that a newer record replaces an older one in ristretto, but
// not vice versa.
func TestNewerRecordReplacesOlder(t *testing.T) {
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		return FillResult{w.AtLeast, 3, rules.Record{w.AtLeast.Index}}, nil
	})
	k := c.hasher.key(tenant.Number, "anna")
	for index := uint64(11); index < 14; index++ {
		c.Advance(index, []uint32{3}, nil)
		if _, err := c.Record(t.Context(), tenant, "anna"); err != nil {
			t.Fatal(err)
		}
		c.put(k, newEntry(k, FillResult{Revision: at(10), Bucket: 3}))
		c.store.Wait()
		if _, r, here := c.Peek(tenant, "anna"); !here || !slices.Equal(r, rules.Record{index}) {
			t.Errorf("Peek() at index %d = %v, %t, want [%d], true", index, r, here, index)
		}
	}
}

// TestStaleCacheRequestsNothing checks that Get returns ErrStale without calling Fill once the
// staleness bound is exceeded.
func TestStaleCacheRequestsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
			return FillResult{Revision: w.AtLeast}, nil
		})
		time.Sleep(testBound + time.Millisecond)
		_, err := c.Record(t.Context(), tenant, "anna")
		if fills := c.Stats().Fills; !errors.Is(err, consent.ErrStale) || fills > 0 {
			t.Errorf("Record() past the staleness bound = %v with %d fills, want ErrStale with "+
				"0 fills", err, fills)
		}
		c.Close()
	})
}

// TestFilledRecordOutlivesContext checks that a record is still returned if it arrives just as the
// caller's context is canceled.
func TestFilledRecordOutlivesContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		cancel()
		return FillResult{Revision: w.AtLeast, Record: rules.Record{9}}, nil
	})
	if r, err := c.Record(ctx, tenant, "anna"); err != nil || !slices.Equal(r, rules.Record{9}) {
		t.Errorf("Record() = %v, %v, want [9]", r, err)
	}
}

// The cache also stores negative results for unknown subjects.
func TestUnknownSubjectsAreCached(t *testing.T) {
	c, tenant := proven(t,
		func(context.Context, FillRequest) (FillResult, error) {
			return FillResult{Revision: at(10)}, nil
		})
	if _, err := c.Record(t.Context(), tenant, "nobody"); err != nil {
		t.Fatal(err)
	}
	c.store.Wait()
	if _, r, here := c.Peek(tenant, "nobody"); r != nil || !here {
		t.Errorf("Peek(unknown subject) = %v, %t, want nil, true", r, here)
	}
}

// An entry doesn't match a different subject whose key has the same first word. Nor does it match
// the same id in a different tenant or epoch.
func TestEntryMatchesOnlyItsSubject(t *testing.T) {
	k := newHasher().key(1, "anna")
	e := newEntry(k, FillResult{Revision: at(10), Bucket: 3, Record: rules.Record{1}})
	if !e.matches(k, 7) {
		t.Error("matches(own key) = false, want true")
	}
	for bit := range 64 - tagShift { // every tag bit must distinguish keys
		other := key{k.first, k.second ^ 1<<bit}
		if e.matches(other, 7) || other.hash() != k.hash() {
			t.Errorf("key with tag bit %d flipped matches the entry or changes the hash, want "+
				"neither", bit)
		}
	}
	if e.matches(k, 8) {
		t.Error("matches(different epoch) = true, want false")
	}
	h := newHasher()
	if h.key(1, "anna").hash() == h.key(2, "anna").hash() {
		t.Error("the same id hashes to the same key in two tenants, want different keys")
	}
}

func TestHitAllocatesNothing(t *testing.T) {
	if syncPointsEnabled {
		t.Skip("skipping allocation test under the race detector")
	}
	c, tenant := proven(t, func(context.Context, FillRequest) (FillResult, error) {
		return FillResult{Revision: at(10), Record: typicalRecord}, nil
	})
	_, _ = c.Record(t.Context(), tenant, "anna")
	c.store.Wait()
	const hits = 100_000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range hits {
		if _, _, err := c.Get(context.Background(), tenant, "anna"); err != nil {
			t.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	allocations, bytes := after.Mallocs-before.Mallocs, after.TotalAlloc-before.TotalAlloc
	if allocations >= hits || bytes > 16*hits {
		t.Errorf("%d hits made %d allocations of %d bytes in total, want under 1 allocation and "+
			"at most 16 bytes per hit (ristretto uses about 8)", hits, allocations, bytes)
	}
}

// TestPrefetchChangesNothing calls Prefetch on an empty cache, with too many subjects, and after
// Close. Prefetch must not affect later lookups or the counters.
func TestPrefetchChangesNothing(t *testing.T) {
	subjects := make([]string, maxPrefetch+1)
	for i := range subjects {
		subjects[i] = fmt.Sprint("subject ", i)
	}
	empty := open(t,
		Options{Fill: func(context.Context, FillRequest) (FillResult, error) {
			return FillResult{}, nil
		}})
	empty.Prefetch(shop(7), subjects)

	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		return FillResult{Revision: w.AtLeast, Bucket: 1, Record: rules.Record{9}}, nil
	})
	c.l1.eager = true
	for _, subject := range subjects[1:] {
		if _, err := c.Record(t.Context(), tenant, subject); err != nil {
			t.Fatal(err)
		}
	}
	c.store.Wait()
	before := c.Stats()
	c.Prefetch(tenant, subjects)
	if after := c.Stats(); after != before {
		t.Errorf("Stats() after Prefetch = %+v, want %+v", after, before)
	}
	if _, _, here := c.Peek(tenant, subjects[0]); here {
		t.Error("Peek(uncached subject) after Prefetch was a hit, want a miss")
	}
	if _, r, here := c.Peek(tenant, subjects[1]); !here || !slices.Equal(r, rules.Record{9}) {
		t.Errorf("Peek(cached subject) = %v, %t, want [9], true", r, here)
	}
	c.Close()
	c.Prefetch(tenant, subjects)
}

func TestPeekEach(t *testing.T) {
	const buckets, changed = 16, 5
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		n := uint64(len(w.Subject))
		bucket := uint32(n % buckets)
		return FillResult{Revision: w.AtLeast, Bucket: bucket, Record: rules.Record{n}}, nil
	})
	subjects := make([]string, 2*maxPrefetch+3)
	for i := range subjects {
		subjects[i] = strings.Repeat("a", i+1)
	}
	for _, subject := range subjects[1:] {
		if _, err := c.Record(t.Context(), tenant, subject); err != nil {
			t.Fatal(err)
		}
		c.store.Wait()
	}
	c.Advance(11, []uint32{changed}, nil)

	records, held := make([]rules.Record, len(subjects)), make([]bool, len(subjects))
	c.PeekEach(tenant, subjects, records, held)
	for i := range subjects {
		want := rules.Record{uint64(i + 1)}
		if i == 0 || (i+1)%buckets == changed {
			want = nil
		}
		if held[i] != (want != nil) || !slices.Equal(records[i], want) {
			t.Errorf("PeekEach()[%d] = %v, %t, want %v", i, records[i], held[i], want)
		}
	}

	c.Advance(12, nil, []*policy.Tenant{shop(7)})
	c.PeekEach(tenant, subjects, records, held)
	if slices.Contains(held, true) {
		t.Errorf("PeekEach(outdated tenant) = %v, want only misses", held)
	}
}
