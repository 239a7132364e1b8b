package consent

import "testing"

func refusalOn(day int, permissions ...string) Event {
	refusal := attributesOn(day, Attributes{GuardianAuthorised: new(false)})
	refusal.Scope.Permissions = permissions
	return refusal
}

// The person turns 16 on day 10. From then on, their own consent is sufficient (Art. 8(1) GDPR).
func TestGuardianRefusalEndsAtAgeOfConsent(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []Basis{BasisConsent}

	for name, tt := range map[string]struct {
		refusal    Event
		consentDay int
		want       Reason
	}{
		"a consent at 15":             {refusalOn(2), 9, ReasonMinorNoGuardian},
		"a consent at 16":             {refusalOn(2), 10, ReasonConsent},
		"a refusal of the permission": {refusalOn(2, email), 10, ReasonConsent},
		"a refusal at 16":             {refusalOn(11), 12, ReasonConsent},
	} {
		history := []Event{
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
	fromList := func(e *Event) { e.Undated = true }

	for name, tt := range map[string]struct {
		permission Permission
		history    []Event
	}{
		"a child's consent absorbs no use": {Permission{Once: true}, []Event{
			birth, grantOn(2, email), grantOn(12, email), eventOn(Used, 13, email),
		}},
		"it overrides no objection": {Permission{ProfilingForMarketing: true}, []Event{
			birth, objectionOn(1, ObjectionProfiling), grantOn(2, email),
			grantOn(12, email, fromList),
		}},
	} {
		p := boundPermission(genContext.Names, email)
		p.Bases = []Basis{BasisConsent}
		p.Once, p.ProfilingForMarketing = tt.permission.Once, tt.permission.ProfilingForMarketing

		if Decide(p, FoldHistory(tt.history, genContext), Question{}, onDay(20)).Allowed {
			t.Errorf("%s: Decide() = ALLOW, want DENY", name)
		}
	}
}
