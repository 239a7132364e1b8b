package consent

import "testing"

// A guardian refuses under an id without a birth date, so the refusal has no end. By the birth date
// of another id, the person is 18 on day 10.
func TestEndlessRefusalInEachOrderOfIDs(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []Basis{BasisConsent}

	own := FoldHistory([]Event{grantOn(15, email)}, genContext)
	withAge := FoldHistory([]Event{attributesOn(1, born(2006, 3, 11))}, genContext)

	for _, refusal := range []Event{refusalOn(2), refusalOn(2, email)} {
		refused := FoldHistory([]Event{refusal}, genContext)
		for order, others := range [][]Record{{withAge, refused}, {refused, withAge}} {
			r := own.LinkedWith(others, genTenant(true))
			if d := Decide(p, r, Question{}, onDay(20)); d.Reason != ReasonMinorNoGuardian {
				t.Errorf("order %d, refusal of %v: %v", order, refusal.Scope, d.Reason)
			}
		}
	}
}
