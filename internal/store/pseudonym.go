package store

import (
	"encoding/binary"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/dchest/siphash"
)

// Key is a subject's pseudonym: 128 bits of a keyed hash.
type Key = event.Pseudonym

// Buffer is reusable scratch space for copying a record without allocating. It isn't safe for
// concurrent use.
type Buffer = rules.Buffer

// Pseudonymizer derives pseudonyms with the cluster's key. It is safe for concurrent use.
type Pseudonymizer struct{ k0, k1 uint64 }

// NewPseudonymizer returns the pseudonymizer for a key.
func NewPseudonymizer(key [16]byte) Pseudonymizer {
	return Pseudonymizer{binary.LittleEndian.Uint64(key[:8]), binary.LittleEndian.Uint64(key[8:])}
}

// usualIDBytes is the size of the stack buffer for the hash input.
const usualIDBytes = 512

// Of returns the pseudonym of a tenant's subject: SipHash-2-4-128 over tenant and id, each preceded
// by its length in eight bytes, so that ("a", "bc") and ("ab", "c") differ. It allocates nothing if
// tenant and id have at most 496 bytes together.
func (p Pseudonymizer) Of(tenant, subject string) Key {
	var buf [usualIDBytes]byte
	return p.hash(appendID(appendID(buf[:0], tenant), subject))
}

// AllOf stores the pseudonyms of a tenant's subjects in keys, which must be as long as subjects.
func (p Pseudonymizer) AllOf(tenant string, subjects []string, keys []Key) {
	var buf [usualIDBytes]byte
	text := appendID(buf[:0], tenant)
	tenantBytes := len(text)

	for i := range keys {
		text = appendID(text[:tenantBytes], subjects[i])
		keys[i] = p.hash(text)
	}
}

func appendID(text []byte, id string) []byte {
	return append(binary.LittleEndian.AppendUint64(text, uint64(len(id))), id...)
}

func (p Pseudonymizer) hash(text []byte) Key {
	high, low := siphash.Hash128(p.k0, p.k1, text)
	return Key{high, low}
}

// digestText is the domain separator of Digest.
const digestText = "consentd request, version 1"

// Digest returns the Request.Digest of an encoded request. It is keyed, because the request has
// ids.
func (p Pseudonymizer) Digest(request []byte) [16]byte {
	return [16]byte(appendKey(nil, p.hash(append([]byte(digestText), request...))))
}

// checkText is the hash input of the check value. It can't collide with a subject's input, which
// begins with the length of the tenant's name.
const checkText = "consentd pseudonym key check, version 1"

// CheckValue returns a value that differs between keys but reveals nothing about them. It is
// replicated, so that a replica with a wrong key is detected before it answers.
func (p Pseudonymizer) CheckValue() [16]byte {
	return [16]byte(appendKey(nil, p.hash([]byte(checkText))))
}
