package lengthbound

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestBound(t *testing.T) {
	anna, ben := event.Pseudonym{1}, event.Pseudonym{1 + slots} // same slot
	const unknown = -1

	table := new(Table)
	for _, step := range []struct {
		name   string
		note   func(event.Pseudonym, int)
		key    event.Pseudonym
		events int
		want   int // Anna's bound
	}{
		{"growth before the first length", table.NoteGrowth, anna, 1, 1},
		{"a length from before that growth", table.NoteLength, anna, 3, 4},
		{"a shorter history in the slot", table.NoteLength, ben, 2, 4},
		{"a long history in another slot", table.NoteLength, event.Pseudonym{2}, 1000, 4},
		{"the longest history with a bound", table.NoteLength, ben, Max - 1, Max},
		{"growth that would overflow a byte", table.NoteGrowth, anna, 255, unknown},
		{"a length that would overflow a byte", table.NoteLength, anna, 240, unknown},
	} {
		step.note(step.key, step.events)

		got, ok := table.Bound(anna)
		if !ok {
			got = unknown
		}
		if got != step.want {
			t.Errorf("after %s, Bound() = %d, want %d", step.name, got, step.want)
		}
	}
}
