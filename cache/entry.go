package cache

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"unsafe"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/dchest/siphash"
)

// entry holds one subject's record as of one log position. It is represented as a single pointer to
// an array of words, which keeps ristretto's map slots small. The array contains no pointers, so
// the garbage collector doesn't scan it. Its layout, with field widths in bits, is:
//
//	word 0   tag 40 | spare words after the record 8 | words 16
//	word 1   position 44 | bucket 20
//	the rest is the record; none for an unknown subject
//
// The tag depends on the subject and the epoch. Together with the hash, it identifies a subject
// with 104 bits. An entry is immutable. The zero value represents a miss.
type entry struct{ first *uint64 }

const (
	entryHeader = 2 // the number of words before the record
	bucketBits  = 20
	maxPosition = 1<<(64-bucketBits) - 1

	lengthBits = 16
	spareBits  = 8
	maxRecord  = 1<<lengthBits - 1 - entryHeader // in words
	maxSpare   = 1<<spareBits - 1
	tagShift   = lengthBits + spareBits
	tagMask    = 1<<64 - 1<<tagShift

	_ = uint(1<<bucketBits - event.Buckets) // compile-time check that bucket numbers fit
)

// newEntry returns an entry for a record fetched from a replica. The record must have at most
// maxRecord words.
func newEntry(k key, filled FillResult) entry {
	// slices.Grow rounds the capacity up to the allocator's size class. Store the unused capacity,
	// so that memory accounting includes it.
	words := slices.Grow([]uint64(nil), entryHeader+len(filled.Record))[:entryHeader]
	words = append(words, filled.Record...)
	spare := min(cap(words)-len(words), maxSpare)

	words[0] = k.tag(filled.Revision.Epoch) | uint64(spare)<<lengthBits | uint64(len(words))
	words[1] = filled.Revision.Index<<bucketBits | uint64(filled.Bucket)
	return entry{unsafe.SliceData(words)}
}

// tag returns the value that an entry stores to identify its subject and epoch: the low 40 bits of
// k.second XORed with epoch. k.hash doesn't use those bits.
func (k key) tag(epoch uint64) uint64 { return (k.second ^ epoch) << tagShift }

// words returns all words of the entry. The first one contains the count.
func (e entry) words() []uint64 { return unsafe.Slice(e.first, *e.first&(1<<lengthBits-1)) }

// bytes returns the size of the entry's allocation.
func (e entry) bytes() int64 {
	spare := *e.first >> lengthBits & maxSpare
	return 8 * int64(uint64(len(e.words()))+spare)
}

// matches reports whether e belongs to the given key and epoch.
func (e entry) matches(k key, epoch uint64) bool {
	return e.first != nil && *e.first&tagMask == k.tag(epoch)
}

// second returns the header word that holds the entry's position and bucket.
func (e entry) second() uint64 { return unsafe.Slice(e.first, entryHeader)[1] }

// position returns the log index as of which the entry's record is current.
func (e entry) position() uint64 { return e.second() >> bucketBits }

func (e entry) bucket() uint32 {
	return uint32(e.second() & (1<<bucketBits - 1))
}

// record returns the entry's record, nil if it is empty. The record shares the entry's memory.
func (e entry) record() rules.Record {
	words := e.words()
	if len(words) == entryHeader {
		return nil
	}
	return rules.Record(words[entryHeader:len(words):len(words)])
}

// replaces reports whether e may overwrite other, which has the same hash. An entry never
// overwrites a newer one for the same subject and epoch.
func (e entry) replaces(other entry) bool {
	sameTag := *e.first&tagMask == *other.first&tagMask
	return !sameTag || e.position() >= other.position()
}

// key identifies a tenant's subject within this process by a keyed 128-bit hash. An attacker can't
// construct colliding ids, and equal ids of two tenants have different keys.
type key struct{ first, second uint64 }

// hasher computes keys: SipHash-2-4-128 of the id, with a random secret for each cache.
type hasher struct{ k0, k1 uint64 }

func newHasher() hasher {
	var secret [16]byte
	_, _ = rand.Read(secret[:]) // never fails
	return hasher{binary.LittleEndian.Uint64(secret[:8]), binary.LittleEndian.Uint64(secret[8:])}
}

// key returns the key of a tenant's subject, without allocating. The tenant's number is added to
// the hash instead of being hashed, which avoids a copy of the id.
func (h hasher) key(tenant uint32, subject string) key {
	first, second := siphash.Hash128(h.k0, h.k1,
		unsafe.Slice(unsafe.StringData(subject), len(subject)))
	return key{first + uint64(tenant)<<32, second}
}

// hash returns the 64-bit hash that ristretto and the L1 table use for a key. Its low byte selects
// one of ristretto's 256 maps, and is deliberately skewed, so that the maps don't all double at the
// same time.
func (k key) hash() uint64 { return k.first&^0xff | skewedByte(k.second>>48) }

// skewedByte maps a uniform 16-bit value to a byte with a skewed distribution, in which 255 is
// about twice as likely as 0.
func skewedByte(u uint64) uint64 { return (u + u*(1<<16-u)*11>>21) >> 8 }
