package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestHistoryInChunks reads a long history in chunks. Each event must be delivered exactly once,
// and every chunk must include the context events that affect other events, such as retractions.
func TestHistoryInChunks(t *testing.T) {
	testlong.Skip(t)
	const events, long = 1000, 20
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	country := "PL"
	birth := event.Event{Kind: event.AttributesSet, Attributes: event.Attributes{Country: &country}}
	mistake := granted(f.stamp+50, "newsletter/email")
	list := []event.Event{birth, mistake, eventAt(event.Used, f.stamp+60, "newsletter/email")}
	for i := range events {
		at := f.stamp + 100 + consent.Time(i/2)
		list = append(list, eventAt(event.Withdrawn, at, benchPermissions[i%2]))
	}
	f.write(nthKey(1), list...)
	f.write(nthKey(1), retractionOf(0, mistake))
	f.write(nthKey(2), granted(0, "newsletter/email"))
	seen, pieces := map[event.ID]int{}, map[Key]int{}
	r := chunkReader{from: f.store.state.Load().ledger.db, long: long}
	r.handle = func(subject Key, history []storedEvent, first, end int) error {
		pieces[subject]++
		for _, h := range history[first:end] {
			seen[h.event.ID()]++
		}
		deciding := 0
		for i, h := range history {
			if i > 0 && h.compare(history[i-1].eventPosition) <= 0 {
				t.Errorf("event position %v follows %v, want ascending order",
					h.eventPosition, history[i-1].eventPosition)
			}
			if h.event.Kind != event.Withdrawn {
				deciding++
			}
		}
		if subject == nthKey(1) && (deciding != 4 || len(history) > long+2*deciding+1) {
			t.Errorf("chunk has %d events and %d context events, want at most %d and exactly 4",
				len(history), deciding, long+2*deciding+1)
		}
		return nil
	}
	err := scanPrefix(r.from, []byte{prefixEvent}, r.add)
	if err != nil || r.flush() != nil {
		t.Fatal(err)
	}
	if pieces[nthKey(1)] < events/2/long || pieces[nthKey(2)] != 1 || len(seen) != len(list)+2 {
		t.Errorf("got %d events with chunk counts %v, want %d events with only the long "+
			"history split", len(seen), pieces, len(list)+2)
	}
	for id, times := range seen {
		if times != 1 {
			t.Errorf("event %x was delivered %d times, want 1", id, times)
		}
	}
}
