package store

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

// FuzzBorrowedEvents checks that eventArena returns the same events and errors as decodeEventValue,
// even when it reuses memory from earlier events.
func FuzzBorrowedEvents(f *testing.F) {
	key := eventKey(nil, nthKey(1), eventPosition{at: firstStamp})
	valueOf := func(e event.Event, caller string, recordings ...recording) []byte {
		stored := storedEvent{event: &e, caller: caller, recordings: recordings}
		return appendEventValue(nil, &stored)
	}
	first := recording{importNumber: 5, row: 1, at: firstStamp}
	full := valueOf(granted(firstStamp, "news/email", "games"), "crm", first)

	f.Add(key, full)
	f.Add(key[1:], full)
	f.Add(key, full[:len(full)-1])
	f.Add(key, []byte{})
	f.Add(key, valueOf(eventAt(event.Withdrawn, firstStamp), ""))
	f.Add(key, valueOf(eventAt(event.Withdrawn, firstStamp), "", recording{row: 1}))
	f.Add(key, valueOf(granted(firstStamp, "bills"), "", first, first.replayedBy(6, false)))
	f.Add(key, valueOf(granted(firstStamp, "bills"), "shop", first, recording{at: firstStamp}))

	f.Fuzz(func(t *testing.T, otherKey, value []byte) {
		var borrowed eventArena
		var want []storedEvent
		for i, pair := range [][2][]byte{{key, full}, {key, full}, {otherKey, value}, {key, full}} {
			stored, wantErr := decodeEventValue(pair[0], pair[1])
			if _, err := borrowed.add(pair[0], pair[1]); fmt.Sprint(err) != fmt.Sprint(wantErr) {
				t.Fatalf("eventArena.add() = %v, want %v", err, wantErr)
			}
			if wantErr != nil {
				return
			}

			want = append(want, stored)
			unexported := cmp.AllowUnexported(storedEvent{}, eventPosition{}, recording{})
			if diff := cmp.Diff(want, borrowed.stored, unexported); diff != "" {
				t.Fatalf("eventArena events mismatch (-want +got):\n%s", diff)
			}

			if hasUsedMemory := i == 1; hasUsedMemory {
				borrowed.reset()
				want = nil
			}
		}
	})
}
