package cache

import (
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testBound is a staleness bound long enough that no freshness proof expires on a busy machine.
const testBound = time.Hour

// at returns a revision of epoch 7, which most tests use.
func at(index uint64) consent.Revision { return consent.Revision{Epoch: 7, Index: index} }

// shop returns the test tenant for the given epoch.
func shop(epoch uint64) *policy.Tenant {
	return &policy.Tenant{Name: "shop", Number: 1, Epoch: epoch}
}

func tenants(of ...*policy.Tenant) map[string]*policy.Tenant {
	all := map[string]*policy.Tenant{}
	for _, t := range of {
		all[t.Name] = t
	}
	return all
}

// open returns a cache with a small number of buckets. The cache is closed when the test ends.
func open(t *testing.T, o Options) *Cache {
	t.Helper()
	if o.MaxBytes == 0 {
		o.MaxBytes = MinBytes
	}
	c, err := newCache(o, 16)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestNewRejectsInvalidSizes(t *testing.T) {
	for _, bytes := range []int64{-1, MinBytes - 1, mostBytes + 1, math.MaxInt64} {
		if _, err := New(Options{
			MaxBytes: bytes,
			Fill: func(context.Context, FillRequest) (FillResult, error) {
				return FillResult{}, nil
			},
		}); err == nil {
			t.Errorf("New(MaxBytes: %d) succeeded, want an error", bytes)
		}
	}
}

func TestRecordIsFilledOnce(t *testing.T) {
	words := rules.Record{1, 2, 3}
	fills := 0
	c := open(t, Options{Fill: func(_ context.Context, w FillRequest) (FillResult, error) {
		fills++
		if w != (FillRequest{"shop", "anna", at(10)}) {
			t.Errorf("Fill request = %+v, want shop/anna at index 10", w)
		}
		return FillResult{Revision: at(10), Bucket: 3, Record: words}, nil
	}})
	tenant := shop(7)
	c.Reset(at(10), tenants(tenant))
	if _, err := c.Record(t.Context(), tenant, "anna"); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Record() before the first freshness proof = %v, want ErrNotReady", err)
	}
	c.Prove(time.Now(), testBound)
	for range 3 {
		got, err := c.Record(t.Context(), tenant, "anna")
		if err != nil || !slices.Equal(got, words) {
			t.Fatalf("Record() = %v, %v, want %v", got, err, words)
		}
		c.store.Wait()
	}
	if _, got, here := c.Peek(tenant, "anna"); !here || !slices.Equal(got, words) {
		t.Errorf("Peek() = %v, %t, want %v, true", got, here, words)
	}
	c.Advance(11, []uint32{3}, nil)
	if _, got, here := c.Peek(tenant, "anna"); here {
		t.Errorf("Peek() after invalidating the bucket = %v, want a miss", got)
	}
	if fills != 1 {
		t.Errorf("got %d Fill calls, want 1", fills)
	}
	if s := c.Stats(); s.Hits != 3 || s.Misses != 2 || s.Fills != 1 || s.Entries != 1 {
		t.Errorf("Stats() = %+v, want 3 hits, 2 misses, 1 fill and 1 entry", s)
	}
}

// TestAddKeepsABurst adds more records than fit in ristretto's queue, with no spare CPU to drain
// the queue.
func TestAddKeepsABurst(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	c := open(t, Options{})
	c.Reset(at(1), tenants(shop(7)))

	const records = 4 * maxQueued
	for i := range records {
		request := FillRequest{Tenant: "shop", Subject: strconv.Itoa(i), AtLeast: at(1)}
		if err := c.Add(request, FillResult{Revision: at(1)}); err != nil {
			t.Fatal(err)
		}
	}

	c.store.Wait()
	if got := c.Stats().Entries; got != records {
		t.Errorf("Stats().Entries = %d, want %d", got, records)
	}
}
