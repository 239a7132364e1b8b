package rivals

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

const (
	subjects         = 10_000_000
	capacity         = subjects / 100 // estimated number of records that fit
	skew             = 0.99
	questionsPerSide = 100_000 // per iteration
	warmupRounds     = 40      // unmeasured iterations
	perImport        = 100     // lookups, and changes, per import entry
	tenant           = "default"
)

// records is a record cache. Its lookup method reports whether a record was cached, and loads the
// record on a miss. Its invalidate method notifies the cache of changed records.
type records interface {
	lookup(n uint64) bool
	invalidate(subjects []uint64)
}

// BenchmarkHitRatio compares the hit ratios of consentd's cache and other caches at equal memory
// use, with subjects drawn from a Zipf distribution. Memory includes the records, their index, and
// consentd's invalidation table, which any cache with per-bucket invalidation would need. During an
// import, one uniformly drawn subject changes per lookup. All caches get the same lookups in an
// iteration. A miss only yields the CPU once, whereas over a network it would take about 100 µs.
func BenchmarkHitRatio(b *testing.B) {
	for _, importing := range []bool{false, true} {
		b.Run(map[bool]string{false: "idle", true: "import"}[importing], func(b *testing.B) {
			ours, theirs := sizedCaches(b)
			questions := newQuestions(importing)
			var ourShare, behind []float64
			shares := make([][]float64, len(theirs))
			ask := func() {
				questions.next()
				our := questions.put(ours.records)
				ourShare = append(ourShare, our)
				for i, t := range theirs {
					shares[i] = append(shares[i], questions.put(t.records))
				}
				behind = append(behind, shares[0][len(shares[0])-1]-our)
			}
			for range warmupRounds {
				ask()
			}
			ourShare, behind, shares = nil, nil, make([][]float64, len(theirs))
			for b.Loop() {
				ask()
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(interleave.Median(ourShare), "ours-%")
			b.ReportMetric(ours.entries(), "ours-entries")
			b.ReportMetric(ours.megabytes, "ours-MB")
			b.ReportMetric(interleave.Median(behind), "points-behind")
			b.ReportMetric(slices.Max(behind), "max-points-behind")
			for i, t := range theirs {
				b.ReportMetric(interleave.Median(shares[i]), t.name+"-%")
				b.ReportMetric(t.entries(), t.name+"-entries")
				b.ReportMetric(t.megabytes, t.name+"-MB")
			}
		})
	}
}

// sized is a cache with its memory use, including the invalidation table.
type sized struct {
	name      string
	records   records
	entries   func() float64
	megabytes float64
}

// sizedCaches returns consentd's cache and the others, otter first, with capacities that use the
// same memory.
func sizedCaches(b *testing.B) (ours sized, theirs []sized) {
	b.Helper()
	var our *ourCache
	ourBytes := memoryOf(func() { our = newOurCache(b); fill(our, 3*capacity) })
	ours = sized{"ours", our, func() float64 {
		return float64(our.Stats().Entries)
	}, ourBytes / 1e6}
	for _, c := range caches {
		var sample, equal recordCache
		sampleBytes := memoryOf(func() {
			sample = c.make(b, capacity)
			fill(filled{sample}, 3*capacity)
		})
		size := int((ourBytes - floorBytes) / (sampleBytes / float64(sample.entries())))
		bytes := memoryOf(func() { equal = c.make(b, size); fill(filled{equal}, 3*capacity) })
		theirs = append(theirs, sized{c.name, filled{equal}, func() float64 {
			return float64(equal.entries())
		}, (bytes + floorBytes) / 1e6})
		runtime.KeepAlive(sample)
	}
	runtime.KeepAlive(our)
	return ours, theirs
}

// floorBytes is the size of the invalidation table. It is charged to the other caches as well.
const floorBytes = 8 * event.Buckets

// fill looks up subjects until the cache is full.
func fill(r records, subjects uint64) {
	for n := range subjects {
		r.lookup(n)
	}
}

// memoryOf calls a function and returns the resulting growth of the live heap, in bytes.
func memoryOf(made func()) float64 {
	before := inUse()
	made()
	return float64(inUse()) - float64(before)
}

func inUse() uint64 {
	runtime.GC()
	runtime.GC() // frees memory held by finalizers and pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// questions generates lookups and, during an import, changes.
type questions struct {
	law       *zipf
	importing bool
	about     []uint64
	changed   []uint64
}

func newQuestions(importing bool) *questions {
	return &questions{
		law: newZipf(1, subjects, skew), importing: importing,
		about: make([]uint64, questionsPerSide),
	}
}

// next draws new subjects.
func (q *questions) next() {
	for i := range q.about {
		q.about[i] = q.law.next()
	}
	if q.importing {
		q.changed = slices.Grow(q.changed[:0], questionsPerSide)[:questionsPerSide]
		for i := range q.changed {
			q.changed[i] = q.law.random.Uint64N(subjects)
		}
	}
}

// put sends the lookups to a cache, and returns the hit ratio in percent.
func (q *questions) put(to records) float64 {
	found := 0
	for from := 0; from < len(q.about); from += perImport {
		for _, n := range q.about[from : from+perImport] {
			if to.lookup(n) {
				found++
			}
		}
		if q.importing {
			to.invalidate(q.changed[from : from+perImport])
		}
	}
	return 100 * float64(found) / float64(len(q.about))
}

// recordOf returns a dummy record sized to hold a grant and its confirmation.
func recordOf(n uint64) rules.Record { return rules.Record{n, 2, 3, 4, 5, 6} }

func bucketOf(n uint64) uint32 { return uint32(scatter(n^0x9e3779b97f4a7c15) % event.Buckets) }

// ourCache is consentd's near cache with its change notifications.
type ourCache struct {
	*cache.Cache
	tenant   *policy.Tenant
	asked    uint64 // subject of the current lookup
	missed   bool   // whether the current lookup loaded the record
	position uint64
	buckets  []uint32
}

func newOurCache(b *testing.B) *ourCache {
	b.Helper()
	o := &ourCache{tenant: &policy.Tenant{Name: tenant, Number: 1, Epoch: 1}, position: 1}
	var err error
	if o.Cache, err = cache.New(cache.Options{MaxBytes: 32 << 20, Fill: o.get}); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(o.Close)
	o.Reset(
		consent.Revision{Epoch: 1, Index: o.position}, map[string]*policy.Tenant{tenant: o.tenant},
	)
	o.Prove(time.Now(), time.Hour)
	return o
}

func (o *ourCache) get(_ context.Context, w cache.FillRequest) (cache.FillResult, error) {
	o.missed = true
	runtime.Gosched()
	return cache.FillResult{
		Revision: w.AtLeast, Bucket: bucketOf(o.asked), Record: recordOf(o.asked),
	}, nil
}

func (o *ourCache) lookup(n uint64) bool {
	o.asked, o.missed = n, false
	if _, err := o.Record(context.Background(), o.tenant, interleave.IDOf(n)); err != nil {
		panic(fmt.Sprintf("subject %d: %v", n, err))
	}
	return !o.missed
}

func (o *ourCache) invalidate(subjects []uint64) {
	o.buckets = o.buckets[:0]
	for _, n := range subjects {
		o.buckets = append(o.buckets, bucketOf(n))
	}
	o.position++
	o.Advance(o.position, o.buckets, nil)
}

// filled wraps a recordCache. It loads records on a miss and invalidates only the changed records.
type filled struct{ recordCache }

func (f filled) lookup(n uint64) bool {
	key := keyOf(interleave.IDOf(n))
	if _, held := f.get(key); held {
		return true
	}
	f.put(key, recordOf(n))
	return false
}

func (f filled) invalidate(subjects []uint64) {
	for _, n := range subjects {
		f.remove(keyOf(interleave.IDOf(n)))
	}
}
