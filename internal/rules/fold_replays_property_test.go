package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestReplaysNeverAllow checks that replaying an event never turns a DENY into an ALLOW, even if a
// blocking event dated between the original and the replay arrives later. The replay may omit its
// date if it is a consent or an attribute whose value is still current. There are two exceptions:
//   - A birth date is valid whenever it is sent, so after an erasure its replay may show again that
//     the person is an adult.
//   - Replaying an erased guardian authorisation overrides an older refusal that arrived late.
func TestReplaysNeverAllow(t *testing.T) { testrapid.Check(t, checkReplay) }

func FuzzReplaysNeverAllow(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkReplay)) }

func checkReplay(t *rapid.T) {
	for range historiesPerCheck {
		s := drawScenario(t)
		if len(s.history) == 0 {
			continue
		}
		s.q.Signal = Signal{}
		once, twice := testLedger{c: genContext}, testLedger{c: genContext}
		for _, e := range rapid.Permutation(s.history).Draw(t, "arrival") {
			once.write(e)
			twice.write(e)
		}
		if rapid.Bool().Draw(t, "ended in between") {
			denial := drawDenial(t, s)
			once.write(denial)
			twice.write(denial)
		}
		e := rapid.SampledFrom(s.history).Draw(t, "replayed")
		if yes := e.Attributes.GuardianAuthorised; yes != nil && *yes && once.forgotten[e.OccurredAt] {
			continue
		}
		if isBareRevocation(&e) && e.LacksTime() { // not a replay after a same-source opt-out
			continue
		}
		again := e
		if canBeKnown(e, once.record) && rapid.Bool().Draw(t, "without its date") {
			again.Stamped, again.OccurredAt = true, s.last()+2
		}
		if e.Kind == event.Granted && !e.IsDenial() && e.Evidence.Reference != "" &&
			rapid.Bool().Draw(t, "in other words") {
			again.Evidence, again.Terms = drawProof(t), drawGrantTerms(t, e.OccurredAt)
			again.Evidence.Reference = e.Evidence.Reference
		}
		twice.write(again)
		now := s.last() + 3 + consent.Time(rapid.Int64Range(0, 15).Draw(t, "days later"))*genDay
		compare := func(when string) {
			before, after := Decide(s.p, withBirthDateOf(once.record, twice.record), s.q, now),
				Decide(s.p, twice.record, s.q, now)
			if !before.Allowed && after.Allowed {
				t.Fatalf("%s: replaying %+v changed the decision from %+v to %+v, want DENY; "+
					"history: %+v", when, again, before, after, s.history)
			}
		}
		compare("replayed")
		denial := drawDenial(t, s)
		denial.OccurredAt = max(denial.OccurredAt, e.OccurredAt)
		once.write(denial)
		twice.write(denial)
		compare("before a denial")
	}
}

// withBirthDateOf returns r with the birth date copied from other, if an erasure removed r's birth
// date.
func withBirthDateOf(r, other Record) Record {
	born := other.BirthDate()
	if r.ErasedAt() == 0 || r.BirthDate() != (event.Date{}) || born == (event.Date{}) {
		return r
	}
	r, _ = Fold(r, event.Event{Kind: event.AttributesSet, OccurredAt: r.Newest() + 1,
		Attributes: event.Attributes{BirthDate: &born}}, genContext)
	return r
}

// canBeKnown reports whether e is a consent, or sets attributes to the values that r already has.
func canBeKnown(e event.Event, r Record) bool {
	switch e.Kind {
	case event.Granted:
		return !e.IsDenial()
	case event.AttributesSet:
		isSame := r.attributes().with(e.Attributes) == r.attributes()
		for _, name := range e.Scope.Permissions {
			at := r.fact(factAuthorised, genContext.Names.ID(event.PermissionName, name))
			isSame = isSame && (at == uint64(event.MaxTime)) == *e.Attributes.GuardianAuthorised
		}
		return isSame && e.Attributes.LastSale == nil && !slices.Contains(e.Scope.Permissions, "")
	default:
		return false
	}
}
