package consent

import "testing"

func TestUndatedConsentOverridesNoRestriction(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []Basis{BasisConsent}

	stamped := func(e *Event) { e.Stamped = true }
	fromList := func(e *Event) { e.Undated = true }
	noReference := func(e *Event) { e.Evidence.Reference = "" }

	restricted := eventOn(Restricted, 1)
	dated := grantOn(2, email, overriding)
	newForm := grantOn(2, email, overriding, stamped)
	row := grantOn(2, email, overriding, fromList, anotherForm)
	unidentified := grantOn(2, email, overriding, stamped, noReference)
	replayOfRow := grantOn(3, email, overriding, stamped, anotherForm)

	for name, tt := range map[string]struct {
		own, other []Event
		want       Reason
	}{
		"with a time":          {[]Event{restricted, dated}, nil, ReasonConsent},
		"with a new reference": {[]Event{restricted, newForm}, nil, ReasonConsent},
		"with neither":         {[]Event{restricted, unidentified}, nil, ReasonRestricted},
		"from a list":          {[]Event{restricted, row}, nil, ReasonRestricted},
		"a replay of a row":    {[]Event{restricted, row, replayOfRow}, nil, ReasonRestricted},

		"restricted elsewhere": {[]Event{row}, []Event{restricted}, ReasonRestricted},
		"a row elsewhere":      {[]Event{restricted, replayOfRow}, []Event{row}, ReasonRestricted},
	} {
		other := FoldHistory(tt.other, genContext)
		r := FoldHistory(tt.own, genContext).WithDenialsOf(other, genTenant(true))
		if d := Decide(p, r, Question{}, onDay(5)); d.Reason != tt.want {
			t.Errorf("%s: Decide().Reason = %v, want %v", name, d.Reason, tt.want)
		}
	}
}
