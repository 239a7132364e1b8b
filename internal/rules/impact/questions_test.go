package impact

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestEveryQuestionIsCompared changes a country's rule so that only one kind of check gains the
// permission.
func TestEveryQuestionIsCompared(t *testing.T) {
	const document = `
marketing_without_consent: {default: DE, by_country: {
  DE: {email: {source: law, %s}},
  FR: {email: {consumers: [existing_customer, legitimate_interest], source: law}}}}
purposes: {news: {direct_marketing: true, assessment: wiki, notice_at_collection: true,
  bases: [existing_customer, legitimate_interest], channels: {email: }}}`

	for name, test := range map[string]struct {
		from, to   string
		isBusiness bool
	}{
		"a consumer with similar goods": {"", "consumers: existing_customer", false},
		"a business with similar goods": {"", "businesses: existing_customer", true},
		"a business with other goods": {
			"businesses: existing_customer", "businesses: legitimate_interest", true,
		},
		"a gain behind a loss": {
			"consumers: legitimate_interest",
			"consumers: existing_customer, businesses: existing_customer", false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, folding := bind(t, fmt.Sprintf(document, test.from))
			to, _ := bind(t, fmt.Sprintf(document, test.to))
			sale := event.Event{Kind: event.AttributesSet, OccurredAt: onDay(1)}
			sale.Attributes = event.Attributes{
				Relationship: event.RelationshipCustomer, AddressFromSale: new(true),
				OptOutNoticeGiven: new(true), Business: &test.isBusiness,
			}
			record := rules.FoldHistory([]event.Event{sale}, folding)

			c := New(from, to)
			if got := c.Add(record, record, rules.Question{}, onDay(5)); got != news {
				t.Errorf("Add() = %q, want %q; flips: %v", got, news, c.Flips)
			}
		})
	}
}
