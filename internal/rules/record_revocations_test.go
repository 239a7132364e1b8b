package rules

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Anna withdrew under one id and then revoked the withdrawal. Her older objection under a third id
// was never lifted and must still apply. An older sidecar can't detect that the revocation in the
// served record came from a linked id.
func TestBorrowedRevocationLiftsNothingElse(t *testing.T) {
	const name = "recommendations"
	w := newFixture(t, "purposes: {recommendations: {bases: [legitimate_interest], "+
		"assessment: LIA-1, notice_at_collection: true}}")
	tenant, p := &policy.Tenant{Names: w.c.Names}, w.permission(t, name)
	ev := func(kind event.Kind, day int) event.Event {
		return event.Event{
			Kind: kind, OccurredAt: onDay(day), Scope: event.Scope{Permissions: []string{name}},
		}
	}

	objected := FoldHistory([]event.Event{ev(event.Objected, 1)}, w.c)
	lifted := FoldHistory([]event.Event{ev(event.Withdrawn, 2), ev(event.ObjectionLifted, 3)}, w.c)
	served := EmptyRecord(w.c).linkedWith([]Record{lifted}, tenant)
	if d := Decide(p, served, Question{}, onDay(4)); !d.Allowed {
		t.Fatalf("Decide() after the revocation = DENY %v, want ALLOW", d.Reason)
	}

	if Decide(p, served.WithDenialsOf(objected, tenant), Question{}, onDay(4)).Allowed {
		t.Error("Decide() = ALLOW, want DENY because of the objection")
	}
}

// Overriding grounds are recorded under Anna's address, and she then objects. A sync later replays
// the same grounds under her customer number, which must not override the objection.
func TestReplayedGroundsKeepTheirTime(t *testing.T) {
	const name = "fraud"
	w := newFixture(t, "purposes: {fraud: {bases: [legitimate_interest], assessment: LIA-1, "+
		"notice_at_collection: true, overriding_grounds: theft, direct_marketing: false}}")
	grounds := func(day int, reference string) event.Event {
		e := eventOn(event.GroundsRecorded, day, name)
		e.Stamped, e.Evidence.Reference = true, reference
		return e
	}
	address := FoldHistory([]event.Event{grounds(1, "cases/1"), eventOn(event.Objected, 2, name)},
		w.c)

	for reference, want := range map[string]bool{"cases/1": false, "cases/2": true} {
		number := FoldHistory([]event.Event{grounds(3, reference)}, w.c)
		r := number.WithDenialsOf(address, &policy.Tenant{Names: w.c.Names})
		if d := Decide(w.permission(t, name), r, Question{}, onDay(4)); d.Allowed != want {
			t.Errorf("Decide() with overriding grounds %s = %v, want Allowed = %t",
				reference, d.Reason, want)
		}
	}

	// The record of an erased id is the same before and after its events are removed.
	erasure := eventOn(event.Erased, 5)
	with := FoldHistory([]event.Event{grounds(1, "cases/1"), erasure}, w.c)
	if without := FoldHistory([]event.Event{erasure}, w.c); !with.EqualFacts(without) {
		t.Errorf("FoldHistory(grounds, erasure) = %x, want the same facts as %x", with, without)
	}
}
