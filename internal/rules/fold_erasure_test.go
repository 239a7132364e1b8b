package rules

import (
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/google/go-cmp/cmp"
)

func TestFoldLateKeepsNoTraceFromBeforeAnErasure(t *testing.T) {
	c := foldContext(t)
	history := []event.Event{globalEvent(20, event.Erased)}
	r := FoldHistory(history, c)
	for _, tt := range []struct {
		name string
		e    event.Event
		keep bool
	}{
		{"a fact", granted(10), false},
		{"a fact of the same time", granted(20), false},
		{"attributes", event.Event{Kind: event.AttributesSet, OccurredAt: 10,
			Attributes: event.Attributes{Relationship: event.RelationshipCustomer}}, false},
		{"a no", emailEvent(10, event.Withdrawn), true},
		{"a void grant", granted(10, preTicked), true},
		{"a revocation", globalEvent(10, event.ObjectionLifted), true},
		{"the erasure again", globalEvent(20, event.Erased), false},
		{"an earlier erasure", globalEvent(15, event.Erased), true},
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
	history := []event.Event{
		{Kind: event.Granted, OccurredAt: 10, Scope: event.Scope{Permissions: []string{email}}},
		{Kind: event.Granted, OccurredAt: 10, Scope: event.Scope{Permissions: []string{phone}}},
		{Kind: event.Used, OccurredAt: 20, Scope: event.Scope{Permissions: []string{email}}},
	}
	for name, tt := range map[string]struct {
		email, phone int64
		want         []consent.Time
	}{
		"by law": {0, 0, []consent.Time{
			0, consent.TimeOf(consent.Time(10).Std().AddDate(RetentionYears, 0, 0)), 0,
		}},
		"emails only": {3 * year, policy.ProofNotKept,
			[]consent.Time{20 + 3*year, 0, 20 + 3*year}},
		"a short time": {0, year, []consent.Time{0, 10 + year, 0}},
	} {
		pol := boundPolicy(t, []policy.Permission{
			{Name: email, Kind: event.KindEmail, DirectMarketing: true, KeepProofFor: tt.email},
			{Name: phone, Kind: event.KindPhone, DirectMarketing: true, KeepProofFor: tt.phone},
		})
		for i, effect := range ErasureEffects(history, globalEvent(30, event.Erased), pol) {
			if effect.RetainedUntil != tt.want[i] {
				t.Errorf("%s: ErasureEffects()[%d].RetainedUntil = %s, want %s",
					name, i, effect.RetainedUntil, tt.want[i])
			}
		}
	}
}

func TestErasureEffects(t *testing.T) {
	day := func(date string) consent.Time {
		d, err := time.Parse(time.DateOnly, date)
		if err != nil {
			t.Fatal(err)
		}
		return consent.TimeOf(d)
	}
	call := func(date string, kind event.Kind) event.Event {
		return withScope(emailEvent(day(date), kind),
			event.Scope{Permissions: []string{email, phone}})
	}
	history := []event.Event{
		call("2020-02-29", event.Granted),
		call("2021-05-01", event.Used),
		call("2023-05-01", event.Used),
		call("2020-03-01", event.Requested),
		emailEvent(day("2020-02-29"), event.Granted),
		call("2022-01-01", event.Withdrawn),
		call("2024-06-01", event.Granted),
		call("2024-07-01", event.Used),
		withScope(emailEvent(day("2023-01-01"), event.Used),
			event.Scope{Permissions: []string{"dropped/phone", "dropped/email"}}),
		withScope(emailEvent(day("2023-01-01"), event.Used),
			event.Scope{Permissions: []string{"dropped/email"}}),
		withScope(emailEvent(day("2023-01-01"), event.Used),
			event.Scope{Permissions: []string{"support/phone"}}),
	}
	erasure := globalEvent(day("2024-01-01"), event.Erased)
	pol := boundPolicy(t, []policy.Permission{
		{Name: phone, Kind: event.KindPhone, DirectMarketing: true},
		{Name: email, Kind: event.KindEmail, DirectMarketing: true},
		{Name: "support/phone", Kind: event.KindPhone},
	})
	want := []ErasureEffect{
		{RetainedUntil: day("2028-05-01")}, {RetainedUntil: day("2026-05-01")},
		{RetainedUntil: day("2028-05-01")}, {}, {}, {Folded: true}, {Folded: true}, {Folded: true},
		{RetainedUntil: day("2028-01-01")}, {}, {},
	}
	if diff := cmp.Diff(want, ErasureEffects(history, erasure, pol)); diff != "" {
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
	history := []event.Event{globalEvent(20, event.Erased), again}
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
	p.Bases, p.ErasureExemption = []consent.Basis{consent.BasisLegitimateInterest}, "legal claims"
	p.NoticeAtCollect, p.Assessment, p.Relationships = true, "LIA", 1<<event.RelationshipCustomer
	history := []event.Event{
		attributesOn(1, customer), eventOn(event.Erased, 3), attributesOn(5, customer),
	}
	for want, later := range map[consent.Reason][]event.Event{
		consent.ReasonNoRelationship: nil, consent.ReasonLegitimateInterest: {soldOn(6, 7)},
	} {
		r := FoldHistory(append(history, later...), genContext)
		if d := Decide(p, r, Question{}, onDay(8)); d.Reason != want {
			t.Errorf("Decide() after events %+v = %+v, want %s", later, d, want)
		}
	}
}

// boundPolicy returns a policy with the given permissions, each of which must have a channel.
func boundPolicy(t *testing.T, permissions []policy.Permission) *policy.Policy {
	t.Helper()
	for i := range permissions {
		p := &permissions[i]
		p.Purpose, p.Channel = event.SplitPermission(p.Name)
	}

	bound, _, err := (&policy.Policy{Permissions: permissions}).Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return bound
}
