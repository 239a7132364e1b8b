package rules

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// marketingPolicy defines per-country rules for marketing without consent.
const marketingPolicy = `
marketing_without_consent:
  default: DE
  by_country:
    DE:
      email: {consumers: existing_customer, businesses: existing_customer, source: Sec. 7(3) UWG}
      phone: {businesses: presumed_consent, source: Sec. 7(2) no. 1 UWG}
      post: {consumers: legitimate_interest, businesses: legitimate_interest, source: Art. 6(1)(f) GDPR}
    GB:
      email: {consumers: existing_customer, businesses: [existing_customer, legitimate_interest], source: PECR reg. 22}
      sms: {consumers: existing_customer, source: PECR reg. 22}
    PL:
      email: {source: PKE Art. 398}
purposes:
  news:
    direct_marketing: true
    channels:
      email:
        bases: [existing_customer, legitimate_interest]
        assessment: LIA-1
        notice_at_collection: true
      sms: {bases: [existing_customer]}
      phone: {bases: [presumed_consent], presumed_consent_grounds: they sell what we make}
      post: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true}
  offers:
    direct_marketing: true
    channels: {email: {bases: [existing_customer]}, sms: {bases: [existing_customer]}}
  orders:
    direct_marketing: false
    channels: {sms: {bases: [contract], necessary_for_contract: true}}
  cookies:
    direct_marketing: true
    channels: {web: {bases: [legitimate_interest], assessment: LIA-3, notice_at_collection: true}}
`

// TestMarketingLaw checks decisions for customers and businesses in several countries. Each
// explanation must match the decision, and must include the country and the legal source.
func TestMarketingLaw(t *testing.T) {
	w := newFixture(t, marketingPolicy)
	in := func(country string) event.Event {
		return attributesOn(2, event.Attributes{Country: &country})
	}
	bought := attributesOn(1, customer)
	company := attributesOn(1, event.Attributes{Business: &isTrue})
	asBusiness := Question{SubjectType: consent.Business, SimilarGoods: true}
	const needed = "CHANNEL_CONSENT_REQUIRED"
	tests := []struct {
		name, permission string
		q                Question
		history          []event.Event
		want, detail     string // the detail of the first failed condition
		source           string
	}{
		{"a customer without a country", "news/email", similar, []event.Event{bought},
			"EXISTING_CUSTOMER", "", "Sec. 7(3) UWG"},
		{"a customer in Germany, dissimilar goods", "offers/email", Question{},
			[]event.Event{bought, in("DE")}, "EXISTING_CUSTOMER_CONDITIONS",
			"the exception for existing customers doesn't apply: no similar goods", "Sec. 7(3) UWG"},
		{"a customer in Poland", "news/email", similar, []event.Event{bought, in("PL")}, needed,
			"marketing by email needs consent in PL", "PKE Art. 398"},
		{"a country without a line", "news/email", similar, []event.Event{bought, in("FR")}, needed,
			"marketing by email needs consent in FR, because the policy has no rule for this channel there",
			"the policy"},
		{"a text to a customer in Britain", "news/sms", similar, []event.Event{bought, in("UK")},
			"EXISTING_CUSTOMER", "", "PECR reg. 22"},
		{"a text without a country", "news/sms", similar, []event.Event{bought}, needed,
			"marketing by sms needs consent, because no country is recorded", "the policy"},
		{"a mail to a British business", "news/email", asBusiness, []event.Event{company, in("GB")},
			"LEGITIMATE_INTEREST", "", "PECR reg. 22"},
		{"a mail to somebody in Britain", "news/email", Question{}, []event.Event{in("GB")},
			"EXISTING_CUSTOMER_CONDITIONS", "the exception for existing customers doesn't apply: " +
				"not a customer, address not from a sale, no similar goods, " +
				"no opt-out notice at collection",
			"PECR reg. 22"},
		{"a text to a British business, asked as a consumer", "news/sms", similar,
			[]event.Event{bought, company, in("GB")}, needed,
			"marketing by sms needs consent in GB", "PECR reg. 22"},
		{"a call to a business", "news/phone", business, []event.Event{company}, "PRESUMED_CONSENT",
			"", "Sec. 7(2) no. 1 UWG"},
		{"a call to a consumer", "news/phone", Question{}, nil, needed,
			"marketing by phone needs consent, and no country is recorded", "Sec. 7(2) no. 1 UWG"},
		{"a letter", "news/post", Question{}, nil, "LEGITIMATE_INTEREST", "", "Art. 6(1)(f) GDPR"},
		{"a letter to Poland", "news/post", Question{}, []event.Event{in("PL")}, needed,
			"marketing by post needs consent in PL, because the policy has no rule for this channel there",
			"the policy"},
		{"a customer again whose country was erased", "news/email", similar,
			[]event.Event{
				in("PL"), eventOn(event.Erased, 3), eventOn(event.Unsuppressed, 4),
				attributesOn(5, customer), soldOn(5, 6),
			}, needed, "marketing by email needs consent, because no country is recorded",
			"the policy"},
		{"a letter after an erasure by mistake", "news/post", Question{},
			[]event.Event{
				eventOn(event.Erased, 3), retractionOf(onDay(4), eventOn(event.Erased, 3)),
			}, needed,
			"marketing by post needs consent, because no country is recorded", "the policy"},
		{"an order text to Poland", "orders/sms", Question{},
			[]event.Event{attributesOn(1, contract), in("PL")}, "CONTRACT", "",
			"Art. 6(1)(b) GDPR"},
		{"an ad on a page, to Poland", "cookies/web", Question{}, []event.Event{in("PL")},
			"LEGITIMATE_INTEREST", "", "Art. 6(1)(f) GDPR"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p, r := w.permission(t, tt.permission), FoldHistory(tt.history, w.c)
			d, x := Decide(p, r, tt.q, onDay(30)), Explain(p, r, tt.q, onDay(30))
			checkSteps(t, d, x)
			var batch BatchDecider
			batch.Reset(p, tt.q)
			batch.Decide(nil, onDay(30)) // an unknown subject
			if got := batch.Decide(r, onDay(30)); got != d {
				t.Errorf("BatchDecider.Decide() = %v, want %v", got, d)
			}
			detail, source := "", x.Steps[len(x.Steps)-1].Source
			if !d.Allowed {
				detail, _, _ = strings.Cut(x.Failed[0].Detail, " (")
				source = x.Failed[0].Source
			}
			if d.Reason.String() != tt.want || detail != tt.detail || source != tt.source {
				t.Errorf("Explain() = %v: %q [%s], want %s: %q [%s]",
					d.Reason, detail, source, tt.want, tt.detail, tt.source)
			}
		})
	}
}

// TestSMSRefusalCoversOtherPurposes checks that refusing SMS for one purpose blocks all SMS based
// on existing_customer, but doesn't affect email.
func TestSMSRefusalCoversOtherPurposes(t *testing.T) {
	w := newFixture(t, marketingPolicy)
	gb := "GB"
	r := FoldHistory([]event.Event{
		attributesOn(1, customer), attributesOn(2, event.Attributes{Country: &gb}),
		eventOn(event.Refused, 3, "news/sms"),
	}, w.c)
	for permission, want := range map[string]consent.Reason{"offers/sms": consent.ReasonRefused,
		"offers/email": consent.ReasonExistingCustomer} {
		if d := Decide(w.permission(t, permission), r, similar, onDay(30)); d.Reason != want {
			t.Errorf("Decide(%s).Reason = %v, want %v", permission, d.Reason, want)
		}
	}
}

func TestDecideByMarketingLawDoesNotAllocate(t *testing.T) {
	w := newFixture(t, marketingPolicy)
	pl := "PL"
	r := FoldHistory([]event.Event{attributesOn(1, customer),
		attributesOn(2, event.Attributes{Country: &pl})}, w.c)
	p := w.permission(t, "news/email")
	if n := testing.AllocsPerRun(100, func() { Decide(p, r, similar, onDay(30)) }); n != 0 {
		t.Errorf("Decide() allocated %v times, want 0", n)
	}
}
