package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestBatchDeciderMatchesDecide checks that BatchDecider matches Decide for each subject,
// regardless of the earlier subjects in the batch.
func TestBatchDeciderMatchesDecide(t *testing.T) { testrapid.Check(t, compareBatchDecider) }

func FuzzBatchDecider(f *testing.F) { f.Fuzz(rapid.MakeFuzz(compareBatchDecider)) }

func compareBatchDecider(t *rapid.T) {
	p, q := drawPermission(t), drawQuestion(t)
	if rapid.Bool().Draw(t, "consent alone decides") {
		plain := genBound(p.Name)
		plain.Bases = []consent.Basis{consent.BasisConsent}
		plain.SpecialCategory = oneIn(t, 4, "special")
		drawConsentTerms(t, plain)
		p = plain
	}
	q.Signal = drawSignal(t)
	var batch BatchDecider
	batch.Reset(p, q)
	for range rapid.IntRange(1, 60).Draw(t, "subjects") {
		r, now := FoldHistory(drawSubjectHistory(t, p), genContext), drawNow(t)
		if got, want := batch.Decide(r, now), Decide(p, r, q, now); got != want {
			t.Fatalf("BatchDecider.Decide(%x, %d) = %+v, want %+v\npermission: %+v",
				[]uint64(r), now, got, want, p)
		}
	}
}

// drawSubjectHistory generates a random history for one subject of a batch, such as a confirmed
// grant, attributes only, a few events, or no events.
func drawSubjectHistory(t *rapid.T, p *policy.Permission) []event.Event {
	at := genStart + consent.Time(rapid.Int64Range(0, 10).Draw(t, "day"))*genDay
	granted := func(at consent.Time) event.Event {
		return drawScenarioEvent(t, p, []event.Kind{event.Granted}, at)
	}
	confirmed := event.Event{
		Kind: event.Confirmed, Scope: event.Scope{Permissions: []string{p.Name}},
	}
	confirmed.OccurredAt = at + consent.Time(rapid.SampledFrom([]int64{1, 2, 9}).
		Draw(t, "confirmed after"))*genDay
	switch rapid.IntRange(0, 8).Draw(t, "life") {
	case 0:
		return nil
	case 1, 2:
		return []event.Event{drawScenarioEvent(t, p, genEventKinds, at)}
	case 3:
		return []event.Event{granted(at)}
	case 4, 5:
		return []event.Event{granted(at), confirmed}
	case 6:
		return []event.Event{granted(at), confirmed, granted(confirmed.OccurredAt + genDay)}
	case 7:
		return []event.Event{drawScenarioEvent(t, p, []event.Kind{event.AttributesSet}, at)}
	default:
		return []event.Event{granted(at), confirmed,
			drawScenarioEvent(t, p, genEventKinds, confirmed.OccurredAt+genDay)}
	}
}

// TestBatchDeciderWithin checks that BatchDecider matches DecideWithin for each subject.
func TestBatchDeciderWithin(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		p, q := drawPermission(t), drawQuestion(t)
		var batch BatchDecider
		batch.Reset(p, q)
		for range rapid.IntRange(1, 30).Draw(t, "subjects") {
			r, from := FoldHistory(drawSubjectHistory(t, p), genContext), drawNow(t)
			now := Interval{from, from + drawClockDifference(t)}
			if got, want := batch.DecideWithin(r, now), DecideWithin(p, r, q, now); got != want {
				t.Fatalf("BatchDecider.DecideWithin(%x, %v) = %+v, want %+v\npermission: %+v",
					[]uint64(r), now, got, want, p)
			}
		}
	})
}

// TestBatchDeciderKeepsCustomersApart evaluates an unknown subject, and then a subject who refused
// email for another purpose. The reasons must differ, because under the existing-customer basis
// that refusal applies to the whole address.
func TestBatchDeciderKeepsCustomersApart(t *testing.T) {
	p := genBound("newsletter/email")
	p.Bases, p.DirectMarketing = []consent.Basis{consent.BasisExistingCustomer}, true
	ads := genContext.Names.ID(event.PurposeName, "ads")
	p.SameAddress = []policy.ScopeID{{ID: ads, PurposeID: ads}}
	refused := event.Event{Kind: event.Refused, Scope: event.Scope{Purposes: []string{"ads"}}}
	refused.OccurredAt = genStart
	var batch BatchDecider
	batch.Reset(p, Question{})
	for _, history := range [][]event.Event{nil, {refused}} {
		r, now := FoldHistory(history, genContext), genStart+genDay
		if got, want := batch.Decide(r, now), Decide(p, r, Question{}, now); got != want {
			t.Errorf("BatchDecider.Decide() after %d events = %+v, want %+v",
				len(history), got, want)
		}
	}
}

// TestBatchDeciderSeesErasureOfOtherID evaluates an unknown subject, and then a subject whose
// record holds only the erasure of an alias. The suppression implied by the erasure has been
// lifted.
func TestBatchDeciderSeesErasureOfOtherID(t *testing.T) {
	w := newFixture(t, `
format: 1
purposes:
  tips: {direct_marketing: true, bases: [legitimate_interest], assessment: a, notice_at_collection: true,
    channels: {post: }}
`)
	p := w.permission(t, "tips/post")
	alias := FoldHistory(
		[]event.Event{
			globalEvent(onDay(1), event.Erased), globalEvent(onDay(2), event.Unsuppressed),
		}, w.c)
	erased := Record(nil).WithDenialsOf(alias, &policy.Tenant{Names: w.c.Names, Policy: w.policy})

	var batch BatchDecider
	batch.Reset(p, Question{})
	if !batch.Decide(nil, onDay(3)).Allowed {
		t.Fatal("BatchDecider.Decide(unknown subject) = DENY, want ALLOW")
	}
	if got := batch.Decide(erased, onDay(3)); got.Allowed {
		t.Errorf("BatchDecider.Decide(subject with an erased alias) = %+v, want DENY (Decide "+
			"returns %+v)", got, Decide(p, erased, Question{}, onDay(3)))
	}
}

// Decide is DecideWithin for an exact time.
func (d *BatchDecider) Decide(r Record, now consent.Time) consent.Decision {
	return d.DecideWithin(r, Instant(now))
}
