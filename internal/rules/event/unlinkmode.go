// Package unlinkmode encodes the semantics of a stored unlink event.
//
// The meaning of an unlink changed twice between releases, and a stored unlink keeps its original
// meaning. Events have no field for the mode, so it is encoded by listing the event's own id zero,
// one or two times in its linked ids.
package event

import "slices"

// UnlinkMode is the kind of an unlink event. It is encoded as the number of ids in the stored event.
type UnlinkMode int

const (
	// Dissolve unlinks the id, and also unlinks the person's other ids from each other. It was
	// written by rules versions up to FourthRules.
	Dissolve UnlinkMode = iota
	// Leave removes the id from its group, and ends all sharing. It was written under FifthRules.
	Leave
	// LeaveAndShare removes the id from its group, but both sides keep the blocking events shared
	// so far. It is written by all rule versions after FifthRules.
	LeaveAndShare
)

// DecodeUnlinkMode returns the mode of an unlink, given the event's list of ids.
func DecodeUnlinkMode[ID any](ids []ID) UnlinkMode { return min(UnlinkMode(len(ids)), LeaveAndShare) }

// EncodeUnlinkMode returns the list of linked ids to store in an unlink event: the event's own id, repeated
// zero, one or two times depending on mode.
func EncodeUnlinkMode[ID any](mode UnlinkMode, own ID) []ID {
	if mode == Dissolve {
		return nil
	}
	return slices.Repeat([]ID{own}, int(mode))
}
