package rules_test

import (
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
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
func shop() (*policy.Permission, rules.Record) {
	pol, err := rules.ParsePolicy([]byte(shopPolicy))
	if err != nil {
		panic(err)
	}
	pol, names, err := pol.Bind(1, nil)
	if err != nil {
		panic(err)
	}
	yes := true
	history := []event.Event{
		{Kind: event.Granted, OccurredAt: noonOf(2),
			Scope: event.Scope{Permissions: []string{"newsletter/email"}}},
		{Kind: event.AttributesSet, OccurredAt: noonOf(3), Attributes: event.Attributes{
			Relationship: event.RelationshipCustomer, AddressFromSale: &yes,
			OptOutNoticeGiven: &yes,
		}},
	}
	return pol.Permission("newsletter/email"),
		rules.FoldHistory(history, rules.FoldContext{Names: names})
}

func noonOf(day int) consent.Time {
	return consent.TimeOf(time.Date(2026, time.May, day, 12, 0, 0, 0, time.UTC))
}

// Anna consents, and withdraws. Then a CRM replays her consent without its date.
func Example() {
	pol, err := rules.ParsePolicy(
		[]byte("purposes: {newsletter: {bases: [consent], direct_marketing: true}}"))
	if err != nil {
		panic(err)
	}
	pol, names, err := pol.Bind(1, nil)
	if err != nil {
		panic(err)
	}

	var history []event.Event
	var record rules.Record
	write := func(ev event.Event, now consent.Time) {
		if err := event.Validate(ev); err != nil {
			panic(err)
		}
		ev = ev.Clamped(now)
		if names, err = names.AddScope(ev.Scope); err != nil {
			panic(err)
		}
		c := rules.FoldContext{Names: names}

		keep := true
		if rules.DependsOnHistory(&ev, record) {
			record, _, keep = rules.FoldLate(record, history, ev, c)
		} else {
			record, _ = rules.Fold(record, ev, c)
		}
		if keep {
			history = append(history, ev)
		}

		decision := rules.Decide(pol.Permission("newsletter"), record, rules.Question{}, now)
		fmt.Println(ev.Kind, decision.Allowed, decision.Reason)
	}

	newsletter := event.Scope{Permissions: []string{"newsletter"}}
	proof := event.Evidence{
		NoticeVersion: 1, Method: event.MethodWebForm, Source: "checkout", Reference: "form-1",
	}
	signUp := event.Event{
		Kind: event.Granted, Scope: newsletter, Evidence: proof, Stamped: true,
	}
	write(signUp, noonOf(4))
	write(event.Event{Kind: event.Withdrawn, Scope: newsletter}, noonOf(5))
	write(signUp, noonOf(6))
	// Output:
	// granted true CONSENT
	// withdrawn false WITHDRAWN
	// granted false WITHDRAWN
}

func ExampleDecide() {
	permission, record := shop()
	for _, question := range []rules.Question{{}, {SimilarGoods: true}} {
		d := rules.Decide(permission, record, question, noonOf(4))
		fmt.Println(d.Allowed, d.Reason, d.Basis, d.Obligations&consent.ShowOptOut != 0)
	}
	// Output:
	// false UNPROVEN consent false
	// true EXISTING_CUSTOMER existing_customer true
}

func ExampleExplain() {
	permission, record := shop()
	e := rules.Explain(permission, record, rules.Question{}, noonOf(4))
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
	newsletter := event.Scope{Permissions: []string{"newsletter/email"}}
	history := []event.Event{
		{Kind: event.Withdrawn, OccurredAt: monday + 24*3600*1000}, // all permissions
		{Kind: event.Granted, OccurredAt: monday, Scope: newsletter},
	}
	names, err := (*event.Names)(nil).AddScope(newsletter)
	if err != nil {
		panic(err)
	}
	record := rules.FoldHistory(history, rules.FoldContext{Tenant: 1, Names: names, Index: 7})
	for _, p := range record.Expand(names).Permissions {
		fmt.Println(p.Permission, p.State == rules.StateWithdrawn, "since", p.Since)
	}
	// Output: newsletter/email true since 2026-11-24T09:00:00Z
}

func ExampleFold() {
	newsletter := event.Scope{Permissions: []string{"newsletter/email"}}
	names, err := (*event.Names)(nil).AddScope(newsletter)
	if err != nil {
		panic(err)
	}
	c := rules.FoldContext{Tenant: 1, Names: names, Index: 7}
	record, effect := rules.Fold(nil, event.Event{Kind: event.Granted, OccurredAt: 10,
		Scope: newsletter}, c)
	fmt.Println(effect == event.Applied, len(record), "words")
	record, effect = rules.Fold(record, event.Event{Kind: event.Withdrawn, OccurredAt: 20,
		Scope: newsletter}, c)
	fmt.Println(effect == event.Applied, len(record), "words")
	// Output:
	// true 4 words
	// true 3 words
}

func ExampleParsePolicy() {
	p, err := rules.ParsePolicy([]byte(`
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true}
      post:  {bases: [legitimate_interest], assessment: LIA-2026-01, notice_at_collection: true}
`))
	if err != nil {
		fmt.Println(err)
		return
	}
	for i := range p.Permissions {
		fmt.Println(p.Permissions[i].Name, "rests first on", p.Permissions[i].Bases[0])
	}
	// Output:
	// newsletter/email rests first on consent
	// newsletter/post rests first on legitimate_interest
}
