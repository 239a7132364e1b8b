package rules

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const unclassifiedPolicy = `
purposes:
  ads: {bases: [consent], channels: {web: }}
  fraud: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  safety:
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    direct_marketing: false
  search: {bases: [consent], profiling_for_marketing: false}
  tips: {bases: [consent], channels: {email: }}
  ranking: {bases: [consent, legitimate_interest], assessment: LIA-2, notice_at_collection: true}
  support: {bases: [consent, contract], necessary_for_contract: true}
`

func TestUnclassified(t *testing.T) {
	f := newFixture(t, unclassifiedPolicy)
	const ads = "ads/web"
	objection := objectionOn(3, event.ObjectionMarketing)
	suppression := eventOn(event.Suppressed, 3)
	type history = []event.Event

	for _, tt := range []struct {
		name, permission string
		history          history
		want             string
		wantOptOut       consent.Time
	}{
		{"objection", ads, history{grantOn(1, ads), objection}, "UNCLASSIFIED", 0},
		{"suppression", ads, history{grantOn(1, ads), suppression}, "UNCLASSIFIED", 0},
		{"legitimate interest", "fraud", history{objection}, "UNCLASSIFIED", 0},
		{"second basis", "ranking", history{suppression}, "UNCLASSIFIED", 0},
		{"later consent", ads, history{objection, grantOn(4, ads)}, "CONSENT", 0},
		{"lifted objection", "fraud", history{objection, liftOn(4)}, "LEGITIMATE_INTEREST", 0},
		{"objection to profiling", "fraud", history{objectionOn(3, event.ObjectionProfiling)},
			"LEGITIMATE_INTEREST", 0},
		{"no marketing", "safety", history{objection, suppression}, "LEGITIMATE_INTEREST", 0},
		{"no profiling", "search", history{grantOn(1, "search"), objection}, "CONSENT", 0},
		{"contract", "support",
			history{attributesOn(1, contract), grantOn(1, "support"), objection}, "CONTRACT", 0},
		{"no consent", ads, history{objection}, "NO_CONSENT", 0},
		{"withdrawal", ads, history{grantOn(1, ads), eventOn(event.Withdrawn, 2, ads), objection},
			"WITHDRAWN", onDay(2)},
		{"messages", "tips/email", history{grantOn(1, "tips/email"), objection},
			"OBJECTED_MARKETING", onDay(3)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, r := f.permission(t, tt.permission), FoldHistory(tt.history, f.c)

			var got consent.Decision
			allocs := testing.AllocsPerRun(1, func() { got = Decide(p, r, Question{}, onDay(9)) })
			if got.Reason.String() != tt.want || allocs != 0 {
				t.Errorf("Decide() = %v with %v allocations, want %s with none",
					got.Reason, allocs, tt.want)
			}
			if got := optedOutAt(p, r, Question{}, onDay(9)); got != tt.wantOptOut {
				t.Errorf("OptedOutAt() = %v, want %v", got, tt.wantOptOut)
			}
		})
	}
}

func TestExplainUnclassifiedNamesTheKey(t *testing.T) {
	f := newFixture(t, unclassifiedPolicy)
	r := FoldHistory([]event.Event{eventOn(event.Suppressed, 3)}, f.c)

	x := Explain(f.permission(t, "fraud"), r, Question{}, onDay(9))
	if len(x.Failed) != 1 || x.Failed[0].Remedy != RemedyMendPolicy ||
		!strings.Contains(x.Failed[0].Advice, "direct_marketing: false") {
		t.Errorf("Explain().Failed = %+v, want the advice to set direct_marketing", x.Failed)
	}
}

// TestUnclassifiedOnlyReplacesAllow compares a purpose with its twin that isn't marketing. Other
// systems delete data by reason and by opt-out time, so the missing key must change neither.
func TestUnclassifiedOnlyReplacesAllow(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.p.DirectMarketing, s.p.ProfilingForMarketing, s.p.MayBeMarketing = false, false, false
		s.p.Unclassified = false
		classified, wantTime := s.decide(), s.optedOutAt()

		s.p.Unclassified = true
		got := s.decide()
		isExpected := got.Reason == classified.Reason
		if classified.Allowed {
			isExpected = got.Allowed || got.Reason == consent.ReasonUnclassified
		}
		if !isExpected {
			t.Errorf("Decide() = %v without the key, and %v with it", got, classified)
		}
		if got := s.optedOutAt(); got != wantTime {
			t.Errorf("OptedOutAt() = %v, want %v", got, wantTime)
		}
	})
}
