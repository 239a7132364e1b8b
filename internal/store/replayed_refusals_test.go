package store

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestNightlyRefusalOfGuardian(t *testing.T) {
	t.Parallel()
	ben, other := nthKey(1), nthKey(2)
	refusal := factsFrom("crm", 0, event.Attributes{
		GuardianAuthorised: new(false), Country: new("DE"),
	})
	authorisation := factsFrom("desk", 0, event.Attributes{GuardianAuthorised: new(true)})

	// Ben comes of age five days after firstStamp.
	birthDate := event.Date{Year: 2009, Month: 1, Day: 20}
	born := factsFrom("desk", 0, event.Attributes{BirthDate: &birthDate})
	link := event.Event{Kind: event.Linked, Linked: []Key{ben, other}}
	slices.SortFunc(link.Linked, compareKeys)

	for name, c := range map[string]struct {
		onThirdDay []KeyedEvent
		refusals   int
	}{
		"the first and the newest": {nil, 2},
		"the last one for a child": {[]KeyedEvent{{ben, born}}, 3},
		"the first after an authorisation": {
			[]KeyedEvent{{ben, link}, {other, link}, {other, authorisation}}, 3,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			for day := range 12 {
				f.mustApply(f.command(ben, refusal))
				f.stamp += 12 * hour
				if day == 2 {
					for _, keyed := range c.onThirdDay {
						f.mustApply(f.command(keyed.Key, keyed.Event))
					}
				}
				f.stamp += 12 * hour
			}

			events := f.foldedEvents(ben)
			isOther := func(e event.Event) bool { return e.Attributes.GuardianAuthorised == nil }
			if got := len(slices.DeleteFunc(slices.Clone(events), isOther)); got != c.refusals {
				t.Errorf("the history has %d refusals, want %d", got, c.refusals)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state")
			}
		})
	}
}
