package store

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

const (
	partnerPurpose = ": {bases: [legitimate_interest], assessment: wiki/7, " +
		"notice_at_collection: true, profiling_for_marketing: true}\n"
	signalPolicy = "purposes:\n  ads" + partnerPurpose + "  first_partner" + partnerPurpose +
		"  second_partner" + partnerPurpose
)

// Anna's address has a signal that names only ads, and is linked to her customer number at some
// point. Each lifting event under the address allows only its own permission under both ids.
func TestSignalLiftedUnderLink(t *testing.T) {
	t.Parallel()
	address, customer := nthKey(1), nthKey(2)
	profiling := eventAt(event.Objected, 0, "ads")
	profiling.Objection = event.ObjectionProfiling
	lift := func(permission string) event.Event {
		e := eventAt(event.ObjectionLifted, 0, permission)
		e.Evidence.Reference = "tickets/" + permission
		return e
	}

	steps := []struct {
		events []event.Event
		want   [3]bool
	}{
		{[]event.Event{profiling, eventAt(event.Objected, 0, "ads")}, [3]bool{}},
		{[]event.Event{lift("ads")}, [3]bool{true, false, false}},
		{[]event.Event{lift("first_partner")}, [3]bool{true, true, false}},
		{[]event.Event{profiling, eventAt(event.Objected, 0, "ads")}, [3]bool{}},
	}
	for linkedAfter := range steps {
		f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
		f.mustPutPolicy([]byte(signalPolicy), "")
		f.write(customer, granted(0, "ads"))

		for i, step := range steps {
			f.write(address, step.events...)
			if i == linkedAfter {
				f.admitted(linkEvents(0, address, customer)...)
			}
			if i < linkedAfter {
				continue
			}

			got := [3]bool{
				f.allows(customer, "ads"),
				f.allows(customer, "first_partner"),
				f.allows(customer, "second_partner"),
			}
			if got != step.want {
				t.Errorf("linked after step %d: allows() after step %d = %v, want %v",
					linkedAfter, i, got, step.want)
			}
		}
	}
}
