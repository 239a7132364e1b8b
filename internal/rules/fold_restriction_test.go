package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func TestUndatedConsentOverridesNoRestriction(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []consent.Basis{consent.BasisConsent}

	stamped := func(e *event.Event) { e.Stamped = true }
	fromList := func(e *event.Event) { e.Undated = true }
	noReference := func(e *event.Event) { e.Evidence.Reference = "" }

	restricted := eventOn(event.Restricted, 1)
	dated := grantOn(2, email, overriding)
	newForm := grantOn(2, email, overriding, stamped)
	row := grantOn(2, email, overriding, fromList, anotherForm)
	unidentified := grantOn(2, email, overriding, stamped, noReference)
	replayOfRow := grantOn(3, email, overriding, stamped, anotherForm)

	for name, tt := range map[string]struct {
		own, other []event.Event
		want       consent.Reason
	}{
		"with a time":          {[]event.Event{restricted, dated}, nil, consent.ReasonConsent},
		"with a new reference": {[]event.Event{restricted, newForm}, nil, consent.ReasonConsent},
		"with neither": {[]event.Event{restricted, unidentified}, nil,
			consent.ReasonRestricted},
		"from a list": {[]event.Event{restricted, row}, nil, consent.ReasonRestricted},
		"a replay of a row": {[]event.Event{restricted, row, replayOfRow}, nil,
			consent.ReasonRestricted},

		"restricted elsewhere": {[]event.Event{row}, []event.Event{restricted},
			consent.ReasonRestricted},
		"a row elsewhere": {[]event.Event{restricted, replayOfRow}, []event.Event{row},
			consent.ReasonRestricted},
	} {
		other := FoldHistory(tt.other, genContext)
		r := FoldHistory(tt.own, genContext).WithDenialsOf(other, genTenant(true))
		if d := Decide(p, r, Question{}, onDay(5)); d.Reason != tt.want {
			t.Errorf("%s: Decide().Reason = %v, want %v", name, d.Reason, tt.want)
		}
	}
}
