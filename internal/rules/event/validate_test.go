package event

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestValidate(t *testing.T) {
	country := func(code string) *string { return &code }
	set := func(a Attributes) Event {
		return Event{Kind: AttributesSet, OccurredAt: 1_700_000_000_000, Attributes: a}
	}
	born := func(year uint16, month, day uint8) Event {
		return set(Attributes{BirthDate: &Date{year, month, day}})
	}
	with := func(e Event, change func(*Event)) Event {
		change(&e)
		return e
	}
	tests := []struct {
		name  string
		event Event
		field string // empty if the event is valid
	}{
		{"no kind", Event{}, "kind"},
		{"an unknown kind", Event{Kind: 255}, "kind"},
		{"a retraction", retraction(func(*Event) {}), ""},
		{"a retraction of nothing", retraction(func(e *Event) { e.Retraction.Of = ID{} }),
			"retraction"},
		{"a retraction without a reason", retraction(func(e *Event) { e.Retraction.Reason = "" }),
			"retraction.reason"},
		{"a retraction without an author", retraction(func(e *Event) { e.Retraction.Author = "" }),
			"retraction.author"},
		{"a withdrawal that retracts", retraction(func(e *Event) { e.Kind = Withdrawn }),
			"retraction"},
		{"a sale", Event{Kind: AttributesSet, Attributes: Attributes{LastSale: &Date{2026, 7, 24}}},
			""},
		{"a future sale", Event{Kind: AttributesSet, OccurredAt: 1,
			Attributes: Attributes{LastSale: &Date{2026, 7, 24}}},
			"attributes.last_sale"},
		{"invalid sale date", Event{Kind: AttributesSet,
			Attributes: Attributes{LastSale: &Date{2026, 2, 30}}}, "attributes.last_sale"},
		{"an authorisation of permissions", authorised(Attributes{}), ""},
		{"a sale for permissions", authorised(Attributes{Relationship: RelationshipCustomer}),
			"scope.permissions"},
		{"a grant", granted(10), ""},
		{"a grant without a time", granted(0), ""},
		{"a grant before 1970", granted(-1), "occurred_at"},
		{"a grant after 2248", granted(MaxTime + 1), "occurred_at"},
		{"a denial before 1970", globalEvent(-1, Withdrawn), ""},
		{"a denial after 2248", globalEvent(MaxTime+1, Erased), ""},
		{"a void grant at any time", granted(-1, preTicked), ""},

		{"a grant of nothing", globalEvent(10, Granted), "scope.permissions"},
		{"a void grant of nothing", with(globalEvent(10, Granted), preTicked), ""},
		{"a use of nothing", globalEvent(10, Used), "scope.permissions"},
		{"a grant of a purpose", with(granted(10),
			func(e *Event) { e.Scope.Purposes = []string{"ads"} }), "scope.purposes"},
		{"a grant of a channel", with(granted(10),
			func(e *Event) { e.Scope.Channels = []string{"post"} }), "scope.channels"},
		{"a refusal of everything", globalEvent(10, Refused), ""},
		{"a refusal of a purpose", withScope(globalEvent(10, Refused),
			Scope{Purposes: []string{"ads"}}), ""},
		{"a bounce", withScope(globalEvent(10, Undeliverable), Scope{Channels: []string{"email"}}),
			""},
		{"a bad permission", withScope(globalEvent(10, Withdrawn),
			Scope{Permissions: []string{"a/b/c"}}), "scope.permissions"},
		{"a bad purpose", withScope(globalEvent(10, Withdrawn), Scope{Purposes: []string{"Ads"}}),
			"scope.purposes"},
		{"a bad channel", withScope(globalEvent(10, Withdrawn), Scope{Channels: []string{""}}),
			"scope.channels"},
		{"64 names", withScope(globalEvent(10, Withdrawn),
			Scope{Purposes: strings.Fields(strings.Repeat("a ", 64))}), ""},
		{"65 names", withScope(globalEvent(10, Withdrawn),
			Scope{Purposes: strings.Fields(strings.Repeat("a ", 65))}), "scope.purposes"},
		{"an erasure of a purpose", withScope(globalEvent(10, Erased),
			Scope{Purposes: []string{"ads"}}), "scope.purposes"},
		{"a restriction of a permission", emailEvent(10, Restricted), "scope.permissions"},

		{"half a hash", with(granted(10), func(e *Event) { e.Evidence.NoticeHash = "half" }),
			"evidence.notice_hash"},
		{"an unknown method", with(granted(10), func(e *Event) { e.Evidence.Method = 9 }),
			"evidence.method"},
		{"a long source", with(granted(10), func(e *Event) {
			e.Evidence.Source = strings.Repeat("s", 257)
		}), "evidence.source"},
		{"a source of other bytes", with(granted(10),
			func(e *Event) { e.Evidence.Source = "\xff" }), "evidence.source"},
		{"a long reference", with(granted(10),
			func(e *Event) { e.Evidence.Reference = strings.Repeat("r", 513) }),
			"evidence.reference"},
		{"evidence of nothing", emailEvent(10, EvidenceAdded), "evidence"},
		{"evidence with a void method", evidence(10, 0, Evidence{Method: MethodImplied}),
			"evidence.method"},
		{"evidence", evidence(10, 10, proof), ""},
		{"evidence before its grant", evidence(10, 11, proof), "grant_at"},
		{"evidence for a grant before 1970", evidence(10, -1, proof), "grant_at"},
		{"a withdrawal of a grant", with(emailEvent(10, Withdrawn),
			func(e *Event) { e.GrantAt = 5 }), "grant_at"},

		{"terms", with(granted(10), func(e *Event) {
			e.Terms = Terms{ValidFrom: 20, ExpiresAt: 21}
		}), ""},
		{"terms of no length", with(granted(10),
			func(e *Event) { e.Terms = Terms{ValidFrom: 20, ExpiresAt: 20} }), "terms.expires_at"},
		{"an end before the grant", granted(10, until(9)), "terms.expires_at"},
		{"an end at the grant", granted(10, until(10)), "terms.expires_at"},
		{"an end after the grant", granted(10, until(11)), ""},
		{"a start before 1970", with(granted(10), func(e *Event) { e.Terms.ValidFrom = -1 }),
			"terms.valid_from"},
		{"an end after 2248", granted(10, until(MaxTime+1)), "terms.expires_at"},
		{"terms of a use", with(emailEvent(10, Used), func(e *Event) { e.Terms.Explicit = true }),
			"terms"},
		{"an unknown objection", with(globalEvent(10, Objected),
			func(e *Event) { e.Objection = 4 }), "objection"},
		{"objection on a withdrawal", with(globalEvent(10, Withdrawn),
			func(e *Event) { e.Objection = ObjectionMarketing }), "objection"},

		{"attributes", set(Attributes{Country: country("DE"), Relationship: RelationshipCustomer}),
			""},
		{"no attributes", set(Attributes{}), "attributes"},
		{"attributes of a grant", with(granted(10),
			func(e *Event) { e.Attributes.Country = country("DE") }), "attributes"},
		{"attributes of a permission", with(emailEvent(10, AttributesSet),
			func(e *Event) { e.Attributes.Country = country("DE") }),
			"scope.permissions"},
		{"an unknown relationship", set(Attributes{Relationship: 4}), "attributes.relationship"},
		{"no country", set(Attributes{Country: country("")}), ""},
		{"a lowercase country", set(Attributes{Country: country("de")}), "attributes.country"},
		{"a long country", set(Attributes{Country: country("DEU")}), "attributes.country"},
		{"no birth date", born(0, 0, 0), ""},
		{"a leap day", born(2020, 2, 29), ""},
		{"no leap day", born(2021, 2, 29), "attributes.birth_date"},
		{"month 13", born(2000, 13, 1), "attributes.birth_date"},
		{"the first birth date", born(1900, 1, 1), ""},
		{"born too long ago", born(1899, 12, 31), "attributes.birth_date"},
		{"born after the event", born(2023, 11, 16), "attributes.birth_date"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := Validate(tt.event)
			var fault *EventError
			if errors.As(err, &fault); err == nil {
				fault = &EventError{}
			}
			if fault.Field != tt.field {
				t.Errorf("Validate() = %v, want invalid field %q (empty if valid)",
					err, tt.field)
			}
		})
	}
}

func retraction(change func(e *Event)) Event {
	e := Event{Kind: Retracted, Retraction: Retraction{Of: ID{1}, Reason: "another Anna",
		Author: "service desk"}}
	change(&e)
	return e
}

// authorised returns an event that sets the attributes a, plus a guardian's authorisation for one
// permission.
func authorised(a Attributes) Event {
	yes := true
	a.GuardianAuthorised = &yes
	return Event{Kind: AttributesSet, Scope: Scope{Permissions: []string{email}}, Attributes: a}
}

const email = "newsletter/email"

var proof = Evidence{
	NoticeVersion: 3, Method: MethodWebForm, Source: "checkout", Reference: "forms/8812",
}

// globalEvent returns an event that applies to all permissions.
func globalEvent(at consent.Time, kind Kind) Event { return Event{Kind: kind, OccurredAt: at} }

// emailEvent returns an event scoped to newsletter/email.
func emailEvent(at consent.Time, kind Kind) Event {
	return withScope(globalEvent(at, kind), Scope{Permissions: []string{email}})
}

func withScope(e Event, s Scope) Event {
	e.Scope = s
	return e
}

// granted returns a proven consent, after applying the given changes.
func granted(at consent.Time, changes ...func(*Event)) Event {
	e := emailEvent(at, Granted)
	e.Evidence = proof
	for _, change := range changes {
		change(&e)
	}
	return e
}

func preTicked(e *Event) { e.Evidence.Method = MethodPreTicked }

func until(at consent.Time) func(*Event) { return func(e *Event) { e.Terms.ExpiresAt = at } }

func evidence(at, grantAt consent.Time, v Evidence) Event {
	e := emailEvent(at, EvidenceAdded)
	e.Evidence, e.GrantAt = v, grantAt
	return e
}
