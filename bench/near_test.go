package bench_test

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"github.com/dchest/siphash"
)

// lookups is the number of lookups in one measurement.
const lookups = 1 << 16

// BenchmarkNearCacheHit measures a near-cache hit, including the view and the age check that a
// decision needs. The baseline is the least possible work: a keyed hash of tenant and subject, a
// hit in a Go map of the same size, and reading the clock. It reports the bytes allocated by a hit
// too.
func BenchmarkNearCacheHit(b *testing.B) {
	for _, size := range []int{10_000, 1_000_000} {
		b.Run(fmt.Sprintf("subjects=%d", size), func(b *testing.B) {
			ids := hotIDs(size)
			held, bare := newHeldCache(b, ids), newPlainMap(ids)
			pairs(b, side{"hit-ns", func() float64 {
				return held.hit(b, ids)
			}}, side{"bare-ns", func() float64 { return bare.hit(b, ids) }})
			b.ReportMetric(allocated(func() { held.hit(b, ids) })/lookups, "B/hit")
		})
	}
}

// hotIDs returns IDs in an order unrelated to their memory addresses.
func hotIDs(size int) []string {
	ids := make([]string, size)
	for i, n := range shuffled(size) {
		ids[i] = subjectID(n)
	}
	return ids
}

// allocated returns the number of bytes that the process allocates while the given function runs.
func allocated(during func()) float64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	during()
	runtime.ReadMemStats(&after)
	return float64(after.TotalAlloc - before.TotalAlloc)
}

// shortRecord returns a dummy record as large as a record with a confirmed consent. It is never
// evaluated.
func shortRecord(n int) rules.Record { return rules.Record{uint64(n), 2, 3, 4, 5, 6} }

// heldCache is a cache that holds the records of all subjects.
type heldCache struct {
	*cache.Cache
	tenant *policy.Tenant
}

func newHeldCache(b *testing.B, ids []string) heldCache {
	b.Helper()
	at := consent.Revision{Epoch: 1, Index: 1}
	fill := func(_ context.Context, w cache.FillRequest) (cache.FillResult, error) {
		n := len(w.Subject)
		return cache.FillResult{Revision: at, Bucket: uint32(n), Record: shortRecord(n)}, nil
	}
	c, err := cache.New(cache.Options{MaxBytes: 1 << 30, Fill: fill})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	h := heldCache{c, &policy.Tenant{Name: tenant, Number: 1, Epoch: at.Epoch}}
	c.Reset(at, map[string]*policy.Tenant{tenant: h.tenant})
	c.Prove(time.Now(), time.Hour)
	testwait.For(b, "all records to be cached", func() bool { return h.fillAll(b, ids) })
	return h
}

// fillAll loads all subjects into the cache, and reports whether they were all already cached.
func (h heldCache) fillAll(b *testing.B, ids []string) bool {
	b.Helper()
	all := true
	for _, id := range ids {
		if _, _, held := h.Peek(h.tenant, id); held {
			continue
		}
		all = false
		if _, err := h.Record(b.Context(), h.tenant, id); err != nil {
			b.Fatal(err)
		}
	}
	return all
}

// hit returns the duration of a lookup in nanoseconds.
func (h heldCache) hit(b *testing.B, ids []string) float64 {
	b.Helper()
	ctx := context.Background()
	return timePerLookup(ids, func(id string) {
		view := h.View()
		record, err := h.Record(ctx, view.Tenants[tenant], id)
		_, fresh := view.Age(time.Now())
		if err != nil || len(record) == 0 || !fresh {
			b.Fatalf("Record() = %v, %v, fresh = %t, want a non-empty, fresh record",
				record, err, fresh)
		}
	})
}

// plainMap is a Go map from keyed hashes to records.
type plainMap struct {
	k0, k1 uint64
	of     map[[2]uint64]rules.Record
}

func newPlainMap(ids []string) plainMap {
	var secret [16]byte
	_, _ = rand.Read(secret[:])
	m := plainMap{
		binary.LittleEndian.Uint64(secret[:8]), binary.LittleEndian.Uint64(secret[8:]),
		make(map[[2]uint64]rules.Record, len(ids)),
	}
	for _, id := range ids {
		m.of[m.key(id)] = shortRecord(len(id))
	}
	return m
}

func (m plainMap) key(id string) [2]uint64 {
	var space [64]byte
	first, second := siphash.Hash128(
		m.k0, m.k1, append(binary.LittleEndian.AppendUint32(space[:0], 1), id...),
	)
	return [2]uint64{first, second}
}

// hit returns the duration of a minimal lookup in nanoseconds.
func (m plainMap) hit(b *testing.B, ids []string) float64 {
	b.Helper()
	return timePerLookup(ids, func(id string) { m.lookUp(b, id) })
}

func (m plainMap) lookUp(b *testing.B, id string) {
	if record := m.of[m.key(id)]; len(record) == 0 || time.Now().IsZero() {
		b.Fatal("map lookup returned no record, want a hit")
	}
}

// timePerLookup returns the mean duration of lookups in nanoseconds.
func timePerLookup(ids []string, lookUp func(id string)) float64 {
	began := time.Now()
	next := 0
	for range lookups {
		lookUp(ids[next])
		if next++; next == len(ids) {
			next = 0
		}
	}
	return float64(time.Since(began)) / lookups
}

// BenchmarkNearCacheMiss compares the CPU time of a near-cache miss with the same check without a
// cache. The checks run concurrently, and client and server share a process.
func BenchmarkNearCacheMiss(b *testing.B) {
	node := startNode(b)
	var remote float64
	for _, side := range []struct {
		name string
		sdk
	}{{"remote", dialSDK(b, serveNode(b, node))}, {"near", dialNear(b, node)}} {
		b.Run(side.name, func(b *testing.B) {
			var asked atomic.Int64
			b.SetParallelism(4)
			began := usedCPU(b, os.Getpid())
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					id := fmt.Sprintf("%d.%d@example.com", b.N, asked.Add(1))
					question := client.Question{Subject: id, Permission: permission}
					if _, err := side.Check(b.Context(), question); err != nil {
						b.Error(err)
						return
					}
				}
			})
			took := float64(usedCPU(b, os.Getpid())-began) / float64(b.N)
			b.ReportMetric(took, "ns/op")
			if side.name == "remote" {
				remote = took
			} else if remote > 0 {
				b.ReportMetric(took/remote, "ratio")
			}
		})
	}
}

// BenchmarkSidecarHit compares the throughput of sidecar cache hits over a Unix socket with an
// empty handler that decodes the same messages.
func BenchmarkSidecarHit(b *testing.B) {
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			sidecar, empty := startSidecar(b, "unix"), startEmpty(b, "unix")
			pairs(b, sidecar.checks(b, "sidecar/s", callers), empty.checks(b, "empty/s", callers))
		})
	}
}

// checks returns a benchmark side that measures unary Check throughput in a closed loop.
func (s service) checks(b *testing.B, unit string, callers int) side {
	return side{unit, func() float64 {
		return rate(b, callers, func(_, number int) error {
			return s.check(s.ids[number%len(s.ids)])
		})
	}}
}

// startSidecar starts a replica and a sidecar that has cached the records of all subjects.
func startSidecar(tb testing.TB, transport string) service {
	tb.Helper()
	replica := startReplica(tb, "unix")
	near, err := client.NewNearCache(nearcache.Options{Conn: replica.conn, MaxBytes: 64 << 20})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(near.Close)
	testwait.For(tb, "the sidecar to be ready", func() bool { return near.Ready() == nil })
	s := serve(tb, transport, server.Options{
		State: near, Upstream: replica.conn, Ready: near.Ready,
		Logger: slog.New(slog.DiscardHandler),
	})
	testwait.For(tb, "all records to be cached", func() bool { return holdsAll(tb, near, s.ids) })
	return s
}

// holdsAll reads all subjects through a near cache, and reports whether they were all already
// cached.
func holdsAll(tb testing.TB, near *nearcache.Cache, ids []string) bool {
	tb.Helper()
	ctx := context.Background()
	view, err := near.View(ctx, consent.Consistency{})
	if err != nil {
		tb.Fatal(err)
	}
	all := true
	for _, id := range ids {
		if _, _, held := near.Cached(view.Tenants[tenant], id); held {
			continue
		}
		all = false
		_, err := near.Record(ctx, view.Tenants[tenant], id, nil)
		if err != nil && !errors.Is(err, consent.ErrStale) { // possible on an overloaded machine
			tb.Fatal(err)
		}
	}
	return all
}
