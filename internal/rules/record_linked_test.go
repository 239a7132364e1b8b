package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

// TestLinkedDenials checks that LinkedDenials returns the blocking events that a linked id adds to
// the subject's own.
func TestLinkedDenials(t *testing.T) {
	tenant := genTenant(true)
	erasedOn := func(n int) event.Event { return globalEvent(onDay(n), event.Erased) }
	suppressedOn := func(n int) event.Event { return globalEvent(onDay(n), event.Suppressed) }
	yes := true
	refusedOn := func(n int) event.Event {
		return attributesOn(n, event.Attributes{GuardianAuthorised: new(bool)})
	}
	post := event.Scope{Purposes: []string{"newsletter"}}
	tests := []struct {
		name       string
		own, other []event.Event
		want       []event.Event
	}{
		{
			name: "none", own: []event.Event{eventOn(event.Withdrawn, 1, email)},
			other: []event.Event{grantOn(2, email)},
		},
		{
			name: "a withdrawal", own: []event.Event{grantOn(1, email)},
			other: []event.Event{eventOn(event.Withdrawn, 2, email)},
			want:  []event.Event{eventOn(event.Withdrawn, 2, email)},
		},
		{
			name:  "the subject said it later itself",
			own:   []event.Event{eventOn(event.Withdrawn, 3, email)},
			other: []event.Event{eventOn(event.Withdrawn, 2, email)},
		},
		{
			name: "an erasure", own: []event.Event{grantOn(1, email)},
			other: []event.Event{erasedOn(2)},
			want:  []event.Event{erasedOn(2)},
		},
		{
			name:  "an erasure, and a later withdrawal from everything",
			other: []event.Event{erasedOn(2), eventOn(event.Withdrawn, 3)},
			want:  []event.Event{erasedOn(2), eventOn(event.Withdrawn, 3)},
		},
		{
			name:  "an erasure, and a later suppression",
			other: []event.Event{erasedOn(2), suppressedOn(3)},
			want:  []event.Event{erasedOn(2), suppressedOn(3)},
		},
		{
			name: "erasures of both", own: []event.Event{erasedOn(3)},
			other: []event.Event{erasedOn(2)},
			want:  []event.Event{erasedOn(2)},
		},
		{
			name: "objections to each kind of processing",
			other: []event.Event{
				withScope(objectionOn(1, event.ObjectionMarketing), post),
				objectionOn(2, event.ObjectionProcessing, email),
				objectionOn(3, event.ObjectionProfiling),
			},
			want: []event.Event{
				withScope(objectionOn(1, event.ObjectionMarketing), post),
				objectionOn(2, event.ObjectionProcessing, email),
				objectionOn(3, event.ObjectionProfiling),
			},
		},
		{
			name: "an objection that the subject lifted", own: []event.Event{liftOn(3)},
			other: []event.Event{objectionOn(2, event.ObjectionMarketing, email)},
		},
		{
			name: "a guardian's no",
			other: []event.Event{
				refusedOn(1), withScope(refusedOn(2), event.Scope{Permissions: []string{email}}),
			},
			want: []event.Event{refusedOn(2)},
		},
		{
			name: "a guardian's no to a permission, and an erasure",
			other: []event.Event{
				withScope(refusedOn(1), event.Scope{Permissions: []string{email}}), erasedOn(2),
			},
			want: []event.Event{
				erasedOn(2), withScope(refusedOn(1), event.Scope{Permissions: []string{email}}),
			},
		},
		{
			name:  "a guardian authorised later",
			own:   []event.Event{attributesOn(3, event.Attributes{GuardianAuthorised: &yes})},
			other: []event.Event{refusedOn(2)},
		},
		{
			name: "what counts for the person, and what concerns one id alone",
			other: []event.Event{
				suppressedOn(1), globalEvent(onDay(2), event.Restricted),
				eventOn(event.Refused, 3, email), eventOn(event.Undeliverable, 4),
				eventOn(event.Invalidated, 5),
			},
			want: []event.Event{
				eventOn(event.Refused, 3, email), suppressedOn(1),
				globalEvent(onDay(2), event.Restricted),
			},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := genContext
			own := FoldHistory(tt.own, c)
			linked := own.WithDenialsOf(FoldHistory(tt.other, c), tenant).LinkedDenials(own, tenant)
			if diff := cmp.Diff(tt.want, linked, cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("LinkedDenials() mismatch (-want +got):\n%s", diff)
			}
			for _, e := range linked {
				if !e.CountsForLinked() {
					t.Errorf("CountsForLinked() for a %v event = false, want true", e.Kind)
				}
			}
		})
	}
}

// TestLinkedDenialsAreComplete checks that if LinkedDenials returns nothing, merging the linked
// id's blocking events doesn't change the decision.
func TestLinkedDenialsAreComplete(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		tenant := genTenant(true)
		for range historiesPerCheck {
			s := drawScenario(t)
			own := FoldHistory(s.history, genContext)
			other := FoldHistory(withOtherForms(drawScenarioHistory(t, s.p)), genContext)
			if other.ErasedAt() != 0 && s.p.ErasureExemption != "" {
				continue // a simultaneous opt-out looks like the erasure; see denialApplies
			}
			served := own.WithDenialsOf(other, tenant)
			linked := served.LinkedDenials(own, tenant)
			if other.hasLimits() {
				continue
			}
			alone, with := Decide(s.p, own, s.q, s.now), Decide(s.p, served, s.q, s.now)
			if len(linked) == 0 && alone != with {
				t.Fatalf("the decision changed from %+v to %+v after linking %v, but "+
					"LinkedDenials() is empty, want at least one event", alone, with, other)
			}
			if slices.ContainsFunc(linked,
				func(e event.Event) bool { return !e.CountsForLinked() }) {
				t.Fatalf("LinkedDenials() = %+v, want only events that apply to linked ids", linked)
			}
		}
	})
}

// TestMergedRecords splits a person's history over two ids and merges the records. No consent may
// outlast a withdrawal or refusal in either part.
func TestMergedRecords(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		for range historiesPerCheck {
			s := drawScenario(t)
			var parts [2][]event.Event
			for _, e := range s.history {
				part := rapid.IntRange(0, 1).Draw(t, "recorded under")
				parts[part] = append(parts[part], e)
			}
			first := FoldHistory(drawUndated(t, parts[0]), genContext)
			second := FoldHistory(drawUndated(t, parts[1]), genContext)
			merged := first.Merge(second, genContext.Names)
			if err := merged.Validate(); len(merged) > 0 && err != nil {
				t.Fatalf("Merge(%x, %x) = %x, want a valid record: %v", first, second, merged, err)
			}
			for _, denial := range s.history {
				if denial.Kind != event.Withdrawn && denial.Kind != event.Refused ||
					!refCovers(denial, s.p) {
					continue
				}
				if c := merged.Consent(s.p); c.State == StateGiven && c.Since <= denial.OccurredAt {
					t.Fatalf("Consent() after merging opt-out %+v = %+v, want the earlier consent "+
						"to be ended", denial, c)
				}
			}
		}
	})
}

// TestMergeOfDatedConsent merges a consent with an undated copy from an imported list. Only the
// dated consent must remain.
func TestMergeOfDatedConsent(t *testing.T) {
	dated := event.Event{
		Kind: event.Granted, OccurredAt: genStart, Scope: event.Scope{Permissions: []string{email}},
	}
	listed := dated
	listed.Undated = true
	first := FoldHistory([]event.Event{dated}, genContext)
	second := FoldHistory([]event.Event{listed}, genContext)
	for _, merged := range []Record{
		first.Merge(second, genContext.Names), second.Merge(first, genContext.Names),
	} {
		if merged.Validate() != nil || merged.grantCount() != 1 || !merged.EqualFacts(first) {
			t.Errorf("Merge() = %x, want %x", merged, first)
		}
	}
}

// TestMergeOfLimitedConsent merges a consent with a copy that has an expiry. Only the expiring
// consent must remain.
func TestMergeOfLimitedConsent(t *testing.T) {
	limited := FoldHistory([]event.Event{granted(genStart, until(genStart+9))}, genContext)
	endless := FoldHistory([]event.Event{granted(genStart)}, genContext)
	for _, merged := range []Record{
		limited.Merge(endless, genContext.Names), endless.Merge(limited, genContext.Names),
	} {
		if merged.Validate() != nil || !merged.EqualFacts(limited) {
			t.Errorf("Merge() = %x, want %x", merged, limited)
		}
	}
}

// TestMergeWithEmptyOrSameRecord checks that merging with an empty record changes nothing.
func TestMergeWithEmptyOrSameRecord(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r := s.record()
		for _, merged := range []Record{r.Merge(nil, genContext.Names),
			Record(nil).Merge(r, genContext.Names)} {
			if Decide(s.p, merged, s.q, s.now) != s.decide() {
				t.Fatalf("Merge() of %x and an empty record = %x, want a record with the same "+
					"decision", r, merged)
			}
		}
		again := r.Merge(r, genContext.Names)
		if d := Decide(s.p, again, s.q, s.now); d.Allowed && !s.decide().Allowed {
			t.Fatalf("Decide() after merging record %x with itself = ALLOW, want DENY", r)
		}
	})
}

// TestMergeOfOldFacts merges two records, one of which has facts that may predate a blocking event
// in the other.
func TestMergeOfOldFacts(t *testing.T) {
	const first, second, third = consent.Time(1_100_000_000_000), consent.Time(1_200_000_000_000),
		consent.Time(1_300_000_000_000)
	tenant, name := genTenant(true), genPermissions[0]
	p := tenant.Policy.Permission(name)
	fold := func(e event.Event) Record { return FoldHistory([]event.Event{e}, genContext) }
	merge := func(a, b event.Event) []Record {
		return []Record{fold(a).Merge(fold(b), tenant.Names), fold(b).Merge(fold(a), tenant.Names)}
	}

	imported := event.Event{Kind: event.Granted, OccurredAt: third, Undated: true,
		Scope: event.Scope{Permissions: []string{name}}}
	for _, kind := range []event.Kind{
		event.Withdrawn, event.Refused, event.Objected, event.Suppressed, event.Erased,
	} {
		for _, merged := range merge(imported, event.Event{Kind: kind, OccurredAt: second}) {
			if merged.Consent(p).State == StateGiven {
				t.Errorf("Consent().State after merging an undated consent with a %s event = "+
					"StateGiven, want another state", kind)
			}
		}
	}

	country := "DE"
	customer := event.Event{Kind: event.AttributesSet, OccurredAt: first,
		Attributes: event.Attributes{Relationship: event.RelationshipCustomer}}
	newer := event.Event{
		Kind: event.AttributesSet, OccurredAt: third,
		Attributes: event.Attributes{Country: &country},
	}
	erasure := fold(event.Event{Kind: event.Erased, OccurredAt: second})
	interested := *p
	interested.Bases = []consent.Basis{consent.BasisLegitimateInterest}
	interested.NoticeAtCollect = true
	interested.Assessment, interested.Relationships = "LIA", 1<<event.RelationshipCustomer
	for _, merged := range merge(customer, newer) {
		now := third + 1
		if d := Decide(&interested, merged, Question{}, now); !d.Allowed {
			t.Errorf("Decide() for a customer after Merge() = %+v, want ALLOW", d)
		}
		merged = merged.WithDenialsOf(erasure, tenant)
		if d := Decide(&interested, merged, Question{}, now); d.Allowed {
			t.Errorf("Decide() with attributes that predate an alias's erasure = %+v, want DENY", d)
		}
	}
}
