package retention

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestRejectsUntimedConsents(t *testing.T) {
	policy := newTenant(t, purpose("ads", forgets), purpose("banner", forgets, "tcf: [1]"),
		purpose("plain", "bases: [consent]")).Policy
	both := func(e *event.Event) { e.Scope.Permissions = []string{"plain", "ads"} }
	endless := func(e *event.Event) { e.Terms = event.Terms{} }

	for _, c := range []struct {
		name  string
		event event.Event
		want  bool
	}{
		{"dated", grant("ads", 0), false},
		{"no time", grant("ads", 0, withoutTime), true},
		{"stamped", grant("ads", 0, stamped), true},
		{"undated", grant("ads", 0, undated), true},
		{"second permission", grant("ads", 0, stamped, both), true},
		{"confirmation", eventOn(event.Confirmed, "ads", 0, withoutTime), true},
		{"proof", eventOn(event.EvidenceAdded, "ads", 0, stamped), true},

		{"without the key", grant("plain", 0, stamped), false},
		{"undeclared", grant("other", 0, stamped), false},
		{"opt-out", refusal("ads", 0, withoutTime), false},
		{"invalid consent", grant("ads", 0, withoutTime, preTicked), false},

		{"undated string", grant("banner", 0, fromString, undated), false},
		{"stamped string", grant("banner", 0, fromString, stamped), true},
		{"string without an end", grant("banner", 0, fromString, undated, endless), true},
		{"string without tcf", grant("ads", 0, fromString, undated), true},
		{"string with a bare date", grant("ads", 0, fromString, atMidnight), true},
	} {
		if got := (Tenant{}).Rejects(&c.event, policy, onDay(0)); got != c.want {
			t.Errorf("Rejects(%s) = %t, want %t", c.name, got, c.want)
		}
	}

	if (Tenant{}).Rejects(new(grant("ads", 0, stamped)), nil, onDay(0)) {
		t.Error("Rejects(stamped, no policy) = true, want false")
	}
}

func TestRejects(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets, "direct_marketing: true, channels: {web: }"),
		purpose("fresh", forgets), purpose("plain", "bases: [consent]"))
	state := afterDeleting(t, tenant, 50, refusal("ads/web", 10, ofPurpose))
	skewed := func(e *event.Event) { e.OccurredAt += event.MaxClockSkew }

	for _, c := range []struct {
		name  string
		event event.Event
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
			t.Errorf("Rejects(%s) = %t, want %t", c.name, got, c.want)
		}
	}
}
