package rules

import (
	"encoding/binary"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testbaseline"
	"github.com/consentd/consentd/internal/test/testparallel"
)

// decideCase is a benchmark input for Decide.
type decideCase struct {
	name string
	p    *policy.Permission
	r    Record
	q    Question
	now  consent.Time
	want consent.Reason
}

// decideCases returns an ALLOW, a DENY, and the worst case. In the worst case, the record has every
// kind of mark, consent falls through, and only the last of many bases matches.
func decideCases(tb testing.TB) []decideCase {
	tb.Helper()
	w := newFixture(tb, rowsPolicy)
	email, worst := w.permission(tb, "newsletter/email"), *w.permission(tb, "newsletter/post")
	worst.Bases = []consent.Basis{
		consent.BasisConsent, consent.BasisExistingCustomer, consent.BasisLegitimateInterest,
		consent.BasisPresumedConsent, consent.BasisContract, consent.BasisLegalObligation,
		consent.BasisVitalInterest,
	}
	worst.ProofRequired, worst.OverridingGround, worst.TerminalEquipment, worst.StrictlyNecessary =
		true, "fraud", true, true
	usual := FoldHistory([]event.Event{
		attributesOn(1, customer), grantOn(2, "newsletter/email"),
		eventOn(event.Confirmed, 3, "newsletter/email"), grantOn(4, "newsletter/phone"),
		grantOn(5, "offers/email"), grantOn(6, "ads"),
	}, w.c)
	loaded := FoldHistory([]event.Event{
		eventOn(event.Erased, 1), eventOn(event.Unsuppressed, 2),
		objectionOn(3, event.ObjectionUnclear), liftOn(5), eventOn(event.Undeliverable, 6),
		eventOn(event.Deliverable, 7), eventOn(event.GroundsRecorded, 10),
		grantOn(11, "newsletter/post", noProof), grantOn(12, "newsletter/email"),
		grantOn(13, "offers/email"), eventOn(event.Withdrawn, 14, "ads"),
		eventOn(event.Refused, 15, "health"), eventOn(event.Invalidated, 16, "mixed"),
		attributesOn(17, born(1980, 1, 1)), attributesOn(18, contract),
	}, w.c)
	worst.Prepare(decisions)
	return []decideCase{
		{"allow", email, usual, Question{}, onDay(30), consent.ReasonConsent},
		{"deny", w.permission(tb, "mixed"), usual, Question{}, onDay(30), consent.ReasonNoConsent},
		{"unknown", email, nil, Question{}, onDay(30), consent.ReasonNoConsent},
		{"worst", &worst, loaded, business, onDay(30), consent.ReasonVitalInterest},
	}
}

// TestDecideAllocatesNothing guards the hot path.
func TestDecideAllocatesNothing(t *testing.T) {
	for _, a := range decideCases(t) {
		if d := Decide(a.p, a.r, a.q, a.now); d.Reason != a.want {
			t.Errorf("%s: Decide() = %v, want %v", a.name, d, a.want)
		}
		if n := testing.AllocsPerRun(100, func() { Decide(a.p, a.r, a.q, a.now) }); n != 0 {
			t.Errorf("%s: Decide() allocated %v times, want 0", a.name, n)
		}
	}
}

// BenchmarkDecide includes a Go map lookup as the baseline for bench/guard.
func BenchmarkDecide(b *testing.B) {
	b.Run("map", testbaseline.MapHit)
	for _, a := range decideCases(b) {
		b.Run(a.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				Decide(a.p, a.r, a.q, a.now)
			}
		})
	}
}

// BenchmarkParallelDecide measures contention between concurrent Decide calls.
func BenchmarkParallelDecide(b *testing.B) {
	a := decideCases(b)[0]
	testparallel.Contention(b, func() func(int) {
		return func(int) {
			if !Decide(a.p, a.r, a.q, a.now).Allowed {
				b.Error("Decide() = DENY, want ALLOW")
			}
		}
	})
}

// FuzzDecide evaluates arbitrary valid records. Decide and Explain must not panic, and must agree
// with each other and with BatchDecider.
func FuzzDecide(f *testing.F) {
	w := newFixture(f, rowsPolicy)
	for _, tt := range ruleCases() {
		var data []byte
		for _, word := range FoldHistory(tt.history, w.c) {
			data = binary.LittleEndian.AppendUint64(data, word)
		}
		f.Add(data, int64(tt.now))
	}
	f.Fuzz(func(t *testing.T, data []byte, now int64) {
		var r Record
		for ; len(data) >= 8; data = data[8:] {
			r = append(r, binary.LittleEndian.Uint64(data))
		}
		if r.Validate() != nil {
			return
		}
		for i := range w.policy.Permissions {
			p := &w.policy.Permissions[i]
			d := Decide(p, r, business, consent.Time(now))
			e := Explain(p, r, business, consent.Time(now))
			var s BatchDecider
			s.Reset(p, business)
			first, second := s.Decide(r, consent.Time(now)), s.Decide(r, consent.Time(now))
			if first != d || second != d {
				t.Fatalf("%s: two BatchDecider.Decide() calls = %v, %v, want %v from both",
					p.Name, first, second, d)
			}
			if allowed, reason, _ := decisionOf(e); allowed != d.Allowed ||
				reason != d.Reason {
				t.Fatalf("%s: Explain() steps imply reason %v, want decision %v", p.Name, reason, d)
			}
		}
	})
}

// TestConsentLifecycle follows a new address through consent, objection, withdrawal and erasure.
func TestConsentLifecycle(t *testing.T) {
	const email = "newsletter/email"
	w := newFixture(t, rowsPolicy)
	p := w.permission(t, email)
	added := eventOn(event.EvidenceAdded, 2, email)
	added.Evidence, added.GrantAt = proof, onDay(1)
	var r Record
	for _, step := range []struct {
		name string
		e    event.Event
		want consent.Reason
	}{
		{"a grant without proof", grantOn(1, email, noProof), consent.ReasonUnproven},
		{"its proof is added", added, consent.ReasonUnconfirmed},
		{"it is confirmed", eventOn(event.Confirmed, 3, email), consent.ReasonConsent},
		{"an unclear objection", objectionOn(4, event.ObjectionUnclear),
			consent.ReasonObjectedMarketing},
		{"a new grant", grantOn(5, email), consent.ReasonObjectedMarketing},
		{"which is confirmed", eventOn(event.Confirmed, 6, email), consent.ReasonConsent},
		{"everything is withdrawn, so that the objection stands again", eventOn(event.Withdrawn, 7),
			consent.ReasonObjectedMarketing},
		{"erasure", eventOn(event.Erased, 8), consent.ReasonErased},
	} {
		r, _ = Fold(r, step.e, w.c)
		if d := Decide(p, r, Question{}, step.e.OccurredAt); d.Reason != step.want {
			t.Fatalf("step %q: Decide().Reason = %v, want %v", step.name, d.Reason, step.want)
		}
	}
}

func TestObligations(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	tests := []struct {
		name, permission string
		history          []event.Event
		q                Question
		now              consent.Time
		want             consent.Obligations
	}{
		{"calls are logged", "newsletter/phone", []event.Event{grantOn(1, "newsletter/phone")},
			Question{}, onDay(2), consent.LogUse},
		{"uses keep a consent awake", "offers/email", []event.Event{grantOn(1, "offers/email")},
			Question{}, onDay(2), consent.LogUse},
		{"existing customers see how to object", "newsletter/email",
			[]event.Event{attributesOn(1, customer)}, similar, onDay(2), consent.ShowOptOut},
		{"a denial asks for nothing", "newsletter/phone", nil, Question{}, onDay(2), 0},
		{"nothing is owed for letters", "newsletter/post", []event.Event{attributesOn(1, customer)},
			Question{}, onDay(2), 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if d := Decide(w.permission(t, tt.permission),
				FoldHistory(tt.history, w.c), tt.q, tt.now); d.Obligations != tt.want {
				t.Errorf("Decide().Obligations = %b (decision %v), want %b",
					d.Obligations, d, tt.want)
			}
		})
	}
}

// TestStateOfALaterVersion checks that an unknown state allows nothing.
func TestStateOfALaterVersion(t *testing.T) {
	e := evaluation{
		table: decisions, byPolicy: &decisions.byBasis,
		permission: &policy.Permission{Bases: []consent.Basis{consent.BasisConsent}},
		consent:    Consent{State: StateInvalidated + 1},
	}
	e.classify()
	if w := e.evaluateBasis(consent.BasisConsent); w != ruleNoBasis {
		t.Errorf("evaluateBasis() with an unknown consent state = row %s, want row 36",
			e.table.rules[w].number)
	}
}
