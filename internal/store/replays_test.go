package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

func factsFrom(source string, at consent.Time, a event.Attributes) event.Event {
	e := eventAt(event.AttributesSet, at)
	e.Evidence.Source = source
	e.Attributes = a
	return e
}

// attributes returns the attributes stored in key's record.
func (f *feeder) attributes(key Key) event.Attributes {
	return f.record(key).Expand(f.store.Head().Tenants[testTenant].Names).Attributes
}

func TestNightlySyncDoesNotGrowHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	anna := nthKey(1)
	synced := []event.Event{
		factsFrom("crm", 0, event.Attributes{ContractActive: new(true), Country: new("DE")}),
		factsFrom("shop", 0, event.Attributes{AddressFromSale: new(true), Country: new("PL")}),
		granted(0, "news/email"),
		eventAt(event.Deliverable, 0, "news/email"),
	}

	for _, isImport := range []bool{false, true} {
		t.Run(fmt.Sprint("import ", isImport), func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy([]byte(restoredPolicies[0]), "")

			var lengths []int
			for night := range 100 {
				f.stamp += 24 * hour
				for _, e := range synced {
					c := f.command(anna, e)
					if isImport {
						e.Undated = true
						c = f.importRows(f.beginImport(), anna, e)
					}
					f.mustApply(c)
				}
				lengths = append(lengths, len(history(t, f.store, anna))-night)
				f.mustApply(f.command(anna, eventAt(event.Used, 0, "news/email")))
			}

			if slices.Max(lengths) > lengths[2] {
				t.Errorf("history lengths excluding uses = %v, want no growth after the third sync",
					lengths)
			}
			if !f.foldAgain(anna, f.foldedEvents(anna)).EqualFacts(f.record(anna)) {
				t.Error("refolded history differs from the stored record")
			}
			if !f.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state")
			}
		})
	}
}

func TestAssumedSaleDay(t *testing.T) {
	t.Parallel()
	firstDay := event.Date{Year: 2027, Month: 1, Day: 15} // the date of firstStamp
	longAgo := event.Date{Year: 2016, Month: 5, Day: 1}

	stated := factsFrom("shop", 0, event.Attributes{LastSale: &longAgo})
	assumed := factsFrom("crm", 0, event.Attributes{AddressFromSale: new(true)})
	assumed.SaleDayAssumed = true
	elsewhere := assumed
	elsewhere.Evidence.Source = "desk"

	for name, c := range map[string]struct {
		daily []event.Event
		want  event.Date
	}{
		"alone":               {[]event.Event{assumed}, firstDay},
		"replayed":            {[]event.Event{assumed, assumed, assumed, elsewhere}, firstDay},
		"after a stated day":  {[]event.Event{stated, assumed}, longAgo},
		"before a stated day": {[]event.Event{assumed, stated, assumed}, longAgo},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			for _, e := range c.daily {
				f.mustApply(f.command(nthKey(1), e))
				f.stamp += 24 * hour
			}

			if got := f.attributes(nthKey(1)).LastSale; got == nil || *got != c.want {
				t.Errorf("LastSale = %v, want %v", got, c.want)
			}
		})
	}
}

// The second sync event covers all attributes set so far, but the third doesn't. The history then
// drops the second event, which must leave no trace in the record.
func TestReplacedAttributesLeaveNoTrace(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(newOwnerPolicy), "")
	key := nthKey(1)

	nightly := factsFrom("crm", 0, event.Attributes{Relationship: event.RelationshipNone})
	country := factsFrom("shop", 0, event.Attributes{Country: new("DE")})
	for _, e := range []event.Event{nightly, nightly, country, nightly} {
		f.mustApply(f.command(key, e))
	}

	events := f.foldedEvents(key)
	if folded := f.foldAgain(key, events); len(events) != 3 || !folded.EqualFacts(f.record(key)) {
		t.Errorf("got %d events that fold to %x, want 3 events that fold to %x",
			len(events), folded, f.record(key))
	}
}
