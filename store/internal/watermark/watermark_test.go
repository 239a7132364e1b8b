package watermark

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const policy = `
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

func newTenant(t *testing.T) *consent.Tenant {
	t.Helper()
	parsed, err := consent.ParsePolicy([]byte(policy))
	if err != nil {
		t.Fatal(err)
	}
	bound, names, err := parsed.Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &consent.Tenant{Name: "shop", Number: 1, Names: names, Policy: bound}
}

func eventOf(kind consent.EventKind, at consent.Time, permission string) consent.Event {
	return consent.Event{
		Kind: kind, OccurredAt: at, Scope: consent.Scope{Permissions: []string{permission}},
		Evidence: consent.Evidence{
			NoticeVersion: 1, Method: consent.MethodWebForm, Source: "shop",
			Reference: fmt.Sprint("forms/", at),
		},
	}
}

func stringConsentOf(at consent.Time, permission string) consent.Event {
	e := eventOf(consent.Granted, at, permission)
	e.Terms.ExpiresAt = consent.TimeOf(at.Std().Truncate(24*time.Hour).AddDate(0, 13, 0))
	return e
}

func revocationOf(kind consent.ObjectionKind, at consent.Time, permission string) consent.Event {
	e := eventOf(consent.ObjectionLifted, at, permission)
	e.Objection = kind
	return e
}

func TestLast(t *testing.T) {
	tenant := newTenant(t)
	at := first + 1
	undated := eventOf(consent.Granted, at, "ads/eu")
	undated.Undated = true
	undatedOffers := eventOf(consent.Granted, at, "offers/us")
	undatedOffers.Undated = true
	undatedString := stringConsentOf(at, "ads/eu")
	undatedString.Undated = true
	undatedWithEnd := undated
	undatedWithEnd.Terms.ExpiresAt = replay + 1000
	attributes := consent.Event{Kind: consent.AttributesSet, OccurredAt: at}

	for _, tt := range []struct {
		name               string
		tenant             string
		event              consent.Event
		refusal, objection bool // whether the event may override each opt-out of ads/eu
	}{
		{"consent", "shop", eventOf(consent.Granted, at, "ads/eu"), true, true},
		{"same address", "shop", eventOf(consent.Granted, at, "offers/us"), true, true},
		{"undated at the same address", "shop", undatedOffers, true, true},
		{"revocation", "shop", revocationOf(consent.ObjectionUnclear, at, "ads"), true, true},
		{"string", "shop", stringConsentOf(at, "ads/eu"), true, false},
		{"processing", "shop", revocationOf(consent.ObjectionProcessing, at, "ads"), true, false},
		{"other tenant", "bank", eventOf(consent.Granted, at, "ads/eu"), false, false},
		{"newsletter", "shop", eventOf(consent.Granted, at, "newsletter/email"), false, false},
		{"undated", "shop", undated, false, false},
		{"undated string", "shop", undatedString, false, false},
		{"undated with an end", "shop", undatedWithEnd, true, true},
		{"confirmation", "shop", eventOf(consent.Confirmed, at, "ads/eu"), false, false},
		{"attributes", "shop", attributes, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := New(first)
			w.Observe(tt.tenant, &tt.event)

			optOuts := map[consent.EventKind]bool{
				consent.Refused: tt.refusal, consent.Objected: tt.objection,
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

func drawEvent(t *rapid.T, tenant *consent.Tenant) consent.Event {
	at := first + consent.Time(rapid.IntRange(-3, 6).Draw(t, "offset"))
	number := rapid.IntRange(0, len(tenant.Policy.Permissions)-1).Draw(t, "permission")
	permission := tenant.Policy.Permissions[number].Name
	objection := consent.ObjectionKind(rapid.IntRange(0, 3).Draw(t, "objection"))
	undated := eventOf(consent.Granted, at, permission)
	undated.Undated = true
	undatedString := stringConsentOf(at, permission)
	undatedString.Undated = true
	undatedWithEnd := undated
	undatedWithEnd.Terms.ExpiresAt = replay + 1000

	return rapid.SampledFrom([]consent.Event{
		eventOf(consent.Granted, at, permission),
		stringConsentOf(at, permission),
		revocationOf(objection, at, permission),
		undated,
		undatedString,
		undatedWithEnd,
		eventOf(consent.Requested, at, permission),
		eventOf(consent.Confirmed, at, permission),
		eventOf(consent.EvidenceAdded, at, permission),
		eventOf(consent.GroundsRecorded, at, permission),
		eventOf(consent.Deliverable, at, permission),
		{Kind: consent.Unsuppressed, OccurredAt: at},
		{Kind: consent.Unrestricted, OccurredAt: at},
		{Kind: consent.AttributesSet, OccurredAt: at, Attributes: consent.Attributes{
			Relationship: consent.RelationshipCustomer, AddressFromSale: new(true),
		}},
	}).Draw(t, "event")
}

// signalEvents returns the opt-outs that RecordSignal writes for a permission.
func signalEvents(optOut consent.EventKind, at consent.Time, permission string) []consent.Event {
	e := eventOf(optOut, at, permission)
	if optOut == consent.Refused {
		return []consent.Event{e}
	}

	profiling := e
	profiling.Objection = consent.ObjectionProfiling
	return []consent.Event{profiling, e}
}

// TestSkippedReplayDeniesNoLess checks the watermarks against Decide, for a customer id combined
// with a cookie id. If the watermarks allow skipping the renewal of an opt-out, Decide must still
// deny everything that it would deny after the renewal.
func TestSkippedReplayDeniesNoLess(t *testing.T) {
	tenant := newTenant(t)
	fold := consent.FoldContext{Tenant: tenant.Number, Names: tenant.Names}
	optOuts := []consent.EventKind{consent.Refused, consent.Objected}

	testrapid.Check(t, func(t *rapid.T) {
		w := New(0)
		var customer []consent.Event
		for range rapid.IntRange(1, 4).Draw(t, "events") {
			e := drawEvent(t, tenant)
			customer = append(customer, e)
			w.Observe(tenant.Name, &e)
		}

		optOut := rapid.SampledFrom(optOuts).Draw(t, "opt-out")
		var skipped, renewed []consent.Event
		for i := range tenant.Policy.Permissions {
			p := &tenant.Policy.Permissions[i]
			isInSignal := p.HonoursGPC
			if optOut == consent.Refused {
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

		allows := func(p *consent.Permission, cookie []consent.Event) bool {
			record := consent.FoldHistory(customer, fold).
				WithDenialsOf(consent.FoldHistory(cookie, fold), tenant)
			return consent.Decide(p, record, consent.Question{}, replay+1).Allowed
		}
		for i := range tenant.Policy.Permissions {
			if p := &tenant.Policy.Permissions[i]; allows(p, skipped) && !allows(p, renewed) {
				t.Errorf("Decide(%s) with the renewal skipped = ALLOW, want DENY", p.Name)
			}
		}
	})
}
