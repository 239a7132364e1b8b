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
