// Package lengthbound keeps upper bounds on the lengths of short histories, so that the cost of a
// write can be estimated without a scan of the ledger.
//
// To keep memory use constant, ids share the slots of a fixed-size table, and a slot's bound
// applies to all of its ids. Bounds never decrease. Once a bound exceeds Max, the caller has to
// count the id's events.
package lengthbound

import "github.com/consentd/consentd/internal/rules/event"

const (
	// Max is the highest bound. It limits how much an id's cost is overestimated.
	Max = 15

	slots = 1 << 20 // 2 MiB
)

// Table stores the bounds. In the zero value, all bounds are zero. It isn't safe for concurrent
// use.
type Table struct {
	slots [slots]slot
}

// slot tracks lengths and growth separately, so that updates commute: a ledger scan may report a
// length after the history has already grown. Both fields saturate above Max.
type slot struct {
	longest uint8 // largest reported length
	growth  uint8 // total reported growth
}

// NoteLength records an upper bound on a history's current or earlier length.
func (t *Table) NoteLength(key event.Pseudonym, events int) {
	s := t.slotOf(key)
	s.longest = max(s.longest, saturated(events))
}

// NoteGrowth records an upper bound on the growth of a history of unknown length.
func (t *Table) NoteGrowth(key event.Pseudonym, events int) {
	s := t.slotOf(key)
	s.growth = saturated(int(s.growth) + events)
}

// Bound returns an upper bound on a history's length. ok is false if the bound exceeds Max.
func (t *Table) Bound(key event.Pseudonym) (events int, ok bool) {
	s := t.slotOf(key)
	events = int(s.longest + s.growth)
	return events, events <= Max
}

// slotOf needs no hash function, because a pseudonym is a keyed hash.
func (t *Table) slotOf(key event.Pseudonym) *slot { return &t.slots[key[0]%slots] }

func saturated(events int) uint8 { return uint8(min(events, Max+1)) }
