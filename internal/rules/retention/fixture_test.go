package retention

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// start is 15 January 2025, 08:01 UTC.
const start = consent.Time(1_736_928_060_000)

func onDay(n int) consent.Time { return start + consent.Time(n)*day }

// Purpose settings used in the test policies.
const (
	forgets   = "bases: [consent], expires_after: 30d, forget_after: 30d"
	byMail    = "direct_marketing: true, channels: {email: }"
	customers = "bases: [consent, existing_customer]"
)

// failer is a *testing.T or a *rapid.T.
type failer interface {
	Helper()
	Fatal(args ...any)
}

func document(purposes ...string) string {
	return "tcf: {vendor: 755, consent: [1]}\nchannels: {mail: email}\npurposes:\n  " +
		strings.Join(purposes, "\n  ") + "\n"
}

// purpose returns the YAML for one purpose in a policy document.
func purpose(name string, settings ...string) string {
	return fmt.Sprintf("%s: {%s}", name, strings.Join(settings, ", "))
}

// newTenant returns a tenant whose policy has the given purposes.
func newTenant(t failer, purposes ...string) *policy.Tenant {
	t.Helper()
	return withPolicy(t, &policy.Tenant{Number: 1}, purposes...)
}

// withPolicy returns a copy of tenant with a new policy that has the given purposes.
func withPolicy(t failer, tenant *policy.Tenant, purposes ...string) *policy.Tenant {
	t.Helper()
	parsed, err := rules.ParsePolicy([]byte(document(purposes...)))
	if err != nil {
		t.Fatal(err)
	}
	return bind(t, tenant, parsed)
}

func bind(t failer, tenant *policy.Tenant, next *policy.Policy) *policy.Tenant {
	t.Helper()
	pol, names, err := next.Replacing(tenant.Policy).Bind(1, tenant.Names)
	if err != nil {
		t.Fatal(err)
	}
	return &policy.Tenant{Number: tenant.Number, Names: names, Policy: pol}
}

// fold folds events into a record, and adds their names to the tenant as the store does.
func fold(t failer, tenant *policy.Tenant, events ...event.Event) rules.Record {
	t.Helper()
	for _, e := range events {
		names, err := tenant.Names.AddScope(e.Scope)
		if err != nil {
			t.Fatal(err)
		}
		tenant.Policy, tenant.Names = tenant.Policy.WithNames(tenant.Names, names), names
	}
	return rules.FoldHistory(events, rules.FoldContext{Tenant: 1, Names: tenant.Names})
}

// change modifies an event.
type change func(*event.Event)

func eventOn(kind event.Kind, permission string, n int, changes ...change) event.Event {
	e := event.Event{
		Kind: kind, OccurredAt: onDay(n), Scope: event.Scope{Permissions: []string{permission}},
	}
	if !e.IsDenial() {
		e.Evidence = event.Evidence{
			Method: event.MethodWebForm, Source: "shop", Reference: fmt.Sprint("forms/", n),
		}
	}

	for _, apply := range changes {
		apply(&e)
	}
	return e
}

func grant(permission string, n int, changes ...change) event.Event {
	return eventOn(event.Granted, permission, n, changes...)
}

func refusal(permission string, n int, changes ...change) event.Event {
	return eventOn(event.Refused, permission, n, changes...)
}

func stamped(e *event.Event)     { e.Stamped = true }
func undated(e *event.Event)     { e.Undated = true }
func withoutTime(e *event.Event) { e.OccurredAt = 0 }
func noReference(e *event.Event) { e.Evidence.Reference = "" }
func endsSoon(e *event.Event)    { e.Terms.ExpiresAt = e.OccurredAt + 5*day }
func preTicked(e *event.Event)   { e.Evidence.Method = event.MethodPreTicked }

func ofPurpose(e *event.Event) {
	name, _ := event.SplitPermission(e.Scope.Permissions[0])
	e.Scope = event.Scope{Purposes: []string{name}}
}

func atMidnight(e *event.Event) { e.OccurredAt -= e.OccurredAt % day }

// fromString turns e into a consent from a TC string created on the same day.
func fromString(e *event.Event) {
	date := e.OccurredAt - e.OccurredAt%day
	e.Evidence.Method, e.Evidence.Source = event.MethodBanner, "tcf/300"
	e.Terms.ExpiresAt = consent.TimeOf(date.Std().AddDate(0, 13, 0))
}
