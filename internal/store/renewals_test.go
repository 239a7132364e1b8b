package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestRenewalsReadNoHistory repeats a signal with several objections, as each page view does.
func TestRenewalsReadNoHistory(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	key := nthKey(1)
	f.write(key, granted(0, "newsletter/email", "newsletter/post"))

	var previous consent.Time
	for view := range 5 {
		var signal []event.Event
		for _, permission := range []string{"newsletter/email", "newsletter/post"} {
			for _, kind := range []event.ObjectionKind{0, event.ObjectionProfiling} {
				objection := eventAt(event.Objected, 0, permission)
				objection.Objection, objection.Replaces = kind, previous
				signal = append(signal, objection)
			}
		}

		f.store.lastHistoryRead.Store(nil)
		previous = f.write(key, signal...).Stamp
		if view > 0 && f.store.lastHistoryRead.Load() != nil {
			t.Errorf("page view %d has read the history, want it to need only the record", view)
		}

		history := f.foldedEvents(key)
		if !f.record(key).EqualFacts(f.foldAgain(key, history)) {
			t.Errorf("record after page view %d differs from that of its history %v", view, history)
		}
		if most := 1 + 2*len(signal); len(history) > most {
			t.Errorf("history has %d events, want at most %d", len(history), most)
		}
	}
}
