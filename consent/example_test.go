package consent_test

import (
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
)

const shopPolicy = `
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true}
`

// shop returns a newsletter permission and the record of a subject who has an unproven consent and
// a purchase.
func shop() (*consent.Permission, consent.Record) {
	policy, err := consent.ParsePolicy([]byte(shopPolicy))
	if err != nil {
		panic(err)
	}
	policy, names, err := policy.Bind(1, nil)
	if err != nil {
		panic(err)
	}
	yes := true
	history := []consent.Event{
		{Kind: consent.Granted, OccurredAt: noonOf(2),
			Scope: consent.Scope{Permissions: []string{"newsletter/email"}}},
		{Kind: consent.AttributesSet, OccurredAt: noonOf(3), Attributes: consent.Attributes{
			Relationship: consent.RelationshipCustomer, AddressFromSale: &yes,
			OptOutNoticeGiven: &yes,
		}},
	}
	return policy.Permission("newsletter/email"),
		consent.FoldHistory(history, consent.FoldContext{Names: names})
}

func noonOf(day int) consent.Time {
	return consent.TimeOf(time.Date(2026, time.May, day, 12, 0, 0, 0, time.UTC))
}

// Anna consents, and withdraws. Then a CRM replays her consent without its date.
func Example() {
	policy, err := consent.ParsePolicy(
		[]byte("purposes: {newsletter: {bases: [consent], direct_marketing: true}}"))
	if err != nil {
		panic(err)
	}
	policy, names, err := policy.Bind(1, nil)
	if err != nil {
		panic(err)
	}

	var history []consent.Event
	var record consent.Record
	write := func(event consent.Event, now consent.Time) {
		if err := consent.ValidateEvent(event); err != nil {
			panic(err)
		}
		event = event.Clamped(now)
		if names, err = names.AddScope(event.Scope); err != nil {
			panic(err)
		}
		c := consent.FoldContext{Names: names}

		keep := true
		if event.DependsOnHistory(record) {
			record, _, keep = consent.FoldLate(record, history, event, c)
		} else {
			record, _ = consent.Fold(record, event, c)
		}
		if keep {
			history = append(history, event)
		}

		decision := consent.Decide(policy.Permission("newsletter"), record, consent.Question{}, now)
		fmt.Println(event.Kind, decision.Allowed, decision.Reason)
	}

	newsletter := consent.Scope{Permissions: []string{"newsletter"}}
	proof := consent.Evidence{
		NoticeVersion: 1, Method: consent.MethodWebForm, Source: "checkout", Reference: "form-1",
	}
	signUp := consent.Event{
		Kind: consent.Granted, Scope: newsletter, Evidence: proof, Stamped: true,
	}
	write(signUp, noonOf(4))
	write(consent.Event{Kind: consent.Withdrawn, Scope: newsletter}, noonOf(5))
	write(signUp, noonOf(6))
	// Output:
	// granted true CONSENT
	// withdrawn false WITHDRAWN
	// granted false WITHDRAWN
}

func ExampleDecide() {
	permission, record := shop()
	for _, question := range []consent.Question{{}, {SimilarGoods: true}} {
		d := consent.Decide(permission, record, question, noonOf(4))
		fmt.Println(d.Allowed, d.Reason, d.Basis, d.Obligations&consent.ShowOptOut != 0)
	}
	// Output:
	// false UNPROVEN consent false
	// true EXISTING_CUSTOMER existing_customer true
}

func ExampleExplain() {
	permission, record := shop()
	e := consent.Explain(permission, record, consent.Question{}, noonOf(4))
	for _, f := range e.Failed {
		fmt.Println(f.Row, f.Basis, f.Reason, f.Remedy)
	}
	// Output:
	// 20 consent UNPROVEN ATTACH_PROOF
	// 21 consent UNCONFIRMED RECORD_CONFIRMATION
	// 28 existing_customer EXISTING_CUSTOMER_CONDITIONS RECORD_SALE
}

// This example folds a grant and its withdrawal, which arrive out of order.
func ExampleFoldHistory() {
	monday := consent.TimeOf(time.Date(2026, time.November, 23, 9, 0, 0, 0, time.UTC))
	newsletter := consent.Scope{Permissions: []string{"newsletter/email"}}
	history := []consent.Event{
		{Kind: consent.Withdrawn, OccurredAt: monday + 24*3600*1000}, // all permissions
		{Kind: consent.Granted, OccurredAt: monday, Scope: newsletter},
	}
	names, err := (*consent.Names)(nil).AddScope(newsletter)
	if err != nil {
		panic(err)
	}
	record := consent.FoldHistory(history, consent.FoldContext{Tenant: 1, Names: names, Index: 7})
	for _, p := range record.Expand(names).Permissions {
		fmt.Println(p.Permission, p.State == consent.StateWithdrawn, "since", p.Since)
	}
	// Output: newsletter/email true since 2026-11-24T09:00:00Z
}

func ExampleFold() {
	newsletter := consent.Scope{Permissions: []string{"newsletter/email"}}
	names, err := (*consent.Names)(nil).AddScope(newsletter)
	if err != nil {
		panic(err)
	}
	c := consent.FoldContext{Tenant: 1, Names: names, Index: 7}
	record, effect := consent.Fold(nil, consent.Event{Kind: consent.Granted, OccurredAt: 10,
		Scope: newsletter}, c)
	fmt.Println(effect == consent.Applied, len(record), "words")
	record, effect = consent.Fold(record, consent.Event{Kind: consent.Withdrawn, OccurredAt: 20,
		Scope: newsletter}, c)
	fmt.Println(effect == consent.Applied, len(record), "words")
	// Output:
	// true 4 words
	// true 3 words
}

func ExampleValidateEvent() {
	fmt.Println(consent.ValidateEvent(consent.Event{Kind: consent.Granted}))
	fmt.Println(consent.ValidateEvent(consent.Event{Kind: consent.Withdrawn}))
	// Output:
	// scope.permissions: granted requires at least one permission: set scope.permissions
	// <nil>
}

func ExampleAppendEvent() {
	data := consent.AppendEvent(nil, consent.Event{Kind: consent.Erased, OccurredAt: 10})
	e, err := consent.DecodeEvent(data)
	fmt.Println(len(data), "bytes:", e.Kind, "at", e.OccurredAt, err)
	// Output: 4 bytes: erased at 1970-01-01T00:00:00.01Z <nil>
}
