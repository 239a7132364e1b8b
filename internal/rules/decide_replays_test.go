package rules

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

func withoutTime(e event.Event) event.Event {
	e.Stamped = true
	return e
}

func TestConfirmationAfterOptOut(t *testing.T) {
	f := newFixture(t, `purposes:
  newsletter: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}`)
	first, second := grantOn(1, email), grantOn(4, email)
	withdrawal := eventOn(event.Withdrawn, 3, email)
	timed := eventOn(event.Confirmed, 5, email)
	bare := withoutTime(timed)
	refusal := eventOn(event.Refused, 3, email)
	confirmed := eventOn(event.Confirmed, 2, email)
	byHash := func(e event.Event) event.Event {
		e.Evidence.Reference, e.Evidence.NoticeHash = "", strings.Repeat("a", 32)
		return e
	}

	for name, tt := range map[string]struct {
		history []event.Event
		want    bool
	}{
		"first sign-up":        {[]event.Event{second, bare}, true},
		"two sign-ups":         {[]event.Event{first, second, bare}, true},
		"after a withdrawal":   {[]event.Event{first, withdrawal, second, bare}, false},
		"after a suppression":  {[]event.Event{eventOn(event.Suppressed, 3), second, bare}, false},
		"after a mere refusal": {[]event.Event{refusal, second, bare}, true},
		"after a refusal that ended a consent": {
			[]event.Event{first, confirmed, refusal, second, bare}, false},
		"after a refusal, without references": {
			[]event.Event{byHash(first), confirmed, refusal, byHash(second), bare}, false},
		"with its time": {[]event.Event{first, withdrawal, second, timed}, true},
		"with its reference": {
			[]event.Event{first, withdrawal, second, withEvidence(bare, second.Evidence)}, true},
	} {
		got := Decide(f.permission(t, email), FoldHistory(tt.history, f.c), Question{}, onDay(9))
		if got.Allowed != tt.want {
			t.Errorf("%s: Decide() = %v, want Allowed = %t", name, got.Reason, tt.want)
		}
	}
}

func TestRemedyForIgnoredConfirmation(t *testing.T) {
	f := newFixture(t, `purposes:
  newsletter: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}`)
	signUp := []event.Event{grantOn(1, email), eventOn(event.Refused, 3, email), grantOn(4, email)}
	confirmed := append(slices.Clip(signUp), withoutTime(eventOn(event.Confirmed, 5, email)))

	for want, history := range map[bool][]event.Event{false: signUp, true: confirmed} {
		eval := newEvaluation(
			f.permission(t, email), FoldHistory(history, f.c), Question{}, Instant(onDay(9)))
		_, advice := eval.remedy(ruleRefused, consent.BasisConsent)
		if strings.Contains(advice, "sign-up's reference") != want {
			t.Errorf("remedy() = %q, want advice about the confirmation: %t", advice, want)
		}
	}
}

func TestProofResentUnderAlias(t *testing.T) {
	f := newFixture(t, "purposes: {statistics: {bases: [consent], direct_marketing: false}}")
	const name = "statistics"
	form := grantOn(1, name)
	alias := FoldHistory([]event.Event{form, eventOn(event.Withdrawn, 2, name)}, f.c)
	tenant := &policy.Tenant{Names: f.c.Names, Policy: f.policy}

	for evidence, want := range map[event.Evidence]bool{form.Evidence: false, proof: true} {
		added := withoutTime(withEvidence(eventOn(event.EvidenceAdded, 4, name), evidence))
		own := FoldHistory([]event.Event{grantOn(3, name, unproven), added}, f.c)

		got := Decide(f.permission(t, name), own.WithDenialsOf(alias, tenant), Question{}, onDay(9))
		if got.Allowed != want {
			t.Errorf("Decide() with the proof %s = %v, want Allowed = %t",
				evidence.Reference, got.Reason, want)
		}
	}
}

// TestConsentOfThirteenMonths checks that a form's consent overrides Global Privacy Control, even
// if it lasts as long as that of a TC string.
func TestConsentOfThirteenMonths(t *testing.T) {
	f := newFixture(t, `
tcf: {vendor: 755, consent: [1]}
purposes: {ads: {bases: [consent], profiling_for_marketing: true, tcf: [1]}}`)
	p := f.permission(t, "ads")
	signal := []event.Event{
		objectionOn(1, event.ObjectionProfiling, "ads"),
		objectionOn(1, event.ObjectionUnclear, "ads"),
	}
	end := consent.TimeOf(onDay(3).Std().AddDate(0, stringMonths, 0))

	for end, resembles := range map[consent.Time]bool{end: true, end - 1: false} {
		form := grantOn(3, "ads", until(end))
		if got := ResemblesString(&form, p); got != resembles {
			t.Errorf("ResemblesString(until %v) = %t, want %t", end, got, resembles)
		}

		r := FoldHistory(append(slices.Clip(signal), form), f.c)
		if got := Decide(p, r, Question{}, onDay(9)); got.Allowed == resembles {
			t.Errorf("Decide(until %v) = %v, want Allowed = %t", end, got.Reason, !resembles)
		}
	}
}
