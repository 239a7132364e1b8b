package fanout

import (
	"encoding/binary"
	"slices"
	"sync/atomic"
)

const (
	// packerSlots is the number of cached bucket lists. Few are needed at a time, because most
	// subscribers are at the same log position, and so are sent the same list.
	packerSlots = 61

	// minCachedBuckets is the minimum length of a cached list. Shorter lists are cheaper to
	// re-sort.
	minCachedBuckets = 16
)

// Packed is a set of buckets in the encoding of WatchChanges.buckets. Followers share it, so it
// must not be modified.
type Packed struct {
	Bytes []byte
	Count int // the number of distinct buckets
}

// Packer encodes lists of buckets, and caches the recent results. During an import, sorting the
// same list for each follower would cost more than sending it.
//
// The cache key is the list itself, so a hit is valid for any position, epoch and set of tenants.
// The zero value is ready to use. A Packer is safe for concurrent use.
type Packer struct {
	slots [packerSlots]atomic.Pointer[packedList]
}

// packedList is an immutable cache entry.
type packedList struct {
	buckets []uint32 // in log order
	packed  Packed
}

// Pack returns the encoding of a list of buckets. It may overwrite the list, and doesn't retain it.
func (p *Packer) Pack(buckets []uint32) Packed {
	n := len(buckets)
	if n < minCachedBuckets || n > MaxBatch {
		return pack(buckets)
	}

	// Buckets are hashes already, so two of them are enough to choose a slot.
	slot := &p.slots[(buckets[0]+buckets[n-1])%packerSlots]
	if cached := slot.Load(); cached != nil && slices.Equal(cached.buckets, buckets) {
		return cached.packed
	}

	list := &packedList{buckets: slices.Clone(buckets)}
	list.packed = pack(buckets)
	slot.Store(list)
	return list.packed
}

// pack sorts buckets in place and delta-encodes the distinct values as varints.
func pack(buckets []uint32) Packed {
	if len(buckets) == 0 {
		return Packed{}
	}

	slices.Sort(buckets)
	buckets = slices.Compact(buckets)

	const usualBucketBytes = 3
	encoded := make([]byte, 0, usualBucketBytes*len(buckets))
	var previous uint32
	for _, bucket := range buckets {
		encoded = binary.AppendUvarint(encoded, uint64(bucket-previous))
		previous = bucket
	}
	return Packed{Bytes: encoded, Count: len(buckets)}
}
