package event

import "testing"

func TestLoss(t *testing.T) {
	attributes := func(a Attributes) Event { return Event{Kind: AttributesSet, Attributes: a} }
	no, born := new(false), &Date{Year: 2016, Month: 5, Day: 1}
	expiring := Event{Kind: Granted, Terms: Terms{ExpiresAt: 1}}

	for name, tt := range map[string]struct {
		event       Event
		whole, rest Loss
	}{
		"consent":          {Event{Kind: Granted}, LosesNothing, LosesNothing},
		"expiring consent": {expiring, LosesDetail, LosesDetail},
		"withdrawal":       {Event{Kind: Withdrawn}, LosesOptOut, LosesNothing},
		"no kind":          {Event{}, LosesOptOut, LosesOptOut},
		"link":             {Event{Kind: Linked}, LosesOptOut, LosesOptOut},
		"retraction":       {Event{Kind: Retracted}, LosesDetail, LosesDetail},
		"country":          {attributes(Attributes{Country: new("DE")}), LosesDetail, LosesDetail},
		"birth date":       {attributes(Attributes{BirthDate: born}), LosesOptOut, LosesOptOut},
		"end of contract":  {attributes(Attributes{ContractActive: no}), LosesOptOut, LosesNothing},
		"refusal and birth date": {
			attributes(Attributes{GuardianAuthorised: no, BirthDate: born}),
			LosesOptOut, LosesOptOut,
		},
	} {
		whole, rest := LossOf(tt.event), LossOfRest(tt.event)
		if whole != tt.whole || rest != tt.rest {
			t.Errorf("%s: LossOf, LossOfRest = %d, %d, want %d, %d",
				name, whole, rest, tt.whole, tt.rest)
		}
	}
}
