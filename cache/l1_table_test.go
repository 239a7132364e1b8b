package cache

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/consentd/consentd/internal/rules"
)

// A frequently read subject is promoted to the L1 table and then served from there.
func TestHotSubjectsAreInL1(t *testing.T) {
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		return FillResult{Revision: w.AtLeast, Record: rules.Record{9}}, nil
	})
	k := c.hasher.key(tenant.Number, "anna")
	for lookups := 0; c.l1.get(k).first == nil; lookups++ {
		if lookups == 100_000 {
			t.Fatalf("subject was not promoted to L1 after %d lookups", lookups)
		}
		if _, err := c.Record(t.Context(), tenant, "anna"); err != nil {
			t.Fatal(err)
		}
	}
	c.store.Del(k.hash())
	c.store.Wait()
	for range 10 {
		if _, r, here := c.Peek(tenant, "anna"); here {
			if len(r) != 1 || r[0] != 9 {
				t.Errorf("Peek() from L1 = %v, want [9]", r)
			}
			return
		}
	}
	t.Error("all 10 Peek calls missed, want an L1 hit")
}

// One lookup in 32 bypasses the L1 table, so that ristretto samples the accesses.
func TestSomeLookupsBypassL1(t *testing.T) {
	f, bypassed := newL1Table(MinBytes), 0
	for n := range uint64(32_000) {
		if f.bypasses(n) {
			bypassed++
		}
	}
	if bypassed < 900 || bypassed > 1100 {
		t.Errorf("%d of 32,000 lookups bypassed L1, want about 1,000", bypassed)
	}
}

// A newer record of the same subject replaces the older one at once.
func TestNewerEntryReplacesOlder(t *testing.T) {
	f := newL1Table(2 * bytesPerL1Slot)
	own, neighbour, other := key{first: 1 << 40}, key{first: 2 << 40}, key{first: 3 << 40}
	f.put(own, newEntry(own, FillResult{Revision: at(1)}))
	f.put(neighbour, newEntry(neighbour, FillResult{Revision: at(1)}))
	if f.get(own).first == nil || f.get(neighbour).first == nil {
		t.Error("a subject was evicted from a two-slot table, want both subjects cached")
	}
	if !f.isFree(own) || !f.isFree(neighbour) || f.isFree(other) {
		t.Errorf("isFree(own, neighbour, other) = %t, %t, %t, want true, true, false",
			f.isFree(own), f.isFree(neighbour), f.isFree(other))
	}
}

// Close also clears the L1 table.
func TestCloseClearsL1(t *testing.T) {
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		return FillResult{Revision: w.AtLeast}, nil
	})
	k := c.hasher.key(tenant.Number, "anna")
	c.l1.put(k, newEntry(k, FillResult{Revision: at(10)}))
	c.Close()
	if c.l1.get(k).first != nil {
		t.Error("L1 table still contains a record after Close")
	}
}

// Several goroutines concurrently put subjects that map to the same slot. No goroutine may read
// another subject's entry.
func TestSharedSlotKeepsSubjectsApart(t *testing.T) {
	f := newL1Table(2 * bytesPerL1Slot)
	if len(f.slots) != 2 {
		t.Fatalf("got %d slots, want 2", len(f.slots))
	}
	var all sync.WaitGroup
	var gets [4]int
	for own := range gets {
		all.Go(func() {
			// Use the same tag for all keys, so that only the hash differs.
			k := key{first: uint64(own+1) << 8, second: 5}
			e := newEntry(k, FillResult{Revision: at(uint64(own + 1))})
			// A goroutine that is preempted within put blocks the slot for all others.
			for round := 0; round < 100_000 || gets[own] == 0; round++ {
				f.put(k, e)
				if got := f.get(k); got.first != nil {
					gets[own]++
					if got.position() != uint64(own+1) {
						t.Errorf("get(subject %d) returned the entry for subject %d",
							own+1, got.position())
						return
					}
				}
			}
		})
	}
	all.Wait()
}

// Large entries aren't promoted, which bounds the memory that ristretto doesn't account for.
func TestLargeEntriesAreNotPromoted(t *testing.T) {
	f := newL1Table(MinBytes)
	k := key{first: 1 << 20}
	for words, want := range map[int]bool{
		10: true, maxL1Entry/8 - entryHeader: true, maxL1Entry / 8: false, 9000: false,
	} {
		e := newEntry(k, FillResult{Revision: at(1), Record: make(rules.Record, words)})
		promoted := 0
		for lookup := range uint64(6400) {
			if f.promotes(lookup, k, e) {
				promoted++
			}
		}
		if got := promoted > 0; got != want {
			t.Errorf("%d-word entry: promoted = %t (in %d of 6400 lookups), want %t",
				words, got, promoted, want)
		}
	}
}

// The memory limit also holds with an L1 table full of entries that ristretto has evicted.
func TestMemoryWithFullL1(t *testing.T) {
	before := liveHeap()
	h := newChurner(t, MinBytes, maxL1Entry/8-entryHeader)
	defer h.c.Close()
	for slots := uint64(len(h.c.l1.slots)); h.c.Stats().Evictions < 4*slots; h.c.store.Wait() {
		for range 200 {
			h.c.l1.put(h.addNext())
		}
	}
	isNear(t, fmt.Sprintf("heap with %d slots", len(h.c.l1.slots)), liveHeap()-before, MinBytes)
}
