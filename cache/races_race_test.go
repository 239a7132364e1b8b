//go:build race

package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dgraph-io/ristretto/v2"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testhistory"
)

// world models the replicated state of a single subject at each index, and the replicas' progress.
type world struct {
	*testhistory.History
	committed atomic.Uint64 // latest index on the replica that serves fills
	restored  atomic.Bool   // a backup was restored, so the replicas are in the next epoch
}

const (
	ownBucket, otherBucket = 3, 4 // the subject's bucket and an unrelated one
	orderSpacing           = 12   // index offset between consecutive schedules
)

// newWorld returns a world that begins at revision start. The changes and policies arguments are
// the offsets from start at which the subject or the tenant's policy changes.
func newWorld(start consent.Revision, changes, policies []uint64) *world {
	w := &world{History: testhistory.New(start, 1)}
	w.committed.Store(start.Index)
	for i := range uint64(orderSpacing) {
		var changed []int
		if slices.Contains(changes, i+1) {
			changed = []int{0}
		}
		if next := w.Add(1, changed...); slices.Contains(policies, i+1) {
			next.Policy++
		}
	}
	return w
}

// subject returns a subject id that is unique to this world.
func (w *world) subject() string { return fmt.Sprint("subject-", w.start().Epoch) }

func (w *world) start() consent.Revision { return w.States[0].At }

func (w *world) at(index uint64) *testhistory.State { return &w.States[index-w.start().Index] }

// fill simulates a replica that may be behind or ahead of the publisher. The schedule picks the
// replica's position at random.
func (w *world) fill(s *schedule, want FillRequest) (FillResult, error) {
	s.pause("asked")
	from, to := want.AtLeast.Index, w.committed.Load()
	if w.restored.Load() {
		return FillResult{
			Revision: consent.Revision{Epoch: w.start().Epoch + 1, Index: to}, Bucket: ownBucket,
			Record: rules.Record{0},
		}, nil
	}
	position := from
	if to > from {
		position = from + uint64(s.pick(int(to-from)+1))
	}
	state := w.at(position)
	f := FillResult{state.At, ownBucket, state.Record(0)}
	s.pause("record read")
	return f, nil
}

// testedCache is implemented by both caches under test. A lookup result includes its revision.
type testedCache interface {
	begin(w *world, s *schedule)
	advance(w *world, position uint64)
	reset(w *world, position uint64)
	restore(w *world)
	look(w *world) (backend.View, rules.Record, error)
}

type publishFunc = func(n testedCache, w *world, s *schedule)

// races lists the scenarios that run concurrently with readers. Each starts at the world's first
// revision, with the subject's record either cached or uncached.
var races = []struct {
	name     string
	changes  []uint64
	policies []uint64
	held     bool // the subject's record is cached from the start
	readers  int
	publish  publishFunc
}{
	{
		"change races with a fill", []uint64{1}, nil, false, 1,
		func(n testedCache, w *world, s *schedule) { step(n, w, s, 1, 2) },
	},
	{
		"change races with a hit", []uint64{1}, nil, true, 1,
		func(n testedCache, w *world, s *schedule) { step(n, w, s, 1, 2) },
	},
	{
		"two changes", []uint64{1, 2}, nil, true, 1,
		func(n testedCache, w *world, s *schedule) { step(n, w, s, 1, 2) },
	},
	{
		"the replica that is asked is ahead", []uint64{2}, nil, false, 1,
		func(n testedCache, w *world, s *schedule) {
			w.committed.Add(2)
			s.pause("committed")
			n.advance(w, w.start().Index+1)
			n.advance(w, w.start().Index+2)
		},
	},
	{
		"a gap in the stream", []uint64{1, 3}, nil, true, 1,
		func(n testedCache, w *world, s *schedule) {
			w.committed.Add(2)
			s.pause("committed")
			n.reset(w, w.start().Index+2)
			step(n, w, s, 3)
		},
	},
	{
		"a policy changes", []uint64{2}, []uint64{1}, true, 1,
		func(n testedCache, w *world, s *schedule) { step(n, w, s, 1, 2) },
	},
	{
		"a backup is restored", []uint64{1}, nil, true, 1,
		func(n testedCache, w *world, s *schedule) {
			step(n, w, s, 1)
			w.restored.Store(true)
			s.pause("restored")
			n.restore(w)
		},
	},
	{
		"two readers", []uint64{1}, nil, false, 2,
		func(n testedCache, w *world, s *schedule) { step(n, w, s, 1) },
	},
}

// step commits positions one after another, and publishes each.
func step(n testedCache, w *world, s *schedule, positions ...uint64) {
	for _, p := range positions {
		w.committed.Store(w.start().Index + p)
		s.pause("committed")
		n.advance(w, w.start().Index+p)
	}
}

// For any interleaving of reader, publisher and replica, a lookup returns the correct record for
// its revision. 100 interleavings per race are enough to catch every injected cache bug; see
// cluster/chaos_bugs_table_test.go.
func TestAnswersAreExactInAnyOrder(t *testing.T) {
	for _, eager := range []bool{false, true} {
		if result := runRaces(t, 100,
			func(t *testing.T) testedCache { return newExactCache(t, eager) }); result.wrong > 0 {
			t.Errorf("eager L1 = %t: got wrong results in %d of %d interleavings, want 0; first "+
				"failure: %s", eager, result.wrong, result.orders, result.first)
		}
	}
}

// A naive cache, which stores every record it reads and deletes or overwrites changed records, must
// fail under these races. Otherwise the test above would prove nothing.
func TestNaiveCacheFailsUnderRaces(t *testing.T) {
	for _, set := range []bool{false, true} {
		result := runRaces(t, 20, func(t *testing.T) testedCache { return newNaiveCache(t, set) })
		t.Logf("overwrite on change = %t: wrong results in %d of %d interleavings; first "+
			"failure: %s", set, result.wrong, result.orders, result.first)
		if result.wrong == 0 {
			t.Errorf("naive cache (overwrite on change = %t) passed all %d interleavings, want a "+
				"wrong result", set, result.orders)
		}
	}
}

type trial struct {
	orders, wrong int
	first         string
}

// runRaces runs each race under the given number of interleavings, generated from fixed seeds.
func runRaces(t *testing.T, orders int, make func(*testing.T) testedCache) (all trial) {
	for _, race := range races {
		synctest.Test(t, func(t *testing.T) {
			n := make(t)
			var result trial
			for ; result.orders < orders; result.orders++ {
				s := newSchedule(result.orders)
				w := newWorld(consent.Revision{
					Epoch: 100 + 2*uint64(result.orders),
					Index: 10 + orderSpacing*uint64(result.orders),
				}, race.changes, race.policies)
				publish := func() { race.publish(n, w, s) }
				wrong := runOrder(t, n, w, s, race.held, race.readers, publish)
				if wrong != "" {
					result.wrong++
					if result.first == "" {
						result.first = fmt.Sprintf("%s, order %d: %s", race.name, result.orders,
							wrong)
					}
				}
			}
			t.Logf("%s: ran %d interleavings, %d with wrong results",
				race.name, result.orders, result.wrong)
			all.orders += result.orders
			all.wrong += result.wrong
			if all.first == "" {
				all.first = result.first
			}
		})
	}
	return all
}

// runOrder runs one interleaving. It returns a description of an incorrect result, or "" if all
// results were correct.
func runOrder(
	t *testing.T, n testedCache, w *world, s *schedule, held bool, readers int, publish func(),
) (wrong string) {
	n.begin(w, s)
	if held {
		_, _, _ = n.look(w)
	}
	check := func() {
		v, r, err := n.look(w)
		if err == nil {
			err = errors.Join(w.JudgeView(v), w.JudgeRecord(v.Revision, v.Revision, 0, r))
		}
		if err != nil && !(w.restored.Load() && errors.Is(err, consent.ErrNotReady)) {
			wrong = err.Error()
		}
	}
	scripts := map[string]func(){"publisher": publish, "reader": check}
	if readers > 1 {
		scripts["reader 2"] = check
	}
	if s.run(t, scripts) && wrong == "" {
		check() // the final cache contents must be correct too
	}
	return wrong
}

// exactCache adapts this package's Cache to testedCache.
type exactCache struct {
	c *Cache
	s *schedule
	w *world
}

func newExactCache(t *testing.T, eager bool) testedCache {
	n := &exactCache{}
	c, err := newCache(Options{MaxBytes: MinBytes, Fill: func(_ context.Context,
		want FillRequest) (FillResult, error) {
		return n.w.fill(n.s, want)
	}}, 16)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	c.l1.eager = eager
	n.c = c
	c.syncPoints.stop = func(step string) {
		if step == "stored" {
			c.store.Wait()
		}
		n.s.pause(step)
	}
	return n
}

func (n *exactCache) begin(w *world, s *schedule) {
	n.w, n.s = w, s
	n.c.Reset(w.start(), tenants(w.States[0].Tenant()))
	n.c.Prove(time.Now(), time.Hour)
}

func (n *exactCache) advance(w *world, index uint64) {
	buckets := []uint32{otherBucket}
	if len(w.at(index).Changed) > 0 {
		buckets = []uint32{ownBucket, otherBucket}
	}
	var changed []*policy.Tenant
	if w.at(index).Policy != w.at(index-1).Policy {
		changed = append(changed, w.at(index).Tenant())
	}
	n.c.Advance(index, buckets, changed)
}

func (n *exactCache) reset(w *world, index uint64) {
	n.c.Reset(w.at(index).At, tenants(w.at(index).Tenant()))
}

func (n *exactCache) restore(w *world) {
	next := consent.Revision{Epoch: w.start().Epoch + 1, Index: w.start().Index + 1}
	n.c.Reset(next, tenants(testhistory.New(next, 1).States[0].Tenant()))
}

func (n *exactCache) look(w *world) (backend.View, rules.Record, error) {
	v := n.c.View()
	if v.Head == nil || v.Revision.Epoch != w.start().Epoch {
		return backend.View{}, nil, consent.ErrNotReady
	}
	return n.c.Get(context.Background(), v.Tenants["shop"], w.subject())
}

// naiveCache stores every record it reads, and deletes or overwrites records that change.
type naiveCache struct {
	c    *ristretto.Cache[string, rules.Record]
	set  bool
	s    *schedule
	view atomic.Pointer[backend.View]
}

func newNaiveCache(t *testing.T, set bool) testedCache {
	c, err := ristretto.NewCache(&ristretto.Config[string, rules.Record]{
		NumCounters: 1000, MaxCost: 1 << 20, BufferItems: 64,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return &naiveCache{c: c, set: set}
}

func (n *naiveCache) publish(s *testhistory.State) {
	n.view.Store(viewOf(s))
	n.s.pause("published")
}

func viewOf(s *testhistory.State) *backend.View {
	return &backend.View{Head: &backend.Head{Revision: s.At, Tenants: tenants(s.Tenant())}}
}

func (n *naiveCache) begin(w *world, s *schedule) {
	n.s = s
	n.publish(&w.States[0])
}

func (n *naiveCache) advance(w *world, index uint64) {
	if len(w.at(index).Changed) > 0 {
		if n.set {
			n.c.Set(w.subject(), w.at(index).Record(0), 1)
		} else {
			n.c.Del(w.subject())
		}
		n.c.Wait()
		n.s.pause("changed")
	}
	n.publish(w.at(index))
}

func (n *naiveCache) reset(w *world, index uint64) {
	n.c.Del(w.subject())
	n.c.Wait()
	n.publish(w.at(index))
}

func (n *naiveCache) restore(w *world) {
	n.c.Del(w.subject())
	next := consent.Revision{Epoch: w.start().Epoch + 1, Index: w.start().Index + 1}
	n.publish(&testhistory.New(next, 1).States[0])
}

func (n *naiveCache) look(w *world) (backend.View, rules.Record, error) {
	v := *n.view.Load()
	if v.Revision.Epoch != w.start().Epoch {
		return v, nil, consent.ErrNotReady
	}
	n.s.pause("snapshot loaded")
	r, found := n.c.Get(w.subject())
	n.s.pause("entry loaded")
	if !found {
		f, _ := w.fill(n.s, FillRequest{AtLeast: v.Revision})
		if r = f.Record; f.Revision.Epoch != w.start().Epoch {
			return v, nil, consent.ErrNotReady
		}
		n.c.Set(w.subject(), r, 1)
		n.c.Wait()
		n.s.pause("stored")
	}
	// Accept a record from a later state. Only a record older than the published state is
	// incorrect.
	for i := v.Revision.Index; i <= w.committed.Load(); i++ {
		if slices.Equal(r, w.at(i).Record(0)) {
			return *viewOf(w.at(i)), r, nil
		}
	}
	return v, r, nil
}
