package watermark

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const document = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [7]}
channels: {eu: web, us: web}
purposes:
  ads:
    direct_marketing: true
    profiling_for_marketing: true
    gpc: objection
    channels:
      eu: {bases: [consent], tcf: [1, 3, 4]}
      us: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true}
  offers:
    direct_marketing: true
    channels:
      us: {bases: [legitimate_interest], assessment: wiki/2, notice_at_collection: true}
  newsletter: {direct_marketing: true, bases: [consent], double_opt_in: true, channels: {email: }}
  audiences: {profiling_for_marketing: true, gpc: objection, bases: [consent]}
  banners:
    direct_marketing: true
    gpc: objection
    bases: [legitimate_interest]
    assessment: wiki/4
    notice_at_collection: true
    tcf: [7]
    channels: {eu: }
  reports:
    gpc: objection
    bases: [legitimate_interest]
    assessment: wiki/3
    notice_at_collection: true
    tcf: [7]
    overriding_grounds: fraud
`

// The times of the recorded opt-out and of its replay.
var (
	first  = consent.TimeOf(time.Date(2026, time.May, 4, 9, 0, 0, 0, time.UTC))
	replay = first + 1000
)

func newTenant(t *testing.T) *policy.Tenant {
	t.Helper()
	parsed, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	bound, names, err := parsed.Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &policy.Tenant{Name: "shop", Number: 1, Names: names, Policy: bound}
}

func eventOf(kind event.Kind, at consent.Time, permission string) event.Event {
	return event.Event{
		Kind: kind, OccurredAt: at, Scope: event.Scope{Permissions: []string{permission}},
		Evidence: event.Evidence{
			NoticeVersion: 1, Method: event.MethodWebForm, Source: "shop",
			Reference: fmt.Sprint("forms/", at),
		},
	}
}

func stringConsentOf(at consent.Time, permission string) event.Event {
	e := eventOf(event.Granted, at, permission)
	e.Terms.ExpiresAt = consent.TimeOf(at.Std().Truncate(24*time.Hour).AddDate(0, 13, 0))
	return e
}

func revocationOf(kind event.ObjectionKind, at consent.Time, permission string) event.Event {
	e := eventOf(event.ObjectionLifted, at, permission)
	e.Objection = kind
	return e
}

func TestLast(t *testing.T) {
	tenant := newTenant(t)
	at := first + 1
	undated := eventOf(event.Granted, at, "ads/eu")
	undated.Undated = true
	undatedOffers := eventOf(event.Granted, at, "offers/us")
	undatedOffers.Undated = true
	undatedString := stringConsentOf(at, "ads/eu")
	undatedString.Undated = true
	undatedWithEnd := undated
	undatedWithEnd.Terms.ExpiresAt = replay + 1000
	attributes := event.Event{Kind: event.AttributesSet, OccurredAt: at}

	for _, tt := range []struct {
		name               string
		tenant             string
		event              event.Event
		refusal, objection bool // whether the event may override each opt-out of ads/eu
	}{
		{"consent", "shop", eventOf(event.Granted, at, "ads/eu"), true, true},
		{"same address", "shop", eventOf(event.Granted, at, "offers/us"), true, true},
		{"undated at the same address", "shop", undatedOffers, true, true},
		{"revocation", "shop", revocationOf(event.ObjectionUnclear, at, "ads"), true, true},
		{"string", "shop", stringConsentOf(at, "ads/eu"), true, false},
		{"processing", "shop", revocationOf(event.ObjectionProcessing, at, "ads"), true, false},
		{"other tenant", "bank", eventOf(event.Granted, at, "ads/eu"), false, false},
		{"newsletter", "shop", eventOf(event.Granted, at, "newsletter/email"), false, false},
		{"undated", "shop", undated, false, false},
		{"undated string", "shop", undatedString, false, false},
		{"undated with an end", "shop", undatedWithEnd, true, true},
		{"confirmation", "shop", eventOf(event.Confirmed, at, "ads/eu"), false, false},
		{"attributes", "shop", attributes, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := New(first)
			w.Observe(tt.tenant, &tt.event)

			optOuts := map[event.Kind]bool{
				event.Refused: tt.refusal, event.Objected: tt.objection,
			}
			for optOut, overrides := range optOuts {
				want := first
				if overrides {
					want = at
				}
				if got := w.Last(tenant, optOut, tenant.Policy.Permission("ads/eu")); got != want {
					t.Errorf("Last(%v) = %v, want %v", optOut, got, want)
				}
			}
		})
	}
}

func drawEvent(t *rapid.T, tenant *policy.Tenant) event.Event {
	at := first + consent.Time(rapid.IntRange(-3, 6).Draw(t, "offset"))
	number := rapid.IntRange(0, len(tenant.Policy.Permissions)-1).Draw(t, "permission")
	permission := tenant.Policy.Permissions[number].Name
	objection := event.ObjectionKind(rapid.IntRange(0, 3).Draw(t, "objection"))
	undated := eventOf(event.Granted, at, permission)
	undated.Undated = true
	undatedString := stringConsentOf(at, permission)
	undatedString.Undated = true
	undatedWithEnd := undated
	undatedWithEnd.Terms.ExpiresAt = replay + 1000

	return rapid.SampledFrom([]event.Event{
		eventOf(event.Granted, at, permission),
		stringConsentOf(at, permission),
		revocationOf(objection, at, permission),
		undated,
		undatedString,
		undatedWithEnd,
		eventOf(event.Requested, at, permission),
		eventOf(event.Confirmed, at, permission),
		eventOf(event.EvidenceAdded, at, permission),
		eventOf(event.GroundsRecorded, at, permission),
		eventOf(event.Deliverable, at, permission),
		{Kind: event.Unsuppressed, OccurredAt: at},
		{Kind: event.Unrestricted, OccurredAt: at},
		{Kind: event.AttributesSet, OccurredAt: at, Attributes: event.Attributes{
			Relationship: event.RelationshipCustomer, AddressFromSale: new(true),
		}},
	}).Draw(t, "event")
}

// signalEvents returns the opt-outs that RecordSignal writes for a permission.
func signalEvents(optOut event.Kind, at consent.Time, permission string) []event.Event {
	e := eventOf(optOut, at, permission)
	if optOut == event.Refused {
		return []event.Event{e}
	}

	profiling := e
	profiling.Objection = event.ObjectionProfiling
	return []event.Event{profiling, e}
}

// TestSkippedReplayDeniesNoLess checks the watermarks against Decide, for a customer id combined
// with a cookie id. If the watermarks allow skipping the renewal of an opt-out, Decide must still
// deny everything that it would deny after the renewal.
func TestSkippedReplayDeniesNoLess(t *testing.T) {
	tenant := newTenant(t)
	fold := rules.FoldContext{Tenant: tenant.Number, Names: tenant.Names}
	optOuts := []event.Kind{event.Refused, event.Objected}

	testrapid.Check(t, func(t *rapid.T) {
		w := New(0)
		var customer []event.Event
		for range rapid.IntRange(1, 4).Draw(t, "events") {
			e := drawEvent(t, tenant)
			customer = append(customer, e)
			w.Observe(tenant.Name, &e)
		}

		optOut := rapid.SampledFrom(optOuts).Draw(t, "opt-out")
		var skipped, renewed []event.Event
		for i := range tenant.Policy.Permissions {
			p := &tenant.Policy.Permissions[i]
			isInSignal := p.HonoursGPC
			if optOut == event.Refused {
				isInSignal = p.TCF != 0
			}
			if !isInSignal {
				continue
			}

			if w.Last(tenant, optOut, p) > first {
				return
			}
			skipped = append(skipped, signalEvents(optOut, first, p.Name)...)
			renewed = append(renewed, signalEvents(optOut, replay, p.Name)...)
		}

		allows := func(p *policy.Permission, cookie []event.Event) bool {
			record := rules.FoldHistory(customer, fold).
				WithDenialsOf(rules.FoldHistory(cookie, fold), tenant)
			return rules.Decide(p, record, rules.Question{}, replay+1).Allowed
		}
		for i := range tenant.Policy.Permissions {
			if p := &tenant.Policy.Permissions[i]; allows(p, skipped) && !allows(p, renewed) {
				t.Errorf("Decide(%s) with the renewal skipped = ALLOW, want DENY", p.Name)
			}
		}
	})
}
