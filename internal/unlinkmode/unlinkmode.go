// Package unlinkmode encodes what an unlink does to the links of its id.
//
// Three releases gave an unlink three meanings, and a stored unlink keeps the meaning that it was
// written with. The stored event has no field for that. Instead its list of ids has the event's own
// id up to twice. Only this package knows that encoding.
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

// Encode returns the list of ids for an unlink of an id.
func Encode[ID any](mode Mode, own ID) []ID {
	if mode == Dissolve {
		return nil
	}
	return slices.Repeat([]ID{own}, int(mode))
}
