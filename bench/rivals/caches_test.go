package rivals

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/Yiling-J/theine-go"
	"github.com/dchest/siphash"
	"github.com/dgraph-io/ristretto/v2"
	"github.com/maypok86/otter/v2"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testwait"
)

// recordCache is a cache of records with a limited number of entries. It is safe for concurrent
// use.
type recordCache interface {
	get(key [2]uint64) (rules.Record, bool)
	put(key [2]uint64, r rules.Record)
	remove(key [2]uint64)
	entries() int
}

// caches are the libraries that consentd's cache is compared with.
var caches = []struct {
	name string
	make func(tb testing.TB, size int) recordCache
}{
	{"otter", newOtter},
	{"theine", newTheine},
	{"ristretto", newRistretto},
	{"map", newShardedMap},
}

type otterCache struct {
	*otter.Cache[[2]uint64, rules.Record]
}

func newOtter(tb testing.TB, size int) recordCache {
	tb.Helper()
	c, err := otter.New(&otter.Options[[2]uint64, rules.Record]{MaximumSize: size})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { c.StopAllGoroutines() })
	return otterCache{c}
}

func (o otterCache) get(key [2]uint64) (rules.Record, bool) { return o.GetIfPresent(key) }
func (o otterCache) put(key [2]uint64, r rules.Record)      { o.Set(key, r) }
func (o otterCache) remove(key [2]uint64)                   { o.Invalidate(key) }
func (o otterCache) entries() int                           { return o.EstimatedSize() }

type theineCache struct {
	*theine.Cache[[2]uint64, rules.Record]
}

func newTheine(tb testing.TB, size int) recordCache {
	tb.Helper()
	c, err := theine.NewBuilder[[2]uint64, rules.Record](int64(size)).Build()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return theineCache{c}
}

func (c theineCache) get(key [2]uint64) (rules.Record, bool) { return c.Get(key) }
func (c theineCache) put(key [2]uint64, r rules.Record)      { c.Set(key, r, 1) }
func (c theineCache) remove(key [2]uint64)                   { c.Delete(key) }
func (c theineCache) entries() int                           { return c.EstimatedSize() }

// ristrettoCache uses only half of the key, because ristretto doesn't support 128-bit keys.
type ristrettoCache struct {
	*ristretto.Cache[uint64, rules.Record]
}

func newRistretto(tb testing.TB, size int) recordCache {
	tb.Helper()
	c, err := ristretto.NewCache(&ristretto.Config[uint64, rules.Record]{
		NumCounters: int64(10 * size), MaxCost: int64(size), BufferItems: 64,
		IgnoreInternalCost: true,
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return ristrettoCache{c}
}

func (c ristrettoCache) get(key [2]uint64) (rules.Record, bool) { return c.Get(key[0]) }
func (c ristrettoCache) put(key [2]uint64, r rules.Record)      { c.Set(key[0], r, 1) }
func (c ristrettoCache) remove(key [2]uint64)                   { c.Del(key[0]) }

func (c ristrettoCache) entries() int {
	c.Wait()
	return int(c.MaxCost() - c.RemainingCost())
}

// shardedMap is a minimal cache of mutex-protected maps. A full shard evicts an arbitrary entry.
type shardedMap struct {
	shards [256]struct {
		sync.RWMutex
		of map[[2]uint64]rules.Record
		_  [32]byte // padding, so that the locks of two shards don't share a cache line
	}
	capacity int // entries in each shard
}

func newShardedMap(_ testing.TB, size int) recordCache {
	m := new(shardedMap)
	m.capacity = max(1, size/len(m.shards))
	for i := range m.shards {
		m.shards[i].of = map[[2]uint64]rules.Record{}
	}
	return m
}

func (m *shardedMap) get(key [2]uint64) (rules.Record, bool) {
	s := &m.shards[key[1]%uint64(len(m.shards))]
	s.RLock()
	defer s.RUnlock()
	r, held := s.of[key]
	return r, held
}

func (m *shardedMap) put(key [2]uint64, r rules.Record) {
	s := &m.shards[key[1]%uint64(len(m.shards))]
	s.Lock()
	defer s.Unlock()
	if _, held := s.of[key]; !held && len(s.of) >= m.capacity {
		for victim := range s.of {
			delete(s.of, victim)
			break
		}
	}
	s.of[key] = r
}

func (m *shardedMap) remove(key [2]uint64) {
	s := &m.shards[key[1]%uint64(len(m.shards))]
	s.Lock()
	defer s.Unlock()
	delete(s.of, key)
}

func (m *shardedMap) entries() int {
	held := 0
	for i := range m.shards {
		s := &m.shards[i]
		s.RLock()
		held += len(s.of)
		s.RUnlock()
	}
	return held
}

// keyOf returns a keyed hash of the tenant and subject. Any cache that doesn't store IDs must
// compute such a hash.
func keyOf(id string) [2]uint64 {
	var space [64]byte
	first, second := siphash.Hash128(
		1, 2, append(binary.LittleEndian.AppendUint32(space[:0], 1), id...),
	)
	return [2]uint64{first, second}
}

var errMissing = errors.New("a record that was put is missing")

// BenchmarkCacheHit compares the hits per second of each fully populated cache with consentd's
// cache. All caches do the same work: a hit loads the current view, hashes the subject's ID, finds
// the record, reads the clock, and checks that the view is within the staleness bound.
func BenchmarkCacheHit(b *testing.B) {
	for _, goroutines := range []int{1, 64} {
		for _, c := range caches {
			b.Run(fmt.Sprintf("%s/goroutines=%d", c.name, goroutines), func(b *testing.B) {
				pairs(b, goroutines, hitsOf(b, c.make(b, 4*population)), ourHits(b))
			})
		}
	}
}

const hitsAtOnce = 256 // lookups per timed batch

// hitsOf fills a cache with records that contain the expected answer.
func hitsOf(tb testing.TB, c recordCache) interleave.Side {
	tb.Helper()
	testwait.For(tb, "all records to be cached", func() bool {
		all := true
		for n, id := range ids {
			if _, held := c.get(keyOf(id)); !held {
				all = false
				c.put(keyOf(id), answerRecord(n))
			}
		}
		return all
	})

	views, _ := newOurHitCache(tb) // provides only the view, no records
	return interleave.Side{AtOnce: hitsAtOnce, Ask: func(
		_ int, subjects []int, allowed []bool,
	) error {
		for i, n := range subjects {
			view := views.View()
			r, held := c.get(keyOf(ids[n]))
			if _, fresh := view.Age(time.Now()); !held || !fresh || view.Tenants[tenant] == nil {
				return errMissing
			}
			allowed[i] = r[0] == 0
		}
		return nil
	}}
}

// answerRecord returns a record of the same size as recordOf. Its first word is 0 if n is even.
func answerRecord(n int) rules.Record { return rules.Record{uint64(n % 2), 2, 3, 4, 5, 6} }

// newOurHitCache returns an empty consentd cache with a fresh view, along with its tenant.
func newOurHitCache(tb testing.TB) (*cache.Cache, *policy.Tenant) {
	tb.Helper()
	numbers := make(map[string]int, len(ids))
	for n, id := range ids {
		numbers[id] = n
	}
	revision := consent.Revision{Epoch: 1, Index: 1}
	c, err := cache.New(cache.Options{MaxBytes: 64 << 20, Fill: func(
		_ context.Context, w cache.FillRequest,
	) (cache.FillResult, error) {
		n := numbers[w.Subject]
		return cache.FillResult{
			Revision: revision, Bucket: bucketOf(uint64(n)), Record: answerRecord(n),
		}, nil
	}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	t := &policy.Tenant{Name: tenant, Number: 1, Epoch: revision.Epoch}
	c.Reset(revision, map[string]*policy.Tenant{tenant: t})
	c.Prove(time.Now(), time.Hour)
	return c, t
}

// ourHits fills consentd's cache and returns a Side that measures cache hits.
func ourHits(tb testing.TB) interleave.Side {
	tb.Helper()
	c, t := newOurHitCache(tb)
	ctx := context.Background()
	testwait.For(tb, "all records to be cached", func() bool {
		all := true
		for _, id := range ids {
			if _, _, held := c.Peek(t, id); !held {
				all = false
				if _, err := c.Record(ctx, t, id); err != nil {
					tb.Fatal(err)
				}
			}
		}
		return all
	})
	return interleave.Side{AtOnce: hitsAtOnce, Ask: func(
		_ int, subjects []int, allowed []bool,
	) error {
		for i, n := range subjects {
			view := c.View()
			r, err := c.Record(ctx, view.Tenants[tenant], ids[n])
			if _, fresh := view.Age(time.Now()); err != nil || !fresh || len(r) == 0 {
				return errors.Join(errMissing, err)
			}
			allowed[i] = r[0] == 0
		}
		return nil
	}}
}

// TestCaches checks that all caches store records, invalidate them and respect their limit.
func TestCaches(t *testing.T) {
	for _, c := range caches {
		t.Run(c.name, func(t *testing.T) {
			allowed, about := make([]bool, hitsAtOnce), order[:hitsAtOnce]
			err := hitsOf(t, c.make(t, 4*population)).Ask(0, about, allowed)
			if err == nil {
				err = interleave.Verify(about, allowed)
			}
			if err != nil {
				t.Error(err)
			}
			small := c.make(t, 1024)
			for n := range 10_000 {
				small.put(keyOf(ids[n]), answerRecord(n))
			}
			testwait.For(t, "the cache to shrink to its limit", func() bool {
				return small.entries() <= 1024+1024/10
			})
			for _, id := range ids {
				small.remove(keyOf(id))
			}
			testwait.For(t, "the cache to be empty", func() bool { return small.entries() == 0 })
		})
	}
	allowed := make([]bool, hitsAtOnce)
	if err := ourHits(t).Ask(0, order[:hitsAtOnce], allowed); err != nil ||
		interleave.Verify(order[:hitsAtOnce], allowed) != nil {
		t.Errorf("consentd cache: Ask() = %v, Verify() = %v, want no errors",
			err, interleave.Verify(order[:hitsAtOnce], allowed))
	}
}
