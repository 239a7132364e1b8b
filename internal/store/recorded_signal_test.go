package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// TestConsentAfterUnnamedSignal sends consents to a permission that a signal doesn't name.
func TestConsentAfterUnnamedSignal(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(`
purposes:
  ads: {bases: [consent], direct_marketing: false, gpc: objection}
  partner: {bases: [consent], direct_marketing: false, gpc: objection}
`), "")

	signalAt := firstStamp - 60*second
	general := eventAt(event.Objected, signalAt, "ads")
	profiling := general
	profiling.Objection = event.ObjectionProfiling

	untimed, live := Request{IsUntimed: true}, Request{IsLive: true}
	person := uint64(0)
	for _, tt := range []struct {
		name    string
		at      consent.Time
		request Request
		rules   version.Rules
		want    bool
	}{
		{"with a time", signalAt + second, untimed, version.NewestRules, true},
		{"with the time of its request", 0, Request{}, version.NewestRules, true},
		{"without any time", 0, untimed, version.NewestRules, false},
		{"from a stream, a second later", signalAt + second, live, version.NewestRules, false},
		{"from a stream, much later", signalAt + 30*second, live, version.NewestRules, true},

		// Replicas that lack the newer rules must store the same event.
		{"without any time, by older rules", 0, untimed, version.CorrectionRules, true},
		{"from a stream, by older rules", signalAt + second, live, version.CorrectionRules, true},
	} {
		for _, isLinked := range []bool{false, true} {
			person += 2
			key, signalKey := nthKey(person), nthKey(person)
			if isLinked {
				signalKey = nthKey(person + 1)
				f.link(key, signalKey)
			}
			f.write(signalKey, profiling, general)

			c := f.command(key, granted(tt.at, "partner"))
			c.Rules, c.Write.Request = tt.rules, tt.request
			c.Write.Import = tt.request.IsLive
			f.mustApply(c)

			if got := f.allows(key, "partner"); got != tt.want {
				t.Errorf("allowed after a consent %s (linked: %t) = %t, want %t",
					tt.name, isLinked, got, tt.want)
			}
		}
	}
}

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

// After Anna's signal, the shop adds a newsletter, and somebody signs her up for it. The CRM's
// nightly "confirmed" must not confirm that, as it wouldn't if the signal named the newsletter.
func TestUnclearConfirmationAfterSignal(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(signalPolicy+
		"  tips: {bases: [consent], double_opt_in: true, gpc: objection}\n"), "")
	profiling := eventAt(event.Objected, 0, "ads")
	profiling.Objection = event.ObjectionProfiling

	for i, tt := range []struct {
		name, reference  string
		hasTime, isFirst bool // isFirst is unset if the confirmation has arrived with its time
		change           func(*event.Event)
		want             bool
	}{
		{name: "without a time or a reference", isFirst: true},
		{name: "with an unknown reference", reference: "clicks/1", isFirst: true},
		{name: "undated", hasTime: true, isFirst: true, change: func(e *event.Event) {
			e.Undated = true
		}},
		{name: "stamped", hasTime: true, isFirst: true, change: func(e *event.Event) {
			e.Stamped = true
		}},
		{name: "with its time", hasTime: true, isFirst: true, want: true},
		{name: "with the sign-up's reference", reference: "form-1", isFirst: true, want: true},
		{name: "resent without its time", reference: "clicks/1", want: true},
	} {
		key := nthKey(uint64(i))
		f.write(key, profiling, eventAt(event.Objected, 0, "ads"))
		f.write(key, granted(f.stamp+1, "tips"))

		confirmation := eventAt(event.Confirmed, f.stamp+1, "tips")
		confirmation.Evidence.Reference = tt.reference
		if !tt.isFirst {
			original := confirmation
			original.Unique = true
			f.write(key, original)
		}
		if !tt.hasTime {
			confirmation.OccurredAt = 0
		}
		if tt.change != nil {
			tt.change(&confirmation)
		}

		f.write(key, confirmation)
		if got := f.allows(key, "tips"); got != tt.want {
			t.Errorf("allows() after a confirmation %s = %t, want %t", tt.name, got, tt.want)
		}
	}
}
