package convert

import (
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// IDList is a list of subject ids, either separate or packed. Packed ids are substrings of one
// string, so none needs an allocation.
type IDList struct {
	ids     []string
	packed  string
	lengths []uint32
}

// IDs converts a SubjectList. It fails if the list is malformed or has more than limit ids.
func IDs(list *consentv1.SubjectList, limit int) (IDList, error) {
	ids := IDList{ids: list.GetIds(), packed: string(list.GetPacked()), lengths: list.GetLengths()}
	err := ids.validate(limit)
	return ids, err
}

// ChunkIDs returns the ids in a segment chunk, or an error if the chunk is malformed.
func ChunkIDs(message *wire.Chunk) (IDList, error) {
	if message.Other == nil {
		ids := IDList{packed: message.Packed, lengths: message.Lengths}
		err := ids.validate(MaxChunkIDs)
		return ids, err
	}

	subjects := message.Other.GetSubjects()
	if subjects == nil {
		return IDList{}, rpcerror.Invalid("subjects",
			"missing: every message after the first must contain subjects")
	}
	return IDs(subjects, MaxChunkIDs)
}

// validate checks the form of a list. The ids themselves are validated when they are normalized.
func (l *IDList) validate(limit int) error {
	if len(l.ids) > 0 && len(l.lengths)+len(l.packed) > 0 {
		return rpcerror.Invalid("subjects", "both ids and packed are set: use one of them")
	}
	if n := l.Len(); n == 0 || n > limit {
		return rpcerror.Invalid("subjects", "expected 1 to %d, got %d", limit, n)
	}
	if len(l.ids) > 0 {
		return nil
	}

	total := uint64(0)
	for _, n := range l.lengths {
		total += uint64(n)
	}
	if have := uint64(len(l.packed)); total != have {
		return rpcerror.Invalid("subjects.lengths", "the lengths add up to %d bytes, but packed "+
			"has %d: send the length of each id in bytes", total, have)
	}
	return nil
}

// Len returns the number of ids.
func (l *IDList) Len() int { return len(l.ids) + len(l.lengths) }

// Bytes returns the total length of the ids.
func (l *IDList) Bytes() int {
	total := len(l.packed)
	for _, id := range l.ids {
		total += len(id)
	}
	return total
}

// Next returns the i'th id. It consumes the list, so it must be called with i = 0, 1, 2 and so on.
func (l *IDList) Next(i int) string {
	if len(l.ids) > 0 {
		return l.ids[i]
	}

	n := l.lengths[i]
	id := l.packed[:n]
	l.packed = l.packed[n:]
	return id
}
