package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestDenialNeverAllows checks that adding a blocking event never turns a DENY into an ALLOW, for
// any arrival order and with clock skew. The event may be of any kind, a replay of an earlier
// event, or an attribute change. It may also be backdated, with four exceptions:
//   - An erasure starts a new history, so it is always dated last.
//   - With more than four grants, the event affects which are evicted (mayComeFromEvictedGrant).
//   - A consent that is ended at a future time may have become valid by then.
//   - A form replayed with a date after the event is a new consent. A form with no date and no
//     reference is ignored after the event, including its terms.
func TestDenialNeverAllows(t *testing.T) { testrapid.Check(t, checkDenial) }

func FuzzDenialNeverAllows(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkDenial)) }

func checkDenial(t *rapid.T) {
	for range historiesPerCheck {
		s := drawScenario(t)
		denial := drawDenial(t, s)
		if earlier := slices.DeleteFunc(slices.Clone(s.history), func(e event.Event) bool {
			return !e.IsDenial()
		}); len(earlier) > 0 && oneIn(t, 4, "in the same words") {
			denial = rapid.SampledFrom(earlier).Draw(t, "replayed")
			denial.OccurredAt = s.last()
		} else if oneIn(t, 4, "by a fact") {
			denial = event.Event{Kind: event.AttributesSet, OccurredAt: s.last(), Stamped: true,
				Attributes: rapid.SampledFrom(denyingFacts).Draw(t, "fact")}
		}
		now := Interval{
			s.now, s.now + consent.Time(rapid.Int64Range(0, 3).Draw(t, "clocks apart"))*genDay,
		}
		arrival := rapid.Permutation(s.history).Draw(t, "arrival")
		at := rapid.IntRange(0, len(arrival)).Draw(t, "the no arrives")
		before := DecideWithin(s.p, foldAsArrived(arrival), s.q, now)
		after := DecideWithin(s.p, foldAsArrived(slices.Insert(slices.Clone(arrival), at, denial)),
			s.q, now)
		endsConsent := slices.Contains([]event.Kind{
			event.Granted, event.Invalidated, event.Refused, event.Withdrawn,
		}, denial.Kind)
		if endsConsent && becomesValid(s.history, now.Earliest, denial.OccurredAt) {
			continue
		}
		// With AnyAge, a child's birth date can allow more, because the person is no longer treated
		// as an adult whose guardian refused.
		isFree := s.p.AnyAge && denial.Attributes.BirthDate != nil
		if isFree || isSentAgainAfter(s.history, denial.OccurredAt) {
			continue
		}
		isLast := denial.OccurredAt == s.last()
		if !before.Allowed && after.Allowed && (isLast || !mayComeFromEvictedGrant(s, after)) {
			t.Fatalf("adding blocking event %+v changed the decision from %+v to %+v, want DENY",
				denial, before, after)
		}
	}
}

// denyingFacts lists attributes that can only remove permissions, such as a child's birth date, an
// ended contract or a guardian's refusal.
var denyingFacts = []event.Attributes{
	born(2023, 5, 2), {ContractActive: new(bool)}, {GuardianAuthorised: new(bool)},
	{AddressFromSale: new(bool)}, {OptOutNoticeGiven: new(bool)},
}

// isSentAgainAfter reports whether a form sent before the blocking event is replayed with a later
// date, or whether any consent has neither a date nor a reference.
func isSentAgainAfter(history []event.Event, denied consent.Time) bool {
	hasLost := slices.ContainsFunc(history, func(e event.Event) bool {
		return e.Kind == event.Granted && e.Stamped && e.Evidence.Reference == ""
	})
	return hasLost || slices.ContainsFunc(history, func(first event.Event) bool {
		return first.Kind == event.Granted && first.OccurredAt <= denied &&
			slices.ContainsFunc(history, func(again event.Event) bool {
				return again.Kind == event.Granted && !again.Stamped && again.OccurredAt > denied &&
					again.Evidence.Reference == first.Evidence.Reference
			})
	})
}

// foldAsArrived folds the events in arrival order and returns the resulting record.
func foldAsArrived(history []event.Event) Record {
	l := testLedger{c: genContext}
	for _, e := range history {
		l.write(e)
	}
	return l.record
}

func drawDenial(t *rapid.T, s scenario) event.Event {
	denials := []event.Kind{event.Granted}
	for kind := event.Granted; kind <= event.Unlinked; kind++ {
		if kind.IsDenial() {
			denials = append(denials, kind)
		}
	}
	denial := event.Event{OccurredAt: s.last(), Kind: rapid.SampledFrom(denials).Draw(t, "no")}
	if denial.Kind != event.Erased && rapid.Bool().Draw(t, "dated before") {
		denial.OccurredAt = drawNow(t)
	}
	switch {
	case denial.Kind == event.Granted:
		denial.Scope.Permissions = []string{s.p.Name}
		denial.Evidence.Method = event.MethodPreTicked
	case !coversWholePerson(denial.Kind):
		denial.Scope = drawScope(t, s.p)
	}
	if denial.Kind == event.Objected {
		denial.Objection = event.ObjectionKind(rapid.IntRange(0, 2).Draw(t, "objection"))
	}
	return denial
}

// TestEmptiedScopesNeverAllow tries to revoke a blocking event with an explicitly empty scope, as
// sent by a form with no box ticked. The revocation must either be rejected or leave a DENY
// unchanged.
func TestEmptiedScopesNeverAllow(t *testing.T) {
	denials := []event.Kind{
		event.Objected, event.Objected, event.Suppressed, event.Undeliverable, event.Restricted,
	}
	ends := []event.Kind{
		event.ObjectionLifted, event.Unsuppressed, event.Deliverable, event.Unrestricted,
		event.GroundsRecorded,
	}
	testrapid.Check(t, func(t *rapid.T) {
		for range 5 * historiesPerCheck {
			s := drawScenario(t)
			s.q.Signal = Signal{}
			s = s.with(drawScenarioEvent(t, s.p, denials, s.last()))
			e := drawScenarioEvent(t, s.p, ends, s.last())
			s.now = e.OccurredAt
			if s.decide().Allowed ||
				e.SetScope(&event.Scope{Permissions: []string{}}, false) != nil {
				continue
			}
			if after := s.with(e).decide(); after.Allowed {
				t.Fatalf("Decide() after empty-scope event %+v = %v, want DENY; history: %+v",
					e, after, s.history)
			}
		}
	})
}

// TestProfilingNeedsConsentInForce checks that an objection to profiling applies until a later
// consent reaches its start date. An undated consent doesn't override the objection in the
// meantime.
func TestProfilingNeedsConsentInForce(t *testing.T) {
	const permission = "ads/web"
	p := boundPermission(genContext.Names, permission)
	p.Bases, p.ProfilingForMarketing = []consent.Basis{consent.BasisConsent}, true
	objection := eventOn(event.Objected, 1)
	objection.Objection = event.ObjectionProfiling
	r := FoldHistory([]event.Event{
		objection,
		grantOn(2, permission, func(e *event.Event) { e.Terms.ValidFrom = onDay(20) }),
		grantOn(3, permission,
			func(e *event.Event) { e.Undated, e.Evidence.Reference = true, "lists/1" }),
	}, genContext)
	for day, want := range map[int]bool{10: false, 20: true} {
		if d := Decide(p, r, Question{}, onDay(day)); d.Allowed != want {
			t.Errorf("Decide() on day %d = %+v, want Allowed = %t", day, d, want)
		}
	}
}
