package consent

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestFoldLateKeepsNoTraceFromBeforeAnErasure(t *testing.T) {
	c := foldContext(t)
	history := []Event{globalEvent(20, Erased)}
	r := FoldHistory(history, c)
	for _, tt := range []struct {
		name string
		e    Event
		keep bool
	}{
		{"a fact", granted(10), false},
		{"a fact of the same time", granted(20), false},
		{"attributes", Event{Kind: AttributesSet, OccurredAt: 10,
			Attributes: Attributes{Relationship: RelationshipCustomer}}, false},
		{"a no", emailEvent(10, Withdrawn), true},
		{"a void grant", granted(10, preTicked), true},
		{"a revocation", globalEvent(10, ObjectionLifted), true},
		{"the erasure again", globalEvent(20, Erased), false},
		{"an earlier erasure", globalEvent(15, Erased), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if _, _, keep := FoldLate(r, history, tt.e, c); keep != tt.keep {
				t.Errorf("FoldLate() keep = %v, want %v", keep, tt.keep)
			}
		})
	}
}

// TestKeepProofFor erases consents under policies with different retention periods for proof.
func TestKeepProofFor(t *testing.T) {
	const year = 365 * 24 * 3600 * 1000
	history := []Event{
		{Kind: Granted, OccurredAt: 10, Scope: Scope{Permissions: []string{email}}},
		{Kind: Granted, OccurredAt: 10, Scope: Scope{Permissions: []string{phone}}},
		{Kind: Used, OccurredAt: 20, Scope: Scope{Permissions: []string{email}}},
	}
	for name, tt := range map[string]struct {
		email, phone int64
		want         []Time
	}{
		"by law":       {0, 0, []Time{0, TimeOf(Time(10).Std().AddDate(RetentionYears, 0, 0)), 0}},
		"emails only":  {3 * year, ProofNotKept, []Time{20 + 3*year, 0, 20 + 3*year}},
		"a short time": {0, year, []Time{0, 10 + year, 0}},
	} {
		policy := &Policy{Permissions: []Permission{
			{Name: email, Kind: KindEmail, DirectMarketing: true, KeepProofFor: tt.email},
			{Name: phone, Kind: KindPhone, DirectMarketing: true, KeepProofFor: tt.phone},
		}}
		policy.index()
		for i, effect := range ErasureEffects(history, globalEvent(30, Erased), policy) {
			if effect.RetainedUntil != tt.want[i] {
				t.Errorf("%s: ErasureEffects()[%d].RetainedUntil = %s, want %s",
					name, i, effect.RetainedUntil, tt.want[i])
			}
		}
	}
}

func TestErasureEffects(t *testing.T) {
	day := func(date string) Time {
		d, err := time.Parse(time.DateOnly, date)
		if err != nil {
			t.Fatal(err)
		}
		return TimeOf(d)
	}
	call := func(date string, kind EventKind) Event {
		return withScope(emailEvent(day(date), kind), Scope{Permissions: []string{email, phone}})
	}
	history := []Event{
		call("2020-02-29", Granted),
		call("2021-05-01", Used),
		call("2023-05-01", Used),
		call("2020-03-01", Requested),
		emailEvent(day("2020-02-29"), Granted),
		call("2022-01-01", Withdrawn),
		call("2024-06-01", Granted),
		call("2024-07-01", Used),
		withScope(emailEvent(day("2023-01-01"), Used),
			Scope{Permissions: []string{"dropped/phone", "dropped/email"}}),
		withScope(emailEvent(day("2023-01-01"), Used),
			Scope{Permissions: []string{"dropped/email"}}),
		withScope(emailEvent(day("2023-01-01"), Used),
			Scope{Permissions: []string{"support/phone"}}),
	}
	erasure := globalEvent(day("2024-01-01"), Erased)
	policy := &Policy{
		Permissions: []Permission{{Name: phone, Kind: KindPhone, DirectMarketing: true},
			{Name: email, Kind: KindEmail, DirectMarketing: true},
			{Name: "support/phone", Kind: KindPhone}},
	}
	policy.index()
	want := []ErasureEffect{
		{RetainedUntil: day("2028-05-01")}, {RetainedUntil: day("2026-05-01")},
		{RetainedUntil: day("2028-05-01")}, {}, {}, {Folded: true}, {Folded: true}, {Folded: true},
		{RetainedUntil: day("2028-01-01")}, {}, {},
	}
	if diff := cmp.Diff(want, ErasureEffects(history, erasure, policy)); diff != "" {
		t.Errorf("ErasureEffects() mismatch (-want +got):\n%s", diff)
	}
	for i, effect := range ErasureEffects(history, erasure, nil) {
		if effect.RetainedUntil != 0 {
			t.Errorf("ErasureEffects(nil policy)[%d].RetainedUntil = %v, want 0",
				i, effect.RetainedUntil)
		}
	}
}

// TestReplayOfErasedConsent records a form without its date after an erasure. A late event then
// shows that the form predates the erasure.
func TestReplayOfErasedConsent(t *testing.T) {
	c := foldContext(t)
	first, again := granted(10), granted(30)
	again.Stamped, again.Evidence = true, first.Evidence
	history := []Event{globalEvent(20, Erased), again}
	r, _, keep := FoldLate(FoldHistory(history, c), history, first, c)
	if r.grantCount() != 0 || keep {
		t.Errorf("FoldLate() = %d grants, keep %v, want 0, false", r.grantCount(), keep)
	}
}

// TestReplayedRelationshipAfterErasure replays a customer's attributes after an erasure. The
// attributes must not allow anything until the next sale, even if the policy exempts the purpose
// from erasure.
func TestReplayedRelationshipAfterErasure(t *testing.T) {
	p := boundPermission(genContext.Names, "crm")
	p.Bases, p.ErasureExemption = []Basis{BasisLegitimateInterest}, "legal claims"
	p.NoticeAtCollect, p.Assessment, p.Relationships = true, "LIA", 1<<RelationshipCustomer
	history := []Event{attributesOn(1, customer), eventOn(Erased, 3), attributesOn(5, customer)}
	for want, later := range map[Reason][]Event{
		ReasonNoRelationship: nil, ReasonLegitimateInterest: {soldOn(6, 7)},
	} {
		r := FoldHistory(append(history, later...), genContext)
		if d := Decide(p, r, Question{}, onDay(8)); d.Reason != want {
			t.Errorf("Decide() after events %+v = %+v, want %s", later, d, want)
		}
	}
}
