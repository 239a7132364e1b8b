// Package unlinkmode encodes the semantics of a stored unlink event.
//
// The meaning of an unlink changed twice between releases, and a stored unlink keeps its original
// meaning. Events have no field for the mode, so it is encoded by listing the event's own id zero,
// one or two times in its linked ids.
package unlinkmode

import "slices"

// Mode is the meaning of an unlink. Its value is the number of ids in the stored event.
type Mode int

const (
	// Dissolve also ends the links between the other ids. Rules up to FourthRules wrote it.
	Dissolve Mode = iota
	// Leave removes the id from its group, and ends all sharing. FifthRules wrote it.
	Leave
	// LeaveAndShare takes the id out of its group. Both sides keep the blocking events that they
	// have shared so far. All later rules write it.
	LeaveAndShare
)

// Decode returns the mode of an unlink, given the event's list of ids.
func Decode[ID any](ids []ID) Mode { return min(Mode(len(ids)), LeaveAndShare) }

// Encode returns the linked ids that represent mode in an unlink event for the id own.
func Encode[ID any](mode Mode, own ID) []ID {
	if mode == Dissolve {
		return nil
	}
	return slices.Repeat([]ID{own}, int(mode))
}
