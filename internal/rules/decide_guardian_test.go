package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

func refusalOn(day int, permissions ...string) event.Event {
	refusal := attributesOn(day, event.Attributes{GuardianAuthorised: new(false)})
	refusal.Scope.Permissions = permissions
	return refusal
}

// The person turns 16 on day 10. From then on, their own consent is sufficient (Art. 8(1) GDPR).
func TestGuardianRefusalEndsAtAgeOfConsent(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []consent.Basis{consent.BasisConsent}

	for name, tt := range map[string]struct {
		refusal    event.Event
		consentDay int
		want       consent.Reason
	}{
		"a consent at 15":             {refusalOn(2), 9, consent.ReasonMinorNoGuardian},
		"a consent at 16":             {refusalOn(2), 10, consent.ReasonConsent},
		"a refusal of the permission": {refusalOn(2, email), 10, consent.ReasonConsent},
		"a refusal at 16":             {refusalOn(11), 12, consent.ReasonConsent},
	} {
		history := []event.Event{
			attributesOn(1, born(2008, 3, 11)), tt.refusal, grantOn(tt.consentDay, email),
		}
		d := Decide(p, FoldHistory(history, genContext), Question{}, onDay(20))
		if d.Reason != tt.want {
			t.Errorf("%s: Decide().Reason = %v, want %v", name, d.Reason, tt.want)
		}
	}
}

// The person turns 16 on day 9. The consent given on day 2 has no effect, because no guardian
// authorised it.
func TestChildsConsentDoesNotServeLaterConsent(t *testing.T) {
	birth := attributesOn(1, born(2008, 3, 10))
	fromList := func(e *event.Event) { e.Undated = true }

	for name, tt := range map[string]struct {
		permission policy.Permission
		history    []event.Event
	}{
		"a child's consent absorbs no use": {policy.Permission{Once: true}, []event.Event{
			birth, grantOn(2, email), grantOn(12, email), eventOn(event.Used, 13, email),
		}},
		"it overrides no objection": {policy.Permission{ProfilingForMarketing: true}, []event.Event{
			birth, objectionOn(1, event.ObjectionProfiling), grantOn(2, email),
			grantOn(12, email, fromList),
		}},
	} {
		p := boundPermission(genContext.Names, email)
		p.Bases = []consent.Basis{consent.BasisConsent}
		p.Once, p.ProfilingForMarketing = tt.permission.Once, tt.permission.ProfilingForMarketing

		if Decide(p, FoldHistory(tt.history, genContext), Question{}, onDay(20)).Allowed {
			t.Errorf("%s: Decide() = ALLOW, want DENY", name)
		}
	}
}
