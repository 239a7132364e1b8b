package event

import (
	"fmt"
	"slices"
)

// Pseudonym identifies a subject of a tenant inside a replica. It is 128 bits of a keyed hash, and
// so uniformly distributed.
type Pseudonym [2]uint64

// String returns the pseudonym in hex, as shown in logs and responses.
func (p Pseudonym) String() string { return fmt.Sprintf("%016x%016x", p[0], p[1]) }

// Buckets is the number of buckets that subjects are divided into. Cache subscribers are notified
// of the bucket of a changed subject, and never of the subject.
const Buckets = 1 << bucketBits

const bucketBits = 20

// Bucket returns the subject's bucket.
func (p Pseudonym) Bucket() uint32 { return uint32(p[0] >> (64 - bucketBits)) }

// SubjectEvent is an event with its subject.
type SubjectEvent struct {
	Subject string // the normalized id
	Event   Event
	Linked  []string // for the kind Linked: the normalized ids of the same person, without Subject
}

// UnlinkMode is the meaning of a stored unlink event.
//
// The meaning of an unlink changed twice between releases, and a stored unlink keeps its original
// meaning. Events have no field for the mode, so it is encoded by listing the event's own id zero,
// one or two times in its linked ids.
type UnlinkMode int

const (
	// Dissolve unlinks the id, and also unlinks the person's other ids from each other. It was
	// written by rules versions up to ImportUndoRules.
	Dissolve UnlinkMode = iota
	// Leave removes the id from its group, and ends all sharing. It was written under
	// StrictAttributeRules.
	Leave
	// LeaveAndShare removes the id from its group, but both sides keep the blocking events shared
	// so far. It is written by all rule versions after StrictAttributeRules.
	LeaveAndShare
)

// DecodeUnlinkMode returns the mode of an unlink, given the event's list of ids.
func DecodeUnlinkMode[T any](ids []T) UnlinkMode { return min(UnlinkMode(len(ids)), LeaveAndShare) }

// EncodeUnlinkMode returns the list of linked ids to store in an unlink event: the event's own id,
// repeated zero, one or two times depending on mode.
func EncodeUnlinkMode[T any](mode UnlinkMode, own T) []T {
	if mode == Dissolve {
		return nil
	}
	return slices.Repeat([]T{own}, int(mode))
}

// UnlinkMode returns what an unlink does to the id's links.
func (e *Event) UnlinkMode() UnlinkMode { return DecodeUnlinkMode(e.Linked) }
