package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func optedOutAt(p *policy.Permission, r Record, q Question, now consent.Time) consent.Time {
	var batch BatchDecider
	batch.Reset(p, q)
	return batch.OptedOutAt(r, Instant(now))
}

func (s scenario) optedOutAt() consent.Time { return optedOutAt(s.p, s.record(), s.q, s.now) }

// TestOptOutTimeAgreesWithDecide keeps OptedOutAt from drifting away from the decision table.
func TestOptOutTimeAgreesWithDecide(t *testing.T) {
	optOutReasons := []consent.Reason{
		consent.ReasonErased, consent.ReasonSuppressed, consent.ReasonObjectedMarketing,
		consent.ReasonWithdrawn, consent.ReasonRefused, consent.ReasonObjected,
	}
	optOutKinds := []event.Kind{
		event.Withdrawn, event.Refused, event.Objected, event.Suppressed, event.Erased,
	}
	isBeyondMarketing := func(b consent.Basis) bool { return !policy.CarriesMarketing(b) }

	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal = Signal{}
		s.p.Unclassified = false // see TestUnclassifiedOnlyReplacesAllow
		before, at := s.decide(), s.optedOutAt()
		if at == 0 && slices.Contains(optOutReasons, before.Reason) {
			t.Fatalf("OptedOutAt() = none, want a time for the decision %v", before)
		}

		// An opt-out that ends an ALLOW has a time, and one that leaves it intact has none. An
		// erasure may also deny an exempt permission, by removing attributes such as a contract.
		optOut := drawScenarioEvent(t, s.p, optOutKinds, s.last())
		after, got := s.with(optOut).decide(), s.with(optOut).optedOutAt()
		isCounted := got == optOut.OccurredAt
		mayLackAttributes := optOut.Kind == event.Erased && isExemptFromErasure(s.p) &&
			!after.Allowed
		if before.Allowed && after.Allowed == isCounted && !mayLackAttributes {
			t.Fatalf("OptedOutAt() = %v after %v, which turned %v into %v",
				got, optOut.Kind, before, after)
		}

		// If direct_marketing is unset, an opt-out of marketing has no time while a basis such as
		// contract allows. Any event that selects another consent can change that.
		if s.p.MayBeMarketing && slices.ContainsFunc(s.p.Bases, isBeyondMarketing) {
			return
		}

		consent := grantOn(0, s.p.Name)
		consent.OccurredAt = s.last()
		if got := s.with(consent).optedOutAt(); got < at {
			t.Fatalf("OptedOutAt() = %v after a consent, want at least %v", got, at)
		}

		other := drawScenarioEvent(t, s.p,
			[]event.Kind{event.Restricted, event.Undeliverable}, s.last())
		if got := s.with(other).optedOutAt(); got != at {
			t.Fatalf("OptedOutAt() = %v after %v, want %v", got, other.Kind, at)
		}
	})
}

func TestOptOutTimeWithSeveralBases(t *testing.T) {
	f := newFixture(t, `
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
  offers: {bases: [consent, existing_customer], direct_marketing: true, channels: {email: }}
  receipts: {bases: [consent, contract], necessary_for_contract: true, channels: {email: }}
  support:
    bases: [contract, legitimate_interest]
    necessary_for_contract: true
    assessment: LIA-1
    notice_at_collection: true
`)
	const offers, receipts, support = "offers/email", "receipts/email", "support"
	contract := attributesOn(1, event.Attributes{ContractActive: new(true)})
	contractEnd := attributesOn(3, event.Attributes{ContractActive: new(false)})
	objection := objectionOn(2, event.ObjectionUnclear)
	unsubscribe := eventOn(event.Withdrawn, 2, email)

	for _, tt := range []struct {
		name, permission string
		history          []event.Event
		want             consent.Time
	}{
		{"objection during a contract", support, []event.Event{contract, objection}, 0},
		{"restriction during a contract", support,
			[]event.Event{contract, objection, eventOn(event.Restricted, 3)}, 0},
		{"objection after a contract", support,
			[]event.Event{contract, objection, contractEnd}, onDay(2)},
		{"suppression during a contract", receipts,
			[]event.Event{contract, eventOn(event.Suppressed, 2)}, 0},
		{"suppression without a contract", receipts,
			[]event.Event{eventOn(event.Suppressed, 2)}, onDay(2)},
		{"withdrawal that rules out a contract", receipts,
			[]event.Event{contract, eventOn(event.Withdrawn, 2, receipts)}, onDay(2)},
		{"other newsletter", offers, []event.Event{unsubscribe}, onDay(2)},
		{"other newsletter after a consent", offers,
			[]event.Event{grantOn(1, offers), unsubscribe}, 0},
		{"other newsletter before a consent", offers,
			[]event.Event{unsubscribe, grantOn(3, offers)}, onDay(2)},
		// The record keeps only the second unsubscribe, but the first one denied the offers.
		{"other newsletter again with a consent", offers,
			[]event.Event{unsubscribe, eventOn(event.Withdrawn, 3, email), grantOn(3, offers)},
			onDay(3)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, r := f.permission(t, tt.permission), FoldHistory(tt.history, f.c)

			var got consent.Time
			run := func() { got = optedOutAt(p, r, Question{}, onDay(4)) }
			if allocs := testing.AllocsPerRun(1, run); got != tt.want || allocs != 0 {
				t.Errorf("OptedOutAt() = %v with %v allocations, want %v with none",
					got, allocs, tt.want)
			}
		})
	}
}
