package retention

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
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
func newTenant(t failer, purposes ...string) *consent.Tenant {
	t.Helper()
	return withPolicy(t, &consent.Tenant{Number: 1}, purposes...)
}

// withPolicy returns a copy of tenant with a new policy that has the given purposes.
func withPolicy(t failer, tenant *consent.Tenant, purposes ...string) *consent.Tenant {
	t.Helper()
	parsed, err := consent.ParsePolicy([]byte(document(purposes...)))
	if err != nil {
		t.Fatal(err)
	}
	return bind(t, tenant, parsed)
}

func bind(t failer, tenant *consent.Tenant, next *consent.Policy) *consent.Tenant {
	t.Helper()
	policy, names, err := next.Replacing(tenant.Policy).Bind(1, tenant.Names)
	if err != nil {
		t.Fatal(err)
	}
	return &consent.Tenant{Number: tenant.Number, Names: names, Policy: policy}
}

// fold folds events into a record, and adds their names to the tenant as the store does.
func fold(t failer, tenant *consent.Tenant, events ...consent.Event) consent.Record {
	t.Helper()
	for _, e := range events {
		names, err := tenant.Names.AddScope(e.Scope)
		if err != nil {
			t.Fatal(err)
		}
		tenant.Policy, tenant.Names = tenant.Policy.WithNames(tenant.Names, names), names
	}
	return consent.FoldHistory(events, consent.FoldContext{Tenant: 1, Names: tenant.Names})
}

// change modifies an event.
type change func(*consent.Event)

func event(kind consent.EventKind, permission string, n int, changes ...change) consent.Event {
	e := consent.Event{
		Kind: kind, OccurredAt: onDay(n), Scope: consent.Scope{Permissions: []string{permission}},
	}
	if !e.IsDenial() {
		e.Evidence = consent.Evidence{
			Method: consent.MethodWebForm, Source: "shop", Reference: fmt.Sprint("forms/", n),
		}
	}

	for _, apply := range changes {
		apply(&e)
	}
	return e
}

func grant(permission string, n int, changes ...change) consent.Event {
	return event(consent.Granted, permission, n, changes...)
}

func refusal(permission string, n int, changes ...change) consent.Event {
	return event(consent.Refused, permission, n, changes...)
}

func stamped(e *consent.Event)     { e.Stamped = true }
func undated(e *consent.Event)     { e.Undated = true }
func withoutTime(e *consent.Event) { e.OccurredAt = 0 }
func noReference(e *consent.Event) { e.Evidence.Reference = "" }
func endsSoon(e *consent.Event)    { e.Terms.ExpiresAt = e.OccurredAt + 5*day }
func preTicked(e *consent.Event)   { e.Evidence.Method = consent.MethodPreTicked }

func ofPurpose(e *consent.Event) {
	name, _ := consent.SplitPermission(e.Scope.Permissions[0])
	e.Scope = consent.Scope{Purposes: []string{name}}
}

func atMidnight(e *consent.Event) { e.OccurredAt -= e.OccurredAt % day }

// fromString turns e into a consent from a TC string created on the same day.
func fromString(e *consent.Event) {
	date := e.OccurredAt - e.OccurredAt%day
	e.Evidence.Method, e.Evidence.Source = consent.MethodBanner, "tcf/300"
	e.Terms.ExpiresAt = consent.TimeOf(date.Std().AddDate(0, 13, 0))
}
