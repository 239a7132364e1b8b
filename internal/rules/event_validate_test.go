package rules

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func TestValidateEvent(t *testing.T) {
	country := func(code string) *string { return &code }
	set := func(a event.Attributes) event.Event {
		return event.Event{Kind: event.AttributesSet, OccurredAt: 1_700_000_000_000, Attributes: a}
	}
	born := func(year uint16, month, day uint8) event.Event {
		return set(event.Attributes{BirthDate: &event.Date{year, month, day}})
	}
	with := func(e event.Event, change func(*event.Event)) event.Event {
		change(&e)
		return e
	}
	tests := []struct {
		name  string
		event event.Event
		field string // empty if the event is valid
	}{
		{"no kind", event.Event{}, "kind"},
		{"an unknown kind", event.Event{Kind: 255}, "kind"},
		{"a retraction", retraction(func(*event.Event) {}), ""},
		{"a retraction of nothing", retraction(func(e *event.Event) { e.Retraction.Of = event.ID{} }),
			"retraction"},
		{"a retraction without a reason", retraction(func(e *event.Event) { e.Retraction.Reason = "" }),
			"retraction.reason"},
		{"a retraction without an author", retraction(func(e *event.Event) { e.Retraction.Author = "" }),
			"retraction.author"},
		{"a withdrawal that retracts", retraction(func(e *event.Event) { e.Kind = event.Withdrawn }),
			"retraction"},
		{"a sale", event.Event{Kind: event.AttributesSet, Attributes: event.Attributes{LastSale: &event.Date{2026, 7, 24}}},
			""},
		{"a future sale", event.Event{Kind: event.AttributesSet, OccurredAt: 1,
			Attributes: event.Attributes{LastSale: &event.Date{2026, 7, 24}}},
			"attributes.last_sale"},
		{"invalid sale date", event.Event{Kind: event.AttributesSet,
			Attributes: event.Attributes{LastSale: &event.Date{2026, 2, 30}}}, "attributes.last_sale"},
		{"an authorisation of permissions", authorised(event.Attributes{}), ""},
		{"a sale for permissions", authorised(event.Attributes{Relationship: event.RelationshipCustomer}),
			"scope.permissions"},
		{"a grant", granted(10), ""},
		{"a grant without a time", granted(0), ""},
		{"a grant before 1970", granted(-1), "occurred_at"},
		{"a grant after 2248", granted(event.MaxTime + 1), "occurred_at"},
		{"a denial before 1970", globalEvent(-1, event.Withdrawn), ""},
		{"a denial after 2248", globalEvent(event.MaxTime+1, event.Erased), ""},
		{"a void grant at any time", granted(-1, preTicked), ""},

		{"a grant of nothing", globalEvent(10, event.Granted), "scope.permissions"},
		{"a void grant of nothing", with(globalEvent(10, event.Granted), preTicked), ""},
		{"a use of nothing", globalEvent(10, event.Used), "scope.permissions"},
		{"a grant of a purpose", with(granted(10),
			func(e *event.Event) { e.Scope.Purposes = []string{"ads"} }), "scope.purposes"},
		{"a grant of a channel", with(granted(10),
			func(e *event.Event) { e.Scope.Channels = []string{"post"} }), "scope.channels"},
		{"a refusal of everything", globalEvent(10, event.Refused), ""},
		{"a refusal of a purpose", withScope(globalEvent(10, event.Refused),
			event.Scope{Purposes: []string{"ads"}}), ""},
		{"a bounce", withScope(globalEvent(10, event.Undeliverable), event.Scope{Channels: []string{"email"}}),
			""},
		{"a bad permission", withScope(globalEvent(10, event.Withdrawn),
			event.Scope{Permissions: []string{"a/b/c"}}), "scope.permissions"},
		{"a bad purpose", withScope(globalEvent(10, event.Withdrawn), event.Scope{Purposes: []string{"Ads"}}),
			"scope.purposes"},
		{"a bad channel", withScope(globalEvent(10, event.Withdrawn), event.Scope{Channels: []string{""}}),
			"scope.channels"},
		{"64 names", withScope(globalEvent(10, event.Withdrawn),
			event.Scope{Purposes: strings.Fields(strings.Repeat("a ", 64))}), ""},
		{"65 names", withScope(globalEvent(10, event.Withdrawn),
			event.Scope{Purposes: strings.Fields(strings.Repeat("a ", 65))}), "scope.purposes"},
		{"an erasure of a purpose", withScope(globalEvent(10, event.Erased),
			event.Scope{Purposes: []string{"ads"}}), "scope.purposes"},
		{"a restriction of a permission", emailEvent(10, event.Restricted), "scope.permissions"},

		{"half a hash", with(granted(10), func(e *event.Event) { e.Evidence.NoticeHash = "half" }),
			"evidence.notice_hash"},
		{"an unknown method", with(granted(10), func(e *event.Event) { e.Evidence.Method = 9 }),
			"evidence.method"},
		{"a long source", with(granted(10), func(e *event.Event) {
			e.Evidence.Source = strings.Repeat("s", 257)
		}), "evidence.source"},
		{"a source of other bytes", with(granted(10),
			func(e *event.Event) { e.Evidence.Source = "\xff" }), "evidence.source"},
		{"a long reference", with(granted(10),
			func(e *event.Event) { e.Evidence.Reference = strings.Repeat("r", 513) }),
			"evidence.reference"},
		{"evidence of nothing", emailEvent(10, event.EvidenceAdded), "evidence"},
		{"evidence with a void method", evidence(10, 0, event.Evidence{Method: event.MethodImplied}),
			"evidence.method"},
		{"evidence", evidence(10, 10, proof), ""},
		{"evidence before its grant", evidence(10, 11, proof), "grant_at"},
		{"evidence for a grant before 1970", evidence(10, -1, proof), "grant_at"},
		{"a withdrawal of a grant", with(emailEvent(10, event.Withdrawn),
			func(e *event.Event) { e.GrantAt = 5 }), "grant_at"},

		{"terms", with(granted(10), func(e *event.Event) {
			e.Terms = event.Terms{ValidFrom: 20, ExpiresAt: 21}
		}), ""},
		{"terms of no length", with(granted(10),
			func(e *event.Event) { e.Terms = event.Terms{ValidFrom: 20, ExpiresAt: 20} }), "terms.expires_at"},
		{"an end before the grant", granted(10, until(9)), "terms.expires_at"},
		{"an end at the grant", granted(10, until(10)), "terms.expires_at"},
		{"an end after the grant", granted(10, until(11)), ""},
		{"a start before 1970", with(granted(10), func(e *event.Event) { e.Terms.ValidFrom = -1 }),
			"terms.valid_from"},
		{"an end after 2248", granted(10, until(event.MaxTime+1)), "terms.expires_at"},
		{"terms of a use", with(emailEvent(10, event.Used), func(e *event.Event) { e.Terms.Explicit = true }),
			"terms"},
		{"an unknown objection", with(globalEvent(10, event.Objected),
			func(e *event.Event) { e.Objection = 4 }), "objection"},
		{"objection on a withdrawal", with(globalEvent(10, event.Withdrawn),
			func(e *event.Event) { e.Objection = event.ObjectionMarketing }), "objection"},

		{"attributes", set(event.Attributes{Country: country("DE"), Relationship: event.RelationshipCustomer}),
			""},
		{"no attributes", set(event.Attributes{}), "attributes"},
		{"attributes of a grant", with(granted(10),
			func(e *event.Event) { e.Attributes.Country = country("DE") }), "attributes"},
		{"attributes of a permission", with(emailEvent(10, event.AttributesSet),
			func(e *event.Event) { e.Attributes.Country = country("DE") }),
			"scope.permissions"},
		{"an unknown relationship", set(event.Attributes{Relationship: 4}), "attributes.relationship"},
		{"no country", set(event.Attributes{Country: country("")}), ""},
		{"a lowercase country", set(event.Attributes{Country: country("de")}), "attributes.country"},
		{"a long country", set(event.Attributes{Country: country("DEU")}), "attributes.country"},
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
			err := event.Validate(tt.event)
			var fault *event.EventError
			if errors.As(err, &fault); err == nil {
				fault = &event.EventError{}
			}
			if fault.Field != tt.field {
				t.Errorf("ValidateEvent() = %v, want invalid field %q (empty if valid)",
					err, tt.field)
			}
		})
	}
}

func retraction(change func(e *event.Event)) event.Event {
	e := event.Event{Kind: event.Retracted, Retraction: event.Retraction{Of: event.ID{1}, Reason: "another Anna",
		Author: "service desk"}}
	change(&e)
	return e
}

// authorised returns an event that sets the attributes a, plus a guardian's authorisation for one
// permission.
func authorised(a event.Attributes) event.Event {
	yes := true
	a.GuardianAuthorised = &yes
	return event.Event{Kind: event.AttributesSet, Scope: event.Scope{Permissions: []string{email}}, Attributes: a}
}

func TestEveryKindHasAName(t *testing.T) {
	for kind := event.Granted; int(kind) < len(event.Kinds); kind++ {
		if kind.String() == "" || kind.String() == "unknown" {
			t.Errorf("EventKind(%d).String() = %q, want the kind's name", kind, kind)
		}
	}
	for _, kind := range []event.Kind{0, event.Kind(len(event.Kinds)), 255} {
		if kind.String() != "unknown" {
			t.Errorf("EventKind(%d).String() = %q, want \"unknown\"", kind, kind)
		}
	}
}

func TestDrawnEventsAreValid(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		if err := event.Validate(drawEvent(t, consent.Time(rapid.Int64Range(1, 1000).
			Draw(t, "at")))); err != nil {
			t.Error(err)
		}
	})
}
