package consent

import "testing"

// Anna has withdrawn under one id, and taken that back. Her objection under a third id is older, and was
// never lifted. An older sidecar can't tell that the lifting in the served record is borrowed.
func TestBorrowedLiftingLiftsNothingElse(t *testing.T) {
	const name = "recommendations"
	w := newFixture(t, "purposes: {recommendations: {bases: [legitimate_interest], "+
		"assessment: LIA-1, notice_at_collection: true}}")
	tenant, p := &Tenant{Names: w.c.Names}, w.permission(t, name)
	event := func(kind EventKind, day int) Event {
		return Event{Kind: kind, OccurredAt: onDay(day), Scope: Scope{Permissions: []string{name}}}
	}

	objected := FoldHistory([]Event{event(Objected, 1)}, w.c)
	lifted := FoldHistory([]Event{event(Withdrawn, 2), event(ObjectionLifted, 3)}, w.c)
	served := EmptyRecord(w.c).LinkedWith([]Record{lifted}, tenant)
	if d := Decide(p, served, Question{}, onDay(4)); !d.Allowed {
		t.Fatalf("after the lifting: %v", d.Reason)
	}

	for by := FirstRules; by <= NewestRules; by++ {
		merged := served.Downgrade(by).WithDenialsOf(objected.Downgrade(by), tenant)
		if Decide(p, merged, Question{}, onDay(4)).Allowed {
			t.Errorf("a reader of rules %d loses the objection", by)
		}
	}
}
