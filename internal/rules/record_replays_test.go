package rules

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestReplayedSubmissions replays consent forms without a date, after they were first recorded
// under another id of the same person.
func TestReplayedSubmissions(t *testing.T) {
	const name = "newsletter/email"
	form := func(day int, reference string, change ...func(*event.Event)) event.Event {
		e := grantOn(day, name, change...)
		e.Evidence.Reference, e.Evidence.NoticeHash = reference, "5f0c"
		return e
	}
	stamped := func(e *event.Event) { e.Stamped = true }
	first, no := form(1, "form-1"), eventOn(event.Withdrawn, 5, name)
	brief := form(1, "form-1", until(onDay(20)))
	confirmed := eventOn(event.Confirmed, 2, name)
	confirmed.Evidence.Reference = "form-1"
	yes, child := true, dateOf(2012, 1, 1)
	tests := []struct {
		name        string
		there, here []event.Event
		want, alone consent.Reason
	}{
		{"after a no there", []event.Event{first, no}, []event.Event{form(10, "form-1", stamped)},
			consent.ReasonWithdrawn, consent.ReasonConsent},
		{"after a no here", []event.Event{first}, []event.Event{no, form(10, "form-1", stamped)},
			consent.ReasonWithdrawn, consent.ReasonConsent},
		{"after an erasure there", []event.Event{first, {Kind: event.Erased, OccurredAt: onDay(5)}},
			[]event.Event{form(10, "form-1", stamped)}, consent.ReasonSuppressed,
			consent.ReasonConsent},
		{"confirmed there", []event.Event{first, confirmed, no},
			[]event.Event{form(10, "form-1", stamped)}, consent.ReasonWithdrawn,
			consent.ReasonConsent},
		{"after its end there", []event.Event{brief}, []event.Event{form(10, "form-1", stamped)},
			consent.ReasonExpired, consent.ReasonConsent},
		{"after the end that a later form sets there",
			[]event.Event{first, form(3, "form-2", until(onDay(20)))},
			[]event.Event{form(10, "form-1", stamped)},
			consent.ReasonExpired, consent.ReasonConsent},
		{"without a no", []event.Event{first}, []event.Event{form(10, "form-1", stamped)},
			consent.ReasonConsent, consent.ReasonConsent},
		{"with its own date", []event.Event{first, no}, []event.Event{form(10, "form-1")},
			consent.ReasonConsent, consent.ReasonConsent},
		{"a new form", []event.Event{first, no}, []event.Event{form(10, "form-2", stamped)},
			consent.ReasonConsent, consent.ReasonConsent},
		{"a form that was given there after the no", []event.Event{first, no, form(8, "form-2")},
			[]event.Event{form(10, "form-2", stamped)}, consent.ReasonConsent,
			consent.ReasonConsent},
		{"a form that was first sent here", []event.Event{no, form(11, "form-2", stamped)},
			[]event.Event{form(10, "form-2", stamped)}, consent.ReasonConsent,
			consent.ReasonConsent},
		{"no reference", []event.Event{no}, []event.Event{form(10, "", stamped)},
			consent.ReasonWithdrawn, consent.ReasonConsent},
		{"after a guardian's yes to earlier consents", []event.Event{first},
			[]event.Event{attributesOn(1, event.Attributes{BirthDate: &child}),
				attributesOn(5, event.Attributes{GuardianAuthorised: &yes}),
				form(10, "form-1", stamped)},
			consent.ReasonMinorNoGuardian, consent.ReasonMinorNoGuardian},
	}
	w := newFixture(t, "age_of_consent: {default: 16}\npurposes: {newsletter: {direct_marketing: true, bases: [consent], "+
		"channels: {email: {}}}}")
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			there, here := testLedger{c: w.c}, testLedger{c: w.c}
			for _, e := range tt.there {
				there.write(e)
			}
			for _, e := range tt.here {
				here.write(e)
			}
			tenant := &policy.Tenant{Names: w.c.Names}
			for _, c := range []struct {
				r    Record
				want consent.Reason
			}{{here.record, tt.alone}, {here.record.WithDenialsOf(there.record, tenant), tt.want}} {
				if d := Decide(w.permission(t, name), c.r, Question{}, onDay(30)); d.Reason != c.want {
					t.Errorf("Decide().Reason = %v, want %v; record: %v", d.Reason, c.want, c.r)
				}
			}
		})
	}
}

// TestUsesOutlastOtherIDs records two one-time consents, a third unproven consent, and two uses.
// The uses must still apply after a linked id backdates or removes the third consent.
func TestUsesOutlastOtherIDs(t *testing.T) {
	form := grantOn(0, email, noProof)
	form.Evidence.Reference = "form-1"
	p := genBound(email)
	p.Bases, p.Once, p.ProofRequired = []consent.Basis{consent.BasisConsent}, true, true
	for name, tt := range map[string]struct {
		reference string
		there     event.Event
	}{
		"it replays a form":      {"form-1", form},
		"may predate an opt-out": {"", eventOn(event.Withdrawn, 0, email)},
	} {
		third := grantOn(3, email, noProof)
		third.Evidence.Reference, third.Stamped = tt.reference, true
		here := FoldHistory([]event.Event{grantOn(1, email), grantOn(2, email), third,
			eventOn(event.Used, 4, email), eventOn(event.Used, 5, email)}, genContext)
		there := FoldHistory([]event.Event{tt.there}, genContext)
		for _, r := range []Record{here, here.WithDenialsOf(there, genTenant(true))} {
			if d := Decide(p, r, Question{}, onDay(6)); d.Reason != consent.ReasonExpired {
				t.Errorf("%s: Decide() = %+v for record %v, want reason %v",
					name, d, r, consent.ReasonExpired)
			}
		}
	}
}

// TestFormsOfRegularVisitor records more form submissions under an alias than a record can store.
func TestFormsOfRegularVisitor(t *testing.T) {
	const clicks, banner = 3 * maxSubmissions, "ads/web"
	form := func(day int, permission, reference string) event.Event {
		return grantOn(day, permission, func(e *event.Event) {
			e.Stamped, e.Evidence.Reference = true, reference
		})
	}
	confirmation := form(1, email, "signup")
	confirmation.Kind = event.Confirmed
	confirmation.OccurredAt++

	for _, tt := range []struct {
		name          string
		before, after []event.Event // events before and after the banner clicks on day 3
	}{
		{"withdrawn before the clicks", []event.Event{eventOn(event.Withdrawn, 2, email)}, nil},
		{"withdrawn after the clicks", nil, []event.Event{eventOn(event.Withdrawn, 4, email)}},
		{"confirmed", []event.Event{confirmation},
			[]event.Event{eventOn(event.Withdrawn, 4, email)}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			there := testLedger{c: genContext}
			history := append([]event.Event{form(1, email, "signup")}, tt.before...)
			for i := range clicks {
				click := form(3, banner, fmt.Sprint("click-", i))
				click.OccurredAt += consent.Time(i)
				history = append(history, click)
			}
			for _, e := range append(history, tt.after...) {
				there.write(e)
			}

			for reference, want := range map[string]State{"signup": StateWithdrawn, "new": StateGiven} {
				here := testLedger{c: genContext}
				here.write(form(5, email, reference))
				served := here.record.WithDenialsOf(there.record, genTenant(true))
				if got := served.Consent(genBound(email)).State; got != want || served.Validate() != nil {
					t.Errorf("Consent().State for form %q = %d, want %d in a valid record",
						reference, got, want)
				}
			}
		})
	}
}

// TestNewFormsApply checks that a new form gives the same decision with and without a date,
// whatever a linked id has recorded. Cases in which the form's hash collides with a form of the
// linked id are skipped.
func TestNewFormsApply(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		for i := range historiesPerCheck {
			s := drawScenario(t)
			other := FoldHistory(drawScenarioHistory(t, s.p), genContext)
			e := event.Event{
				Kind: event.Granted, OccurredAt: onDay(26),
				Scope: event.Scope{Permissions: []string{s.p.Name}}, Evidence: proofOf(onDay(26)),
			}
			e.Evidence.Reference = fmt.Sprint("new/", i)
			if at, _ := other.findOriginal(s.p.ID, newReferenceHash(&e), event.MaxTime); at != 0 {
				continue
			}
			var got [2]consent.Decision
			for j := range got {
				e.Stamped = j == 1
				l := testLedger{c: genContext}
				l.write(e)
				got[j] = Decide(s.p, l.record.WithDenialsOf(other, genTenant(true)), s.q, onDay(30))
			}
			if got[0] != got[1] {
				t.Fatalf("Decide() for an undated form = %+v, want %+v as for a dated form; "+
					"linked record: %v", got[1], got[0], other)
			}
		}
	})
}
