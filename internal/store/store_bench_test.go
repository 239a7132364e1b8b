package store

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testparallel"
)

// BenchmarkRecordAndDecide compares reading a record and deciding from it with a plain lookup in a
// Go map with the same keys in the same random order. Half of the subjects are allowed and half are
// denied; each half is measured separately.
func BenchmarkRecordAndDecide(b *testing.B) {
	for _, n := range benchSizes() {
		b.Run(fmt.Sprintf("subjects=%d", n), func(b *testing.B) {
			benchmarkMap(b, n)
			benchmarkDecide(b, n)
		})
	}
}

func benchSizes() []int {
	if testing.Short() {
		return []int{1e3, 1e6}
	}
	return []int{1e3, 1e6, 1e7}
}

func benchmarkMap(b *testing.B, n int) {
	m := make(map[Key][3]uint64)
	for i := range n {
		m[nthKey(uint64(i))] = [3]uint64{uint64(i)}
	}
	b.Run(fmt.Sprintf("map/hit/%d", n), func(b *testing.B) {
		benchmarkKeys(b, 0, n, func(key Key) uint64 { return m[key][0] })
	})
	b.Run(fmt.Sprintf("map/miss/%d", n), func(b *testing.B) {
		benchmarkKeys(b, n, n, func(key Key) uint64 { return m[key][0] })
	})
	runtime.KeepAlive(m)
}

// benchmarkKeys calls get with random keys numbered in the range [from, from+n).
func benchmarkKeys(b *testing.B, from, n int, get func(Key) uint64) {
	b.ReportAllocs()
	random := rand.New(rand.NewPCG(1, 2))
	for b.Loop() {
		sink += get(nthKey(uint64(from) + random.Uint64N(uint64(n))))
	}
}

var sink uint64

func benchmarkDecide(b *testing.B, n int) {
	s, permission := openDecidable(b, n)
	now := s.Head().Stamp + second
	var buf Buffer
	decide := func(half uint64) func(Key) uint64 {
		return func(key Key) uint64 {
			d := rules.Decide(permission, s.Record(key, &buf), rules.Question{}, now)
			if d.Allowed != (half == 0) {
				b.Fatalf("Decide() allowed = %v (%v), want %t", d.Allowed, d.Reason, half == 0)
			}
			return uint64(d.Reason)
		}
	}
	b.Run(fmt.Sprintf("allow/%d", n), func(b *testing.B) { benchmarkKeys(b, 0, n/2, decide(0)) })
	b.Run(fmt.Sprintf("deny/%d", n), func(b *testing.B) { benchmarkKeys(b, n/2, n/2, decide(1)) })
	b.Run(fmt.Sprintf("unknown/%d", n), func(b *testing.B) { benchmarkKeys(b, n, n/2, decide(1)) })
}

// openDecidable returns a store with n subjects that have four permissions each. The first half has
// consented to the returned permission, and the second half has withdrawn its consent.
func openDecidable(tb testing.TB, n int) (*Store, *policy.Permission) {
	tb.Helper()
	f := newFeeder(tb, openStore(tb, Options{}))
	const allowed, denied = 1 << 40, 1<<40 + 1
	f.write(nthKey(allowed), granted(firstStamp, benchPermissions[:]...))
	f.write(nthKey(denied), granted(firstStamp, benchPermissions[:]...),
		eventAt(event.Withdrawn, firstStamp+1, benchPermissions[0]))
	m := f.store.state.Load().memory
	for half, example := range []uint64{allowed, denied} {
		record := f.record(nthKey(example))
		for i := half * (n / 2); i < (half+1)*(n/2); i++ {
			m.Put(nthKey(uint64(i)), record)
		}
	}

	// Only a parsed policy has the prepared rules with which a replica decides.
	parsed, err := rules.ParsePolicy([]byte(`purposes: {newsletter: {channels: {email: },
  bases: [consent], direct_marketing: true, notice: {current: 3, min_material: 2}}}`))
	if err != nil {
		tb.Fatal(err)
	}
	name, names := benchPermissions[0], f.store.Head().Tenants[testTenant].Names
	id := names.ID(event.PermissionName, name)
	purpose, channel := names.Parts(id)
	bound, err := parsed.BindTo(1,
		map[string]policy.Binding{name: {ID: id, PurposeID: purpose, ChannelID: channel}})
	if err != nil {
		tb.Fatal(err)
	}
	return f.store, bound.Permission(name)
}

// BenchmarkParallelRecord measures contention between concurrent record lookups.
func BenchmarkParallelRecord(b *testing.B) {
	const subjects = 1000
	s, _ := openDecidable(b, subjects)
	testparallel.Contention(b, func() func(int) {
		buf := new(Buffer)
		return func(n int) {
			if len(s.Record(nthKey(uint64(n%subjects)), buf)) == 0 {
				b.Error("Record() is empty, want a record")
			}
		}
	})
}

// TestDecidingAllocatesNothing verifies that the hot path of a check doesn't allocate.
func TestDecidingAllocatesNothing(t *testing.T) {
	s, permission := openDecidable(t, 1000)
	now := s.Head().Stamp
	var buf Buffer
	n := uint64(0)
	got := testing.AllocsPerRun(1000, func() {
		n++
		sink += uint64(rules.Decide(permission, s.Record(nthKey(n), &buf), rules.Question{},
			now).Reason)
	})
	if got != 0 {
		t.Errorf("Record() and Decide() allocated %v times, want 0", got)
	}
}
