package retention

import (
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestNeedsOwnTime(t *testing.T) {
	policy := newTenant(t, purpose("ads", forgets), purpose("banner", forgets, "tcf: [1]"),
		purpose("plain", "bases: [consent]")).Policy
	both := func(e *consent.Event) { e.Scope.Permissions = []string{"plain", "ads"} }
	endless := func(e *consent.Event) { e.Terms = consent.Terms{} }

	for _, c := range []struct {
		name  string
		event consent.Event
		want  string
	}{
		{"dated", grant("ads", 0), ""},
		{"no time", grant("ads", 0, withoutTime), "ads"},
		{"stamped", grant("ads", 0, stamped), "ads"},
		{"undated", grant("ads", 0, undated), "ads"},
		{"second permission", grant("ads", 0, stamped, both), "ads"},
		{"confirmation", event(consent.Confirmed, "ads", 0, withoutTime), "ads"},
		{"proof", event(consent.EvidenceAdded, "ads", 0, stamped), "ads"},

		{"without the key", grant("plain", 0, stamped), ""},
		{"undeclared", grant("other", 0, stamped), ""},
		{"opt-out", refusal("ads", 0, withoutTime), ""},
		{"invalid consent", grant("ads", 0, withoutTime, preTicked), ""},

		{"undated string", grant("banner", 0, fromString, undated), ""},
		{"stamped string", grant("banner", 0, fromString, stamped), "banner"},
		{"string without an end", grant("banner", 0, fromString, undated, endless), "banner"},
		{"string without tcf", grant("ads", 0, fromString, undated), "ads"},
		{"string with a bare date", grant("ads", 0, fromString, atMidnight), "ads"},
	} {
		if got := NeedsOwnTime(&c.event, policy); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}

	if got := NeedsOwnTime(new(grant("ads", 0, stamped)), nil); got != "" {
		t.Errorf("without a policy: got %q", got)
	}
}

func TestRejects(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets, "direct_marketing: true, channels: {web: }"),
		purpose("fresh", forgets), purpose("plain", "bases: [consent]"))
	state := afterDeleting(t, tenant, 50, refusal("ads/web", 10, ofPurpose))
	skewed := func(e *consent.Event) { e.OccurredAt += consent.MaxClockSkew }

	for _, c := range []struct {
		name  string
		event consent.Event
		today int
		want  bool
	}{
		{"new consent", grant("ads/web", 50), 50, false},
		{"expired consent", grant("ads/web", 9), 50, false},
		{"consent from the future", grant("ads/web", 70), 50, false},
		{"no time", grant("ads/web", 50, withoutTime), 50, true},
		{"stamped before any deletion", grant("fresh", 50, stamped), 50, true},
		{"stamped without the key", grant("plain", 50, stamped), 50, false},
		{"opt-out", refusal("ads/web", 9, withoutTime), 50, false},

		{"old consent after the clock is set back", grant("ads/web", 9), 20, true},
		{"within the clock skew", grant("ads/web", 10, skewed), 20, true},
		{"later consent after the clock is set back", grant("ads/web", 11), 20, false},

		{"undeclared channel, stamped", grant("ads/app", 50, stamped), 50, true},
		{"undeclared channel, old", grant("ads/app", 9), 50, true},
	} {
		if got := state.Rejects(&c.event, tenant.Policy, onDay(c.today)); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}
