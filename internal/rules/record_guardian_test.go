package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A guardian's refusal under an id without a birth date never expires, even though the birth date
// under a linked id shows that the person turns 18 on day 10.
func TestEndlessRefusalInEachOrderOfIDs(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []consent.Basis{consent.BasisConsent}

	own := FoldHistory([]event.Event{grantOn(15, email)}, genContext)
	withAge := FoldHistory([]event.Event{attributesOn(1, born(2006, 3, 11))}, genContext)

	for _, refusal := range []event.Event{refusalOn(2), refusalOn(2, email)} {
		refused := FoldHistory([]event.Event{refusal}, genContext)
		for order, others := range [][]Record{{withAge, refused}, {refused, withAge}} {
			r := own.linkedWith(others, genTenant(true))
			if d := Decide(p, r, Question{}, onDay(20)); d.Reason != consent.ReasonMinorNoGuardian {
				t.Errorf("link order %d, refusal scope %v: Decide().Reason = %v, want "+
					"MINOR_NO_GUARDIAN", order, refusal.Scope, d.Reason)
			}
		}
	}
}
