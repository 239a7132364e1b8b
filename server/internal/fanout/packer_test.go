package fanout

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func unpack(encoded []byte) (buckets []uint32) {
	var bucket uint32
	for len(encoded) > 0 {
		difference, n := binary.Uvarint(encoded)
		encoded = encoded[n:]
		bucket += uint32(difference)
		buckets = append(buckets, bucket)
	}
	return buckets
}

func randomBuckets(n int) []uint32 {
	buckets := make([]uint32, n)
	for i := range buckets {
		buckets[i] = rand.Uint32N(event.Buckets)
	}
	return buckets
}

// TestPackCacheCollisions checks that Pack never returns another list's cached encoding. It
// changes one bucket at a time, so most lists collide in one cache slot, and it reuses the input
// slice as a stream does.
func TestPackCacheCollisions(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		bucket := rapid.Uint32Range(0, event.Buckets-1)
		length := rapid.IntRange(1, 4*minCachedBuckets).Draw(t, "length")
		list := rapid.SliceOfN(bucket, length, length).Draw(t, "list")
		reused := make([]uint32, length)

		var packer Packer
		for range 10 {
			list[rapid.IntRange(0, length-1).Draw(t, "index")] = bucket.Draw(t, "bucket")
			want := slices.Compact(slices.Sorted(slices.Values(list)))

			copy(reused, list)
			packed := packer.Pack(reused)
			if got := unpack(packed.Bytes); !slices.Equal(got, want) || packed.Count != len(want) {
				t.Fatalf("Pack() = %v with count %d, want %v", got, packed.Count, want)
			}
		}
	})
}

func TestPackEncodesAListOnce(t *testing.T) {
	var packer Packer
	list := randomBuckets(1000)

	first := packer.Pack(slices.Clone(list))
	second := packer.Pack(slices.Clone(list))
	if &first.Bytes[0] != &second.Bytes[0] {
		t.Error("second Pack() re-encoded the same list, want a cache hit")
	}
}

// BenchmarkPack compares cached and uncached encoding of an import-sized log entry.
func BenchmarkPack(b *testing.B) {
	list := randomBuckets(1000)
	reused := slices.Clone(list)
	run := func(name string, encode func([]uint32) Packed) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				copy(reused, list)
				encode(reused)
			}
		})
	}

	run("uncached", pack)
	run("cached", new(Packer).Pack)
}
