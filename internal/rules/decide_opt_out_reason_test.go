package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

const lostBasisPolicy = addressHead + `
purposes:
  news: {direct_marketing: true, bases: [consent], channels: {email: , post: }}
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  flyers:
    direct_marketing: true
    bases: [consent, legitimate_interest]
    assessment: a
    notice_at_collection: true
    channels: {post: }
  deals:
    direct_marketing: true
    bases: [consent, existing_customer]
    expires_after: 5d
    channels: {email: }
`

// TestReasonNamesOptOut checks that a denial reports the opt-out if another legal basis would
// otherwise have applied. The reason must not suggest asking that person for consent.
func TestReasonNamesOptOut(t *testing.T) {
	bought := attributesOn(1, customer)
	left := eventOn(event.Withdrawn, 2, "news/email")
	tests := []struct {
		name, permission string
		question         Question
		history          []event.Event
		reason           consent.Reason
		basis            consent.Basis
	}{
		{"left another newsletter", "offers/email", similar, []event.Event{bought, left},
			consent.ReasonWithdrawn, consent.BasisExistingCustomer},
		{"refused another newsletter", "offers/email", similar,
			[]event.Event{bought, eventOn(event.Refused, 2, "news/email")},
			consent.ReasonRefused, consent.BasisExistingCustomer},
		{"objected to another newsletter", "offers/email", similar,
			[]event.Event{bought, objectionOn(2, event.ObjectionMarketing, "news/email")},
			consent.ReasonObjected, consent.BasisExistingCustomer},
		{"a legitimate interest", "flyers/post", Question{},
			[]event.Event{eventOn(event.Withdrawn, 2, "news/post")},
			consent.ReasonWithdrawn, consent.BasisLegitimateInterest},
		{"an open request", "offers/email", similar,
			[]event.Event{bought, left, eventOn(event.Requested, 3, "offers/email")},
			consent.ReasonWithdrawn, consent.BasisExistingCustomer},
		{"an invalid consent", "offers/email", similar,
			[]event.Event{bought, left, grantOn(3, "offers/email", preTicked)},
			consent.ReasonWithdrawn, consent.BasisExistingCustomer},
		{"an expired consent after a suppression", "deals/email", similar,
			[]event.Event{bought, eventOn(event.Suppressed, 2), grantOn(3, "deals/email")},
			consent.ReasonSuppressed, consent.BasisExistingCustomer},

		// In these cases, no other legal basis would apply even without the opt-out.
		{"no customer", "offers/email", similar, []event.Event{left}, consent.ReasonNoConsent,
			consent.BasisConsent},
		{"other goods", "offers/email", Question{}, []event.Event{bought, left},
			consent.ReasonNoConsent, consent.BasisConsent},

		// The person may be asked, because they agreed again after the opt-out.
		{"an expired consent after a withdrawal", "deals/email", similar,
			[]event.Event{
				bought, eventOn(event.Withdrawn, 2, "deals/email"), grantOn(3, "deals/email"),
			}, consent.ReasonExpired, consent.BasisConsent},

		// These reasons already don't suggest asking for consent.
		{"left this newsletter", "offers/email", similar,
			[]event.Event{bought, eventOn(event.Withdrawn, 2, "offers/email")},
			consent.ReasonWithdrawn, consent.BasisConsent},
		{"a consent that begins later", "offers/email", similar,
			[]event.Event{bought, left, grantOn(3, "offers/email", startingAt(onDay(40)))},
			consent.ReasonNotYetValid, consent.BasisConsent},
	}

	w := newFixture(t, lostBasisPolicy)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := w.permission(t, tt.permission)
			record := FoldHistory(tt.history, w.c)

			got := Decide(p, record, tt.question, onDay(30))
			if got.Allowed || got.Reason != tt.reason || got.Basis != tt.basis {
				t.Errorf("Decide() = %+v, want DENY with reason %v and basis %v",
					got, tt.reason, tt.basis)
			}
			checkSteps(t, got, Explain(p, record, tt.question, onDay(30)))

			decide := func() { Decide(p, record, tt.question, onDay(30)) }
			if n := testing.AllocsPerRun(10, decide); n != 0 {
				t.Errorf("Decide() allocated %v times, want 0", n)
			}
		})
	}
}
