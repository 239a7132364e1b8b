package recordmem

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/consentd/consentd/internal/rules"
)

// benchRecordWords is the length of a record with four permissions.
const benchRecordWords = 10

// nthKey returns the n-th of an endless sequence of distinct, uniformly distributed keys. They are
// computed, so that the keys themselves don't occupy the caches being measured.
func nthKey(n uint64) Key { return Key{mix(n), mix(^n)} }

// mix is the finalizer of splitmix64, a bijection.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func benchSizes() []int {
	if testing.Short() {
		return []int{1e3, 1e6}
	}
	return []int{1e3, 1e6, 1e7}
}

func loadMemory(n int) *Memory {
	m := New()
	words := make([]uint64, benchRecordWords)
	for i := range n {
		m.Put(nthKey(uint64(i)), words)
	}
	return m
}

var sink uint64

// BenchmarkGet looks up known and unknown subjects in random order.
func BenchmarkGet(b *testing.B) {
	for _, n := range benchSizes() {
		m := loadMemory(n)
		var buf rules.Buffer
		get := func(key Key) uint64 { return uint64(len(m.Get(key, &buf))) }
		b.Run(fmt.Sprintf("hit/%d", n), func(b *testing.B) { benchmarkKeys(b, 0, n, get) })
		b.Run(fmt.Sprintf("miss/%d", n), func(b *testing.B) { benchmarkKeys(b, n, n, get) })
		m.arena.close()
	}
}

// benchmarkKeys calls get with random keys numbered in the range [from, from+n).
func benchmarkKeys(b *testing.B, from, n int, get func(Key) uint64) {
	b.ReportAllocs()
	random := rand.New(rand.NewPCG(1, 2))
	for b.Loop() {
		sink += get(nthKey(uint64(from) + random.Uint64N(uint64(n))))
	}
}

// BenchmarkPut overwrites records in a large Memory with records of varying length.
func BenchmarkPut(b *testing.B) {
	for _, n := range benchSizes() {
		m := loadMemory(n)
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			words := make([]uint64, 16)
			benchmarkKeys(b, 0, n, func(key Key) uint64 {
				m.Put(key, words[:8+key[1]>>61])
				return 0
			})
		})
		m.arena.close()
	}
}
