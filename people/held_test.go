package people

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestImportKeepsHeldDenials imports a person's document into a tenant that holds an older opt-out.
func TestImportKeepsHeldDenials(t *testing.T) {
	f := newFixture(t)
	const anna, news, web = "anna@example.com", "newsletter/email", "recommendations/web"
	policy := drawnPolicy(false, false, 3650)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	to.write(t, event(anna, consentv1.EventKind_EVENT_KIND_OBJECTED, 1, news))
	to.write(t, event(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2, news))
	from.write(t, event(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2, web))
	from.write(t, event(anna, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, 3, news))
	for _, permission := range []string{news, web} {
		grant := event(anna, consentv1.EventKind_EVENT_KIND_GRANTED, 4, permission)
		grant.Evidence = &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, NoticeVersion: 3, Source: "checkout",
			Reference: "f/1",
		}
		from.write(t, grant)
	}
	document := from.document(t, anna)
	for range 2 { // an import may be repeated
		to.load(t, document)
		answers := to.allowed(t, anna)
		if answers[news] || !answers[web] {
			t.Errorf("allowed: %v", answers)
		}
	}
}

// TestImportKeepsDenialOfOtherPurpose: Anna's refusal of the newsletter also ends the legitimate
// interest in reminders. An objection to reminders that she lifted elsewhere doesn't restore it.
func TestImportKeepsDenialOfOtherPurpose(t *testing.T) {
	f := newFixture(t)
	const anna, reminders = "anna@example.com", "reminders/email"
	policy := drawnPolicy(false, false, 3650)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	to.write(t, event(anna, consentv1.EventKind_EVENT_KIND_REFUSED, 1, "newsletter/email"))
	from.write(t, event(anna, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, 2, reminders))

	to.load(t, from.document(t, anna))
	if to.allowed(t, anna)[reminders] {
		t.Errorf("%s is allowed", reminders)
	}
}

// TestNothingHeld: an import may create a tenant, and reports unusable ids itself.
func TestNothingHeld(t *testing.T) {
	f := newFixture(t)
	known := f.tenant(t, drawnPolicy(false, false, 30))
	unknown := &Tenant{Client: f.client.ForTenant("new"), Name: "new"}
	for id, tenant := range map[string]*Tenant{"anna": unknown, strings.Repeat("a", 300): known.Tenant} {
		if held, err := tenant.HeldDenials(t.Context())(id); len(held) > 0 || err != nil {
			t.Errorf("%.10s: %v, %v", id, held, err)
		}
	}
}

// TestImportIntoAnyRecord imports random histories into tenants that hold others of the same people.
// Nobody is allowed there who opted out there, and each opt-out of the document applies.
func TestImportIntoAnyRecord(t *testing.T) {
	f := newFixture(t)
	testrapid.Check(t, func(t *rapid.T) {
		policy := drawPolicy(t)
		from, to := f.tenant(t, policy), f.tenant(t, policy)
		there, here := histories{tenant: from}, histories{tenant: to}
		for range rapid.IntRange(1, 6).Draw(t, "writes") {
			there.write(t)
			here.write(t)
		}
		for n := range peopleDrawn {
			before, document := to.read(t, id(n, 0)).Subjects[0], from.document(t, id(n, 0))
			to.load(t, document)
			after := to.read(t, id(n, 0)).Subjects[0]
			for i, a := range before.Answers {
				held, now := a.Widest, after.Answers[i].Widest
				if isHeld(held) && isAllowed(now) && !isOtherBasis(held, now) {
					t.Fatalf("%s: %v is %v after %v and the import of\n%s", a.Permission, held, now,
						here.written[n], document)
				}
			}
		}
	})
}

// isHeld reports whether an answer is due to an opt-out.
func isHeld(a *consentv1.Answer) bool {
	switch consent.Reason(a.GetReason()) {
	case consent.ReasonWithdrawn, consent.ReasonRefused, consent.ReasonObjected,
		consent.ReasonObjectedMarketing, consent.ReasonSuppressed, consent.ReasonRestricted,
		consent.ReasonErased:
		return true
	}
	return false
}

// isOtherBasis reports whether an opt-out has denied only a later basis, and a consent allows now.
// Anna unsubscribes from the newsletter. That ends the legitimate interest in reminders by e-mail,
// but not a consent to them.
func isOtherBasis(held, now *consentv1.Answer) bool {
	deniedBasis := consent.Basis(held.GetBasis())
	isLaterBasis := deniedBasis != consent.BasisNone && deniedBasis != consent.BasisConsent
	return isLaterBasis && consent.Basis(now.GetBasis()) == consent.BasisConsent
}

func (tenant testTenant) document(t fataler, id string) string {
	var text strings.Builder
	if err := tenant.read(t, id).JSON(&text); err != nil {
		t.Fatalf("%v", err)
	}
	return text.String()
}

// allowed returns the answers to usual checks.
func (tenant testTenant) allowed(t fataler, id string) map[string]bool {
	answers := map[string]bool{}
	for _, a := range tenant.read(t, id).Subjects[0].Answers {
		answers[a.Permission] = isAllowed(a.Usual)
	}
	return answers
}
