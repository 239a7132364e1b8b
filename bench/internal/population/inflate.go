package population

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"slices"

	"github.com/consentd/consentd/internal/store"
)

// This file depends on the position of pseudonyms in the ledger's encoding: see
// internal/store/ledger.go.
// The bench/scale tests detect a mismatch, because they load the result into a replica, which
// verifies each record's checksum.

const pseudonymBytes = 16

// pseudonymOffsets maps each per-id key type to the offset of its pseudonym.
var pseudonymOffsets = map[byte]int{
	'e': 1,     // event key
	'o': 1,     // link key
	'r': 1,     // record key
	'u': 1 + 8, // import key: the pseudonym follows the 8-byte import number
}

// checksumOffsets maps each key type whose value ends in a record to the offset of the checksum.
var checksumOffsets = map[byte]int{
	'o': 2 + pseudonymBytes, // skips the format byte, the link count and one link
	'r': 0,
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Inflate expands a stopped replica's store from the sample to the full population.
func (p Population) Inflate(storeDir string, pseudonyms store.Pseudonymizer) (err error) {
	s, err := store.Open(store.Options{
		Dir:        storeDir,
		Pseudonyms: pseudonyms,
		Logger:     slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()

	sample, err := readStore(s)
	if err != nil {
		return err
	}

	stream, pipe := io.Pipe()
	defer stream.Close() //nolint:errcheck // unblocks the writer
	go func() {
		inflater := &inflater{Population: p, pseudonyms: pseudonyms, out: newStreamWriter(pipe)}
		pipe.CloseWithError(inflater.write(sample))
	}()
	return s.Restore(stream)
}

// inflater writes the snapshot stream of a population.
type inflater struct {
	Population
	pseudonyms store.Pseudonymizer
	out        *streamWriter
}

// member identifies one id in the population by its pseudonym and index.
type member struct {
	pseudonym store.Key
	number    int
}

// template is a ledger key-value pair of a sample id, which is copied to generate the data of other
// ids.
type template struct {
	pair
	// bothAt is the offset of a link event's sorted pair of pseudonyms within the value. partnerAt
	// is the offset of the linked id's pseudonym. Each is -1 if the value has no such field.
	bothAt, partnerAt int
}

// write writes the key-value pairs for all ids, in key order.
func (f *inflater) write(sample []pair) error {
	members := f.sortedMembers()

	for len(sample) > 0 {
		kind := sample[0].key[0]
		end := slices.IndexFunc(sample, func(p pair) bool { return p.key[0] != kind })
		if end < 0 {
			end = len(sample)
		}

		if err := f.writeKind(sample[:end], members); err != nil {
			return err
		}
		sample = sample[end:]
	}
	return f.out.close()
}

func (f *inflater) pseudonym(i int) store.Key { return f.pseudonyms.Of(tenantName, ID(i)) }

func (f *inflater) sortedMembers() []member {
	members := make([]member, f.Size)
	for i := range members {
		members[i] = member{f.pseudonym(i), i}
	}
	slices.SortFunc(members, func(a, b member) int { return compare(a.pseudonym, b.pseudonym) })
	return members
}

// writeKind writes the key-value pairs of one key type, cloning the sample's per-id pairs for every
// id in the population.
func (f *inflater) writeKind(sample []pair, members []member) error {
	at, belongsToID := pseudonymOffsets[sample[0].key[0]]
	if !belongsToID {
		for _, p := range sample {
			f.out.write(p)
		}
		return f.out.err
	}

	templates, err := f.templates(sample, at)
	if err != nil {
		return err
	}

	var copied pair
	for _, m := range members {
		for _, t := range templates[m.number%f.Sample] {
			copied.key = append(copied.key[:0], t.key...)
			copied.value = append(copied.value[:0], t.value...)
			f.assign(copied, t, m)
			f.out.write(copied)
		}
		if f.out.err != nil {
			break
		}
	}
	return f.out.err
}

// templates groups the sample's key-value pairs by the index of the id that they belong to. The at
// argument is the pseudonym's offset within each key.
func (f *inflater) templates(sample []pair, at int) ([][]template, error) {
	numbers := make(map[[pseudonymBytes]byte]int, f.Sample)
	for i := range f.Sample {
		numbers[[pseudonymBytes]byte(encode(f.pseudonym(i)))] = i
	}

	templates := make([][]template, f.Sample)
	for _, p := range sample {
		i, found := numbers[[pseudonymBytes]byte(p.key[at:])]
		if !found {
			return nil, fmt.Errorf("key %x doesn't belong to a sampled id", p.key)
		}

		t := template{pair: p, bothAt: -1, partnerAt: -1}
		if other, isLinked := partner(i); isLinked {
			t.bothAt = bytes.Index(p.value, encodeBoth(f.pseudonym(i), f.pseudonym(other)))
			t.partnerAt = bytes.Index(p.value, encode(f.pseudonym(other)))
		}
		templates[i] = append(templates[i], t)
	}
	return templates, nil
}

// assign rewrites a copy of template t to belong to m, by inserting the pseudonyms of m and of its
// linked id.
func (f *inflater) assign(copied pair, t template, m member) {
	kind := copied.key[0]
	copy(copied.key[pseudonymOffsets[kind]:], encode(m.pseudonym))

	switch other, _ := partner(m.number); {
	case t.bothAt >= 0:
		copy(copied.value[t.bothAt:], encodeBoth(m.pseudonym, f.pseudonym(other)))
	case t.partnerAt >= 0:
		copy(copied.value[t.partnerAt:], encode(f.pseudonym(other)))
	}

	// Recompute the record's checksum, because it covers the key.
	if at, hasRecord := checksumOffsets[kind]; hasRecord {
		sum := crc32.Checksum(copied.key, castagnoli)
		sum = crc32.Update(sum, castagnoli, copied.value[at+crc32.Size:])
		binary.LittleEndian.PutUint32(copied.value[at:], sum)
	}
}

func compare(a, b store.Key) int {
	return cmp.Or(cmp.Compare(a[0], b[0]), cmp.Compare(a[1], b[1]))
}

func encode(key store.Key) []byte {
	encoded := make([]byte, pseudonymBytes)
	binary.BigEndian.PutUint64(encoded, key[0])
	binary.BigEndian.PutUint64(encoded[8:], key[1])
	return encoded
}

func encodeBoth(a, b store.Key) []byte {
	if compare(a, b) > 0 {
		a, b = b, a
	}
	return slices.Concat(encode(a), encode(b))
}
