package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestGuardianRefusalIsFound covers edge cases in which a guardian's refusal still applies but
// could easily be lost.
func TestGuardianRefusalIsFound(t *testing.T) {
	const permission = "newsletter/email"
	no, yes := new(bool), new(bool)
	*yes = true
	child, adult := dateOf(2015, 1, 1), dateOf(1950, 1, 1)
	said := func(day int, answer *bool, born *event.Date) event.Event {
		return attributesOn(day, event.Attributes{GuardianAuthorised: answer, BirthDate: born})
	}
	wrong := said(1, no, &child)
	for name, tt := range map[string]struct{ events, other []event.Event }{
		"corrected, then erased": {events: []event.Event{
			wrong, retractionOf(onDay(2), wrong), said(1, no, &adult), eventOn(event.Erased, 3),
			grantOn(5, permission),
		}},
		"first without a birth date": {events: []event.Event{
			said(1, no, nil), retractionOf(onDay(2), said(1, no, nil)), said(1, no, &adult),
			eventOn(event.Erased, 3), grantOn(5, permission),
		}},
		"replayed after a yes under another id, for a child": {
			events: []event.Event{said(1, nil, &child), grantOn(2, permission), said(3, yes, nil)},
			other:  []event.Event{said(1, nil, &child), said(2, no, nil), said(4, no, nil)},
		},
		"replayed after a yes under another id, for an adult": {
			events: []event.Event{said(1, nil, &adult), grantOn(2, permission), said(3, yes, nil)},
			other:  []event.Event{said(1, nil, &adult), said(2, no, nil), said(4, no, nil)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			own, other := testLedger{c: genContext}, testLedger{c: genContext}
			for _, e := range tt.events {
				own.write(e)
			}
			for _, e := range tt.other {
				other.write(e)
			}
			r := FoldHistory(own.history, genContext).WithDenialsOf(other.record, genTenant(true))
			p := boundPermission(genContext.Names, permission)
			p.Bases = []consent.Basis{consent.BasisConsent}
			if d := Decide(p, r, Question{}, onDay(6)); d.Reason != consent.ReasonMinorNoGuardian {
				t.Errorf("Decide() = %+v, want MINOR_NO_GUARDIAN", d)
			}
		})
	}
}

// TestGuardianRefusalEndsWithChildhood replays a guardian's refusal after the child turns 18 on day
// 10. The replay must not be treated as a refusal for an adult, even if only the replay includes
// the birth date.
func TestGuardianRefusalEndsWithChildhood(t *testing.T) {
	const permission = "newsletter/email"
	p := boundPermission(genContext.Names, permission)
	p.Bases = []consent.Basis{consent.BasisConsent}
	no := event.Attributes{GuardianAuthorised: new(bool)}
	both := born(2006, 3, 11)
	both.GuardianAuthorised = no.GuardianAuthorised
	for name, said := range map[string][2]event.Attributes{
		"with the first": {both, no}, "with the second": {no, both}, "with each": {both, both},
	} {
		replayed := attributesOn(12, said[1])
		replayed.Stamped = true
		r := FoldHistory([]event.Event{attributesOn(7, said[0]), replayed, grantOn(17, permission)},
			genContext)
		if d := Decide(p, r, Question{}, onDay(20)); d.Reason != consent.ReasonConsent {
			t.Errorf("birth date sent %s refusal: Decide() = %+v, want CONSENT", name, d)
		}
	}
}

// A guardian refuses on behalf of a child, and makes a new refusal after the child turns 18 on day
// 10.
func TestGuardianRefusesAnewForAdult(t *testing.T) {
	p := boundPermission(genContext.Names, email)
	p.Bases = []consent.Basis{consent.BasisConsent}
	withReference := refusalOn(12)
	withReference.Stamped, withReference.Evidence.Reference = true, "court/7"

	for name, anew := range map[string]event.Event{
		"time": refusalOn(12), "reference": withReference,
	} {
		l := testLedger{c: genContext}
		for _, e := range []event.Event{
			attributesOn(1, born(2006, 3, 11)), refusalOn(7), anew, grantOn(17, email),
		} {
			l.write(e)
		}
		d := Decide(p, l.record, Question{}, onDay(20))
		if d.Reason != consent.ReasonMinorNoGuardian {
			t.Errorf("Decide() after a refusal with a new %s = %v, want MINOR_NO_GUARDIAN",
				name, d.Reason)
		}
	}
}

// TestImportAfterChildsConsent imports an unproven consent after a child consented without
// authorisation. The import must not replace the child's consent, because Decide would then fall
// through to the next basis.
func TestImportAfterChildsConsent(t *testing.T) {
	const permission = "newsletter/post"
	p := boundPermission(genContext.Names, permission)
	p.Bases = []consent.Basis{consent.BasisConsent, consent.BasisVitalInterest}
	p.ProofRequired = true
	authorised := born(2008, 3, 10) // turns 16 on day 9
	authorised.GuardianAuthorised = &isTrue
	history := []event.Event{attributesOn(1, authorised), grantOn(8, permission)}
	for name, events := range map[string][]event.Event{
		"before": history, "after": append(history, grantOn(19, permission, noProof)),
	} {
		d := Decide(p, FoldHistory(events, genContext), Question{}, onDay(20))
		if d.Reason != consent.ReasonMinorNoGuardian {
			t.Errorf("Decide() %s the import = %+v, want MINOR_NO_GUARDIAN", name, d)
		}
	}
}

// TestGuardianRefusalSurvivesRestore restores a backup that contains a retracted guardian's
// refusal. A later refusal, which differs only in its other attributes, must survive the restore.
func TestGuardianRefusalSurvivesRestore(t *testing.T) {
	first := attributesOn(1, event.Attributes{GuardianAuthorised: new(bool)})
	backup := []event.Event{first, retractionOf(onDay(2), first)}
	second := attributesOn(1,
		event.Attributes{GuardianAuthorised: new(bool), BirthDate: new(dateOf(1950, 1, 1))})
	restored := backup
	for _, s := range Survivors(append(backup[:2:2], second), nil) {
		if s.Of == 2 {
			restored = append(restored, s.Event)
		}
	}
	if r := FoldHistory(restored, genContext); r.guardianRefusal() == nil {
		t.Errorf("guardianRefusal() after the restore = nil, want a refusal; history: %+v",
			restored)
	}
}

// TestGuardianAllowsOnePermission erases a subject after a guardian authorised one permission. The
// authorisation survives the erasure only if it is an exception to a refusal of all permissions.
func TestGuardianAllowsOnePermission(t *testing.T) {
	const permission, other = "newsletter/email", "ads/email"
	yes, child := true, dateOf(2015, 1, 1)
	said := func(day int, answer *bool, permissions ...string) event.Event {
		e := attributesOn(day, event.Attributes{GuardianAuthorised: answer})
		e.Scope.Permissions = permissions
		return e
	}
	for name, tt := range map[string]struct {
		no   event.Event
		want consent.Reason
	}{
		"no to all but one":  {said(1, new(bool)), consent.ReasonConsent},
		"no to another only": {said(1, new(bool), other), consent.ReasonMinorNoGuardian},
	} {
		t.Run(name, func(t *testing.T) {
			l := testLedger{c: genContext}
			for _, e := range []event.Event{
				tt.no, said(2, &yes, permission), eventOn(event.Erased, 3),
				eventOn(event.Unsuppressed, 4),
				attributesOn(5, event.Attributes{BirthDate: &child}), grantOn(5, permission),
			} {
				l.write(e)
			}
			p := boundPermission(genContext.Names, permission)
			p.Bases = []consent.Basis{consent.BasisConsent}
			if d := Decide(p, l.record, Question{}, onDay(6)); d.Reason != tt.want {
				t.Errorf("Decide() = %+v, want %v", d, tt.want)
			}
		})
	}
}

// TestGuardianRefusalComesLast checks that a guardian's refusal wins over an authorisation with the
// same timestamp, in either order. The authorisation also sets another attribute to false, which
// gives both events the same sort rank.
func TestGuardianRefusalComesLast(t *testing.T) {
	no, yes := false, true
	refused := attributesOn(1, event.Attributes{GuardianAuthorised: &no})
	authorised := attributesOn(1, event.Attributes{GuardianAuthorised: &yes, ContractActive: &no})
	for _, history := range [][]event.Event{{refused, authorised}, {authorised, refused}} {
		r := FoldHistory(history, genContext)
		if answer := r.attributes().value(answerGuardian); answer == nil || *answer {
			t.Errorf("guardian's answer in record %v is unset or true, want false", r)
		}
	}
}
