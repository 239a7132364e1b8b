package people

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"pgregory.net/rapid"
)

// TestImportKeepsHeldDenials imports a person's document into a tenant that holds an older opt-out.
func TestImportKeepsHeldDenials(t *testing.T) {
	f := newFixture(t)
	const anna, news, web = "anna@example.com", "newsletter/email", "recommendations/web"
	policy := drawnPolicy(false, false, 3650)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	to.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_OBJECTED, 1, news))
	to.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2, news))
	from.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2, web))
	from.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, 3, news))
	for _, permission := range []string{news, web} {
		grant := eventOn(anna, consentv1.EventKind_EVENT_KIND_GRANTED, 4, permission)
		grant.Evidence = &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, NoticeVersion: 3, Source: "checkout",
			Reference: "f/1",
		}
		from.write(t, grant)
	}
	document := from.document(t, anna)
	for range 2 { // the import must be idempotent
		to.load(t, document)
		answers := to.allowed(t, anna)
		if answers[news] || !answers[web] {
			t.Errorf("allowed after import = %v, want %s denied and %s allowed", answers, news, web)
		}
	}
}

// TestImportKeepsDenialOfOtherPurpose covers a newsletter refusal, which also ends the legitimate
// interest in reminders. Importing a lifted objection to reminders from another tenant must not
// allow them again.
func TestImportKeepsDenialOfOtherPurpose(t *testing.T) {
	f := newFixture(t)
	const anna, reminders = "anna@example.com", "reminders/email"
	policy := drawnPolicy(false, false, 3650)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	to.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_REFUSED, 1, "newsletter/email"))
	from.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, 2, reminders))

	to.load(t, from.document(t, anna))
	if to.allowed(t, anna)[reminders] {
		t.Errorf("decision for %s after import = ALLOW, want DENY", reminders)
	}
}

// TestNothingHeld checks that HeldDenials returns no error for an unknown tenant or an invalid id.
// The import may create the tenant, and reports invalid ids itself.
func TestNothingHeld(t *testing.T) {
	f := newFixture(t)
	known := f.tenant(t, drawnPolicy(false, false, 30))
	unknown := &Tenant{Client: f.client.ForTenant("new"), Name: "new"}
	for id, tenant := range map[string]*Tenant{"anna": unknown, strings.Repeat("a", 300): known.Tenant} {
		if held, err := tenant.HeldDenials(t.Context())(id); len(held) > 0 || err != nil {
			t.Errorf("HeldDenials(%.10s) = %v, %v, want no events and no error", id, held, err)
		}
	}
}

// TestImportIntoAnyRecord imports random histories into tenants that already have different
// histories for the same people. An import must never override an existing opt-out.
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
			if strings.Contains(document, `"events":[]`) { // all of its writes were rejected
				continue
			}
			to.load(t, document)
			after := to.read(t, id(n, 0)).Subjects[0]
			for i, a := range before.Answers {
				held, now := a.Widest, after.Answers[i].Widest
				if isHeld(held) && isAllowed(now) && !isOtherBasis(held, now) {
					t.Fatalf("%s: import changed the answer from %v to %v, want it to stay DENY; "+
						"history: %v; imported:\n%s",
						a.Permission, held, now, here.written[n], document)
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

// isOtherBasis reports whether the opt-out denied only a basis other than consent, and a consent
// now allows the permission. For example, unsubscribing from the newsletter ends the legitimate
// interest in email reminders, but not a consent to them.
func isOtherBasis(held, now *consentv1.Answer) bool {
	deniedBasis := consent.Basis(held.GetBasis())
	isLaterBasis := deniedBasis != consent.BasisNone && deniedBasis != consent.BasisConsent
	return isLaterBasis && consent.Basis(now.GetBasis()) == consent.BasisConsent
}

func (tenant testTenant) document(t fataler, id string) string {
	var text strings.Builder
	if err := tenant.read(t, id).JSON(&text); err != nil {
		t.Fatalf("JSON(): %v", err)
	}
	return text.String()
}

// allowed returns, for each permission, whether a default check for id is allowed.
func (tenant testTenant) allowed(t fataler, id string) map[string]bool {
	answers := map[string]bool{}
	for _, a := range tenant.read(t, id).Subjects[0].Answers {
		answers[a.Permission] = isAllowed(a.Usual)
	}
	return answers
}
