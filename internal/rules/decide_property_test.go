package rules

import (
	"crypto/sha256"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// These constants set the number of samples per property check. They are high because some bugs
// appear only in rare combinations.
const (
	questionsPerHistory = 5
	historiesPerCheck   = 6
)

// TestLessProofNeverAllows checks that removing proof or confirmation never turns a DENY into an
// ALLOW, with two exceptions:
//   - Without proof, nothing shows that consent was requested, so row 20 falls through to the next
//     basis. That basis may allow, but only if it also allows without any consent events.
//   - Proof and confirmation affect which grants are evicted, so a previously evicted grant may now
//     allow (mayComeFromEvictedGrant).
func TestLessProofNeverAllows(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal = Signal{}      // an evicted grant's terms don't limit a signal
		for i := range s.history { // replays are detected by their evidence
			s.history[i].Stamped = false
			if s.history[i].Evidence.Reference != "" {
				s.history[i].Evidence.Reference = proofOf(consent.Time(i)).Reference
			}
		}
		before := s.decide()
		if before.Allowed {
			return
		}
		unconfirmed, unproven, unasked := s, s, s
		unconfirmed.history = slices.DeleteFunc(slices.Clone(s.history),
			func(e event.Event) bool { return e.Kind == event.Confirmed })
		if after := unconfirmed.decide(); after.Allowed && !mayComeFromEvictedGrant(s, after) {
			t.Fatalf("removing confirmations changed the decision from %v to %v, want DENY",
				before, after)
		}
		unproven.history, unasked.history = withoutProof(s.history),
			withoutConsentEvents(s.history, s.p)
		checkWithoutOne(t, s, before, unasked.decide())
		after := unproven.decide()
		if after.Allowed && !mayComeFromEvictedGrant(s, after) &&
			(after.Basis == consent.BasisConsent || !unasked.decide().Allowed) {
			t.Fatalf("removing proof changed the decision from %v to %v, want DENY (without "+
				"consent events: %v)", before, after, unasked.decide())
		}
	})
}

// checkWithoutOne removes proof or confirmation from a single event.
func checkWithoutOne(t *rapid.T, s scenario, before, unasked consent.Decision) {
	if len(s.history) == 0 {
		return
	}
	i := rapid.IntRange(0, len(s.history)-1).Draw(t, "without")
	less := s
	switch s.history[i].Kind {
	case event.Confirmed:
		less.history = slices.Delete(slices.Clone(s.history), i, i+1)
	case event.EvidenceAdded, event.Granted:
		less.history = slices.Concat(s.history[:i], withoutProof(s.history[i:i+1]), s.history[i+1:])
	default:
		return
	}
	after := less.decide()
	if after.Allowed && !mayComeFromEvictedGrant(s, after) &&
		(after.Basis == consent.BasisConsent || !unasked.Allowed) {
		t.Fatalf("removing proof or confirmation from %+v changed the decision from %v to %v, "+
			"want DENY (without consent events: %v)", s.history[i], before, after, unasked)
	}
}

// mayComeFromEvictedGrant reports whether the decision may depend on a grant that was evicted
// because of another grant's proof or confirmation. This requires more grants than a record can
// store, or evidence that was added to another grant. The decision's basis is then either consent,
// or a later basis reached because rows 8 and 9 fall through for a non-explicit grant.
func mayComeFromEvictedGrant(s scenario, after consent.Decision) bool {
	grants := 0
	for _, e := range s.history {
		if e.Kind == event.Granted && slices.Contains(e.Scope.Permissions, s.p.Name) {
			grants++
		}
	}
	return (grants > maxGrants || evidenceMayMatchAnother(s)) &&
		(after.Basis == consent.BasisConsent || s.p.SpecialCategory || s.p.SignificantDecision)
}

// evidenceMayMatchAnother reports whether weakening a grant could make an EvidenceAdded event apply
// to a different grant, or to no grant. This happens if the event refers to a grant that a later
// grant had already superseded, or to a timestamp shared by two grants.
func evidenceMayMatchAnother(s scenario) bool {
	return slices.ContainsFunc(s.history, func(e event.Event) bool {
		if e.Kind != event.EvidenceAdded {
			return false
		}
		then := slices.DeleteFunc(slices.Clone(s.history),
			func(other event.Event) bool { return other.OccurredAt > e.OccurredAt })
		list, times := FoldHistory(then, genContext).limitedGrants(nil, s.p.ID), grantTimes(then)
		if len(list) == 0 {
			return false
		}
		grantAt := e.GrantAt
		if grantAt == 0 {
			grantAt = slices.Max(times)
		}
		first := slices.Index(times, grantAt)
		return first >= 0 && (slices.Contains(times[first+1:], grantAt) ||
			!slices.ContainsFunc(list, func(h limitedGrant) bool { return h.at == grantAt }))
	})
}

// TestUnprovenGrantsNeverAllow appends unproven grants to a history with a proven consent, under a
// policy that requires proof. A DENY must remain a DENY for every legal basis.
func TestUnprovenGrantsNeverAllow(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.p.ProofRequired = true
		before := s.decide()
		if !s.record().Consent(s.p).Proven || before.Allowed {
			return
		}
		for range rapid.IntRange(1, maxGrants+2).Draw(t, "unproven grants") {
			g := event.Event{Kind: event.Granted, OccurredAt: s.last(),
				Scope: event.Scope{Permissions: []string{s.p.Name}}}
			g.Evidence, g.Terms = drawProof(t), drawGrantTerms(t, g.OccurredAt)
			g.Evidence.Method, g.Evidence.Reference = event.MethodUnknown, ""
			s = s.with(g)
			if after := s.decide(); after.Allowed {
				t.Fatalf("an unproven grant changed the decision from %v to %v, want DENY; "+
					"record: %v, history: %+v", before, after, s.record(), s.history)
			}
		}
	})
}

func withoutProof(history []event.Event) []event.Event {
	history = slices.DeleteFunc(slices.Clone(history),
		func(e event.Event) bool { return e.Kind == event.EvidenceAdded })
	for i := range history {
		if e := &history[i]; e.Kind == event.Granted && !refVoid(e.Evidence.Method) {
			e.Evidence.Method, e.Evidence.Source, e.Evidence.Reference = event.MethodUnknown, "", ""
		}
	}
	return history
}

// withoutConsentEvents returns a copy of history without the consent requests and responses that
// cover p.
func withoutConsentEvents(history []event.Event, p *policy.Permission) []event.Event {
	return slices.DeleteFunc(slices.Clone(history), func(e event.Event) bool {
		switch e.Kind {
		case event.Requested, event.Granted, event.Refused, event.Withdrawn, event.Invalidated:
			return refCovers(e, p)
		default:
			return false
		}
	})
}

// TestTimeAllowsOnlyAtStartOrBirthday advances the clock without any write. A DENY may become an
// ALLOW only at a consent's valid_from time or on the person's 18th birthday.
func TestTimeAllowsOnlyAtStartOrBirthday(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r := s.record()
		for range questionsPerHistory {
			sooner, later := drawNow(t), drawNow(t)
			if sooner > later {
				sooner, later = later, sooner
			}
			before, after := Decide(s.p, r, s.q, sooner), Decide(s.p, r, s.q, later)
			if !before.Allowed && after.Allowed && !comesOfAge(r, sooner, later) &&
				!becomesValid(s.history, sooner, later) {
				t.Fatalf("advancing the clock from %v to %v changed the decision from %v to %v, "+
					"want DENY", sooner, later, before, after)
			}
		}
	})
}

func comesOfAge(r Record, from, to consent.Time) bool {
	born := r.BirthDate()
	return born != (event.Date{}) && from < refBirthday(born, 18) && refBirthday(born, 18) <= to
}

func becomesValid(history []event.Event, from, to consent.Time) bool {
	return slices.ContainsFunc(history, func(e event.Event) bool {
		return from < e.Terms.ValidFrom && e.Terms.ValidFrom <= to
	})
}

// TestAllowNamesBasisAndRevision checks that an ALLOW reports one of the permission's bases with
// the matching reason, and that the record carries its revision. The policy version isn't checked,
// because it comes from the permission passed to Decide.
func TestAllowNamesBasisAndRevision(t *testing.T) {
	of := map[consent.Basis]consent.Reason{
		consent.BasisConsent:            consent.ReasonConsent,
		consent.BasisExistingCustomer:   consent.ReasonExistingCustomer,
		consent.BasisLegitimateInterest: consent.ReasonLegitimateInterest,
		consent.BasisPresumedConsent:    consent.ReasonPresumedConsent,
		consent.BasisContract:           consent.ReasonContract,
		consent.BasisLegalObligation:    consent.ReasonLegalObligation,
		consent.BasisVitalInterest:      consent.ReasonVitalInterest,
		consent.BasisPublicTask:         consent.ReasonPublicTask,
	}
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r, d := s.record(), s.decide()
		switch {
		case d.Allowed != d.Reason.Allows():
			t.Fatalf("Decide().Allowed = %t for reason %v, want %t",
				d.Allowed, d.Reason, d.Reason.Allows())
		case d.Allowed && (!slices.Contains(s.p.Bases, d.Basis) || d.Reason != of[d.Basis]):
			t.Fatalf("Decide() = reason %v, basis %v, want a basis in %v with its matching reason",
				d.Reason, d.Basis, s.p.Bases)
		case len(s.history) > 0 && r.Index() != genContext.Index:
			t.Fatalf("Record.Index() = %d, want %d", r.Index(), genContext.Index)
		case !d.Allowed && d.Obligations != 0:
			t.Fatalf("Decide().Obligations = %b for a denial, want 0", d.Obligations)
		}
	})
}

// TestDecisionsAreIndependent evaluates several permissions on a shared record. Each result must
// match the result on a fresh record, and the shared record must not be modified.
func TestDecisionsAreIndependent(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		batch := []*policy.Permission{s.p, drawPermission(t), drawPermission(t)}
		shared := s.record()
		for _, p := range append(batch, batch...) {
			alone := Decide(p, s.record(), s.q, s.now)
			if together := Decide(p, shared, s.q, s.now); together != alone {
				t.Fatalf("Decide(%s) on a shared record = %v, want %v", p.Name, together, alone)
			}
		}
		if !slices.Equal(shared, s.record()) {
			t.Fatal("Decide() modified the record, want it unchanged")
		}
	})
}

// endingRows lists the decision table rows that stop the evaluation.
var endingRows = []string{"7", "11", "16", "17", "18", "19", "21", "22", "23", "24", "25"}

// TestFinalDenialIgnoresLaterBases checks that once a basis stops the evaluation, replacing the
// later bases doesn't change the decision. Except for existing_customer, the later bases must not
// appear in Explain's steps.
func TestFinalDenialIgnoresLaterBases(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal = Signal{} // a signal's step belongs to no basis
		e := Explain(s.p, s.record(), s.q, s.now)
		last := e.Steps[len(e.Steps)-1]
		for i, step := range e.Steps[:len(e.Steps)-1] {
			next := e.Steps[i+1]
			if step.Matched &&
				(slices.Contains(endingRows, step.Row) || step.Basis == consent.BasisNone) &&
				next.Basis != consent.BasisExistingCustomer {
				t.Fatalf("Explain() matched terminal row %s for basis %v and then evaluated row "+
					"%s, want it to stop", step.Row, step.Basis, next.Row)
			}
		}
		if s.p.HasBasis(consent.BasisExistingCustomer) {
			return
		}
		i := slices.Index(s.p.Bases, last.Basis)
		// Row 3 evaluates every basis.
		if i < 0 || !slices.Contains(endingRows, last.Row) || s.record().ErasedAt() != 0 {
			return
		}
		other := *s.p
		other.Bases = append(slices.Clone(s.p.Bases[:i+1]), consent.BasisVitalInterest)
		if slices.Contains(s.p.Bases[:i+1], consent.BasisVitalInterest) {
			return
		}
		if d := Decide(&other, s.record(), s.q, s.now); d != e.Decision {
			t.Fatalf("Decide() with different bases after %v = %v, want %v",
				last.Basis, d, e.Decision)
		}
	})
}

// TestDecisionHoldsUntilNextChange checks that the outcome and the reason stay the same at every
// candidate deadline before NextChange.
func TestDecisionHoldsUntilNextChange(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r, d := s.record(), s.decide()
		if d.NextChange != 0 && d.NextChange <= s.now {
			t.Fatalf("Decide().NextChange = %v, want a time after %v", d.NextChange, s.now)
		}
		for _, at := range s.instants(r) {
			if at <= s.now || d.NextChange != 0 && at >= d.NextChange {
				continue
			}
			if then := Decide(s.p, r, s.q, at); then.Allowed != d.Allowed ||
				then.Reason != d.Reason {
				t.Fatalf("Decide() at %v, before NextChange = %v, want %v as at %v",
					at, then, d, s.now)
			}
		}
	})
}

// instants returns every time at which the decision could change, plus the millisecond before and
// after each.
func (s scenario) instants(r Record) []consent.Time {
	deadlines := []consent.Time{
		0, consent.Time(s.p.ExpiresAfter), consent.Time(s.p.DormantAfter),
		consent.Time(s.p.ConfirmWithin),
	}
	var times []consent.Time
	for _, e := range s.history {
		for _, d := range deadlines {
			times = append(times, e.OccurredAt+d)
		}
		times = append(times, e.Terms.ValidFrom, e.Terms.ExpiresAt)
	}
	for age := range 20 {
		times = append(times, refBirthday(r.BirthDate(), age))
	}
	for _, d := range deadlines {
		times = append(times, s.q.Signal.At+d)
	}
	times = append(times, s.q.Signal.Until, s.now+1, s.now+genDay, event.MaxTime)
	for _, at := range slices.Clone(times) {
		times = append(times, at-1, at+1)
	}
	return times
}

// TestDecisionsMatchReference compares Decide with a reference implementation that follows the
// decision table literally.
func TestDecisionsMatchReference(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		for range historiesPerCheck {
			s := drawScenario(t)
			drawSenders(t, s.history)
			compareWithReference(t, s)
		}
	})
}

// drawSenders assigns random sources to attribute events, revocations and blocking events. It also
// marks some attribute events as verbatim, and gives some consents a notice hash as proof.
func drawSenders(t *rapid.T, history []event.Event) {
	for i := range history {
		e := &history[i]
		if !isAboutConsent(e) {
			e.Evidence.Source = rapid.SampledFrom([]string{"crm", "crm", ""}).Draw(t, "source")
		}
		if e.Kind == event.Granted && e.Evidence.Reference == "" &&
			rapid.Bool().Draw(t, "notice hash") {
			e.Evidence.NoticeHash = strings.Repeat("h", sha256.Size)
		}
		if e.Kind == event.AttributesSet && rapid.Bool().Draw(t, "verbatim") {
			e.Stamped, e.Verbatim = true, true
		}
	}
}

func compareWithReference(t *rapid.T, s scenario) {
	t.Helper()
	r := s.record()
	for range questionsPerHistory {
		s.q, s.now = drawQuestion(t), drawNow(t)
		s.q.Signal = drawSignal(t)
		got, want := toRefDecision(Decide(s.p, r, s.q, s.now)),
			refDecideSignal(s.p, s.history, s.q, s.now)
		if got != want {
			t.Fatalf("Decide() = %+v, want %+v (reference); time: %s, history: %+v",
				got, want, s.now, s.history)
		}
	}
}

func toRefDecision(d consent.Decision) refDecision {
	var o []string
	if d.Obligations&consent.LogUse != 0 {
		o = append(o, "LOG_USE")
	}
	if d.Obligations&consent.ShowOptOut != 0 {
		o = append(o, "SHOW_OPT_OUT")
	}
	return refDecision{d.Allowed, d.Reason.String(), d.Basis.String(), strings.Join(o, " ")}
}

// TestPolicyFaultsNeverAllow checks that a basis rejected by policy validation never produces an
// ALLOW, for any record.
func TestPolicyFaultsNeverAllow(t *testing.T) {
	found := 0
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal = Signal{}
		for _, b := range s.p.Bases {
			one := *s.p
			one.Bases = []consent.Basis{b}
			faults := decisions.Faults(&one, b)
			if len(faults) == 0 {
				continue
			}
			found++
			if d := Decide(&one, s.record(), s.q, s.now); d.Allowed {
				t.Fatalf("Decide() for basis %s with policy errors %q = %+v, want DENY",
					b, faults, d)
			}
		}
	})
	if found == 0 {
		t.Error("generated no basis with a policy error, want at least one")
	}
}

// TestPreparedDecidesTheSame checks that a prepared permission, as found in a bound policy, gives
// the same decisions as a manually constructed permission.
func TestPreparedDecidesTheSame(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		want := s.decide()
		s.p.Prepare(decisions)
		if got := s.decide(); got != want {
			t.Fatalf("Decide() after Prepare() = %v, want %v", got, want)
		}
	})
	w := newFixture(t, rowsPolicy)
	for i := range w.policy.Permissions {
		if p := &w.policy.Permissions[i]; candidateRules(p) == &decisions.byBasis {
			t.Errorf("permission %s isn't prepared after Bind(), want it prepared", p.Name)
		}
	}
}

// TestOptOutRulesOutOtherBases appends an opt-out for one permission. The opt-out must rule out
// consent, existing_customer and presumed_consent. Unless overriding grounds are recorded, it must
// also rule out legitimate_interest and public_task.
func TestOptOutRulesOutOtherBases(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		denial := event.Event{
			OccurredAt: s.last(), Scope: event.Scope{Permissions: []string{s.p.Name}},
		}
		denial.Kind = rapid.SampledFrom([]event.Kind{
			event.Withdrawn, event.Refused, event.Objected,
		}).Draw(t, "no")
		denial.Objection = rapid.SampledFrom([]event.ObjectionKind{event.ObjectionUnclear,
			event.ObjectionProcessing}).Draw(t, "objection")
		s = s.with(denial)
		d := s.decide()
		denied := []consent.Basis{
			consent.BasisConsent, consent.BasisExistingCustomer, consent.BasisPresumedConsent,
			consent.BasisLegitimateInterest, consent.BasisPublicTask,
		}
		if d.Allowed && slices.Contains(denied, d.Basis) {
			t.Fatalf("Decide() after %v = %v, want no ALLOW on any basis in %v",
				denial.Kind, d, denied)
		}
	})
}

// TestExplainAgrees derives a decision from Explain's steps and compares it with Decide. The reason
// for a denial must be among the failed conditions. After an opt-out, no remedy may suggest asking
// for consent.
func TestExplainAgrees(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		d, e := s.decide(), Explain(s.p, s.record(), s.q, s.now)
		allowed, reason, basis := decisionOf(e)
		if e.Decision != d || allowed != d.Allowed || reason != d.Reason || basis != d.Basis {
			t.Fatalf("Explain() = %v with steps implying reason %v and basis %v, want %v",
				e.Decision, reason, basis, d)
		}
		ofReason := func(f FailedCondition) bool {
			return f.Reason == d.Reason && f.Basis == d.Basis
		}
		if !d.Allowed && !slices.ContainsFunc(e.Failed, ofReason) {
			t.Fatalf("Explain().Failed = %+v, want it to contain reason %v for basis %v",
				e.Failed, d.Reason, d.Basis)
		}
		checkFailed(t, e, s)
		checkFailures(t, e, s)
	})
}

// checkFailures checks that FailuresWithin returns the same decision and failed conditions as
// Explain, and that every denying step is listed as a failed condition.
func checkFailures(t *rapid.T, e Explanation, s scenario) {
	got := FailuresWithin(s.p, s.record(), s.q, Instant(s.now))
	want := Explanation{Decision: e.Decision, Failed: e.Failed}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("FailuresWithin() mismatch (-want +got):\n%s", diff)
	}
	if e.Decision.Allowed {
		return
	}
	for _, step := range e.Steps {
		isListed := slices.ContainsFunc(got.Failed, func(f FailedCondition) bool {
			return f.Row == step.Row && f.Basis == step.Basis && f.Reason == step.Reason
		})
		if step.Matched && !step.Allows && !isListed {
			t.Fatalf("FailuresWithin().Failed = %+v, want it to contain row %s for basis %v",
				got.Failed, step.Row, step.Basis)
		}
	}
}

// decisionOf derives a decision from the matched steps. The steps don't show whether an opt-out is
// the only cause of a later basis being denied. So decisionOf uses e.Decision.Basis to determine
// whether the opt-out replaces a reason that suggests asking for consent. The reference
// implementation verifies that choice.
func decisionOf(e Explanation) (allowed bool, reason consent.Reason, basis consent.Basis) {
	for _, step := range e.Steps {
		namesOptOut := step.Basis == e.Decision.Basis &&
			slices.Contains(refAsking, reason.String()) &&
			slices.Contains(refOptOuts, step.Reason.String())
		switch {
		case !step.Matched:
		case step.Allows:
			return true, step.Reason, step.Basis
		case reason == 0 || namesOptOut || step.Reason == consent.ReasonUnclassified:
			reason, basis = step.Reason, step.Basis
		}
	}
	return false, reason, basis
}

func checkFailed(t *rapid.T, e Explanation, s scenario) {
	optOuts := []consent.Reason{
		consent.ReasonErased, consent.ReasonSuppressed, consent.ReasonRestricted,
		consent.ReasonObjectedMarketing, consent.ReasonWithdrawn, consent.ReasonRefused,
		consent.ReasonObjected,
	}
	optedOut := slices.ContainsFunc(e.Failed, func(f FailedCondition) bool {
		return slices.Contains(optOuts, f.Reason) &&
			(f.Basis == consent.BasisNone || f.Basis == consent.BasisConsent)
	})
	for _, f := range e.Failed {
		switch {
		case f.Reason.Allows() || f.Row == "" || f.Detail == "" || f.Advice == "" ||
			f.Remedy == RemedyNone || f.Source == "":
			t.Fatalf("failed condition = %+v, want a denial reason, row, detail, advice, remedy "+
				"and source", f)
		case f.Remedy == RemedyUseAnotherChannel && optedOut:
			t.Fatalf("failed condition after an opt-out = %+v, want a remedy other than "+
				"RemedyUseAnotherChannel", f)
		case f.Remedy == RemedyWait && (e.Decision.NextChange == 0 &&
			Decide(s.p, s.record(), s.q, s.now).Reason == f.Reason):
			t.Fatalf("failed condition = %+v, want a remedy other than RemedyWait when "+
				"NextChange is 0", f)
		}
	}
}
