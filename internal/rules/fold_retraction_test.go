package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

const retractionPolicy = `
purposes:
  newsletter:
    direct_marketing: true
    channels: {email: {bases: [consent]}, phone: {bases: [consent]}}
`

// retractionOf returns an event that retracts another one.
func retractionOf(at consent.Time, e event.Event) event.Event {
	return event.Event{
		Kind: event.Retracted, OccurredAt: at,
		Retraction: event.Retraction{Of: e.ID(), Reason: "another Anna", Author: "service desk"},
	}
}

// drawRetractions appends retractions of random events, including other retractions. It also
// returns the events that remain in effect.
func drawRetractions(
	t *rapid.T, events []event.Event, of func(event.Event) bool,
) (with, counting []event.Event) {
	with = events
	at := events[len(events)-1].OccurredAt
	named := map[int][]int{}
	for range rapid.IntRange(1, 5).Draw(t, "retractions") {
		i := rapid.IntRange(0, len(with)-1).Draw(t, "retracted")
		if !of(with[i]) {
			continue
		}
		at++
		named[i] = append(named[i], len(with))
		with = append(with, retractionOf(at, with[i]))
	}
	// Iterate backwards, because each retraction comes after the event that it retracts.
	counts := make([]bool, len(with))
	for i := len(with) - 1; i >= 0; i-- {
		counts[i] = true
		for _, retraction := range named[i] {
			counts[i] = counts[i] && !counts[retraction]
		}
	}
	for i, e := range with {
		if counts[i] && e.Kind != event.Retracted {
			counting = append(counting, e)
		}
	}
	return with, counting
}

// TestRetractedEventsHaveNoEffect checks that a history with retractions folds to the same record
// as that history without the retractions and their targets. The only difference is the marker that
// a retracted erasure leaves.
func TestRetractedEventsHaveNoEffect(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		events, counting := drawRetractions(t, drawHistory(t),
			func(event.Event) bool { return true })
		want := FoldHistory(counting, c)
		got := FoldHistory(rapid.Permutation(events).Draw(t, "order"), c)
		if err := got.Validate(); err != nil {
			t.Fatal(err)
		}
		facts := got.facts()
		got = append(got[:len(got)-len(facts)], slices.DeleteFunc(facts, func(word uint64) bool {
			return word&^uint64(event.MaxTime) == factKey(factSubject, erasureRetracted)
		})...)
		if !want.EqualForDecisions(got) {
			diff := cmp.Diff(want.Expand(c.Names), got.Expand(c.Names))
			t.Fatalf("FoldHistory() with retractions mismatch (-want +got):\n%s", diff)
		}
	})
}

// TestRetractionsArriveInAnyOrder writes events and retractions in random order, the way the store
// does. It never retracts erasures, which delete events that arrived earlier, or guardian answers,
// whose events an erasure rewrites.
func TestRetractionsArriveInAnyOrder(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		events, counting := drawRetractions(t, drawHistory(t), func(e event.Event) bool {
			return e.Kind != event.Erased && e.Attributes.GuardianAuthorised == nil
		})
		l := testLedger{c: c}
		for _, e := range rapid.Permutation(events).Draw(t, "arrival") {
			before := l.record
			effect := l.write(e)
			grantedAgain := effect == event.Superseded && isGrantedLater(&e, l.record, c.Names)
			changed := !before.EqualForDecisions(l.record)
			if changed != (effect == event.Applied) && !grantedAgain || effect == 0 {
				t.Fatalf("write(%v at %d) = effect %d, record changed = %v, want a nonzero effect "+
					"that is Applied if and only if it changed",
					e.Kind, e.OccurredAt, effect, changed)
			}
		}
		if want := FoldHistory(l.remembered(counting), c); !want.EqualForDecisions(l.record) {
			diff := cmp.Diff(want.Expand(c.Names), l.record.Expand(c.Names))
			t.Fatalf("record mismatch after out-of-order retractions (-want +got):\n%s", diff)
		}
		for _, e := range rapid.Permutation(l.remembered(events)).Draw(t, "again") {
			if effect := l.write(e); effect == event.Applied {
				t.Fatalf("write(replay of %v at %d) = Applied, want no effect",
					e.Kind, e.OccurredAt)
			}
		}
	})
}

// TestRetractedErasure checks that retracting an erasure lifts its suppression. Erased events
// aren't restored, but events written afterwards take effect.
func TestRetractedErasure(t *testing.T) {
	w := newFixture(t, retractionPolicy)
	l := testLedger{c: w.c}
	consented := grantOn(1, "newsletter/email")
	erasure := event.Event{Kind: event.Erased, OccurredAt: onDay(3)}
	for _, e := range []event.Event{
		consented, eventOn(event.Objected, 2, "newsletter/phone"), erasure,
	} {
		l.write(e)
	}
	retraction := retractionOf(onDay(4), erasure)
	if effect := l.write(retraction); effect != event.Applied {
		t.Errorf("write(retraction) effect = %d, want Applied", effect)
	}
	allowed := func() bool {
		return Decide(w.permission(t, "newsletter/email"), l.record, Question{}, onDay(30)).Allowed
	}
	if r := l.record; r.ErasedAt() != 0 || r.SuppressedAt() != 0 || allowed() {
		t.Errorf("after retracting the erasure: ErasedAt() = %s, SuppressedAt() = %s, Allowed = "+
			"%t, want 0, 0, false", r.ErasedAt(), r.SuppressedAt(), allowed())
	}
	if len(l.record.Expand(w.c.Names).Marks) == 0 {
		t.Error("got no marks after retracting the erasure, want the earlier objection")
	}
	if l.write(consented); !allowed() {
		t.Error("Decide() after recording the consent again = DENY, want ALLOW")
	}
	l.write(retractionOf(onDay(5), retraction))
	if allowed() || l.record.ErasedAt() != erasure.OccurredAt {
		t.Errorf("after reinstating the erasure: Allowed = %t, ErasedAt() = %v, want false, %v",
			allowed(), l.record.ErasedAt(), erasure.OccurredAt)
	}
	if l.write(retractionOf(onDay(6), l.history[len(l.history)-1])); allowed() {
		t.Error("Decide() after the third retraction = ALLOW, want DENY")
	}
}

// TestRetractionEffects checks the Effect that FoldLate returns for retractions and retracted
// events.
func TestRetractionEffects(t *testing.T) {
	c := foldContext(t)
	first, second := globalEvent(20, event.Withdrawn), globalEvent(30, event.Withdrawn)
	base := []event.Event{granted(10), first, second}
	retracted := slices.Concat(base, []event.Event{retractionOf(40, second)})
	tests := []struct {
		name    string
		history []event.Event
		e       event.Event
		want    event.Effect
	}{
		{"the only withdrawal", base[:2:2], retractionOf(40, first), event.Applied},
		// The withdrawal time reverts to the time of the first withdrawal.
		{"the later of two withdrawals", base, retractionOf(40, second), event.Applied},
		{"the earlier of two withdrawals", base, retractionOf(40, first), event.Superseded},
		{"what is retracted already", retracted, retractionOf(50, second), event.Unchanged},
		{"what isn't there", base, retractionOf(40, granted(11)), event.Unchanged},
		{"the same retraction again", retracted, retracted[3], event.Unchanged},
		{"what was retracted arrives again", retracted, second, event.Superseded},
		{"an equal event at another time", retracted, globalEvent(31, event.Withdrawn),
			event.Applied},
		{"what counts arrives again", retracted, first, event.Unchanged},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, effect, _ := FoldLate(FoldHistory(tt.history, c),
				tt.history, tt.e, c); effect != tt.want {
				t.Errorf("FoldLate() effect = %d, want %d", effect, tt.want)
			}
		})
	}
}

// TestRetractionAffectsOnlyNamedEvent checks that retracting one blocking event leaves other
// blocking events in effect.
func TestRetractionAffectsOnlyNamedEvent(t *testing.T) {
	w := newFixture(t, retractionPolicy)
	for _, denial := range []event.Event{
		{Kind: event.Withdrawn}, {Kind: event.Refused}, {Kind: event.Invalidated},
		{Kind: event.Objected}, {Kind: event.Suppressed}, {Kind: event.Restricted},
		{Kind: event.Undeliverable},
	} {
		t.Run(denial.Kind.String(), func(t *testing.T) {
			first, mistaken := denial, denial
			first.OccurredAt, mistaken.OccurredAt = onDay(2), onDay(4)
			history := []event.Event{grantOn(1, "newsletter/email"), first, mistaken,
				retractionOf(onDay(5), mistaken)}
			decide := func() consent.Decision {
				record := FoldHistory(history, w.c)
				return Decide(w.permission(t, "newsletter/email"), record, Question{}, onDay(30))
			}
			if decide().Allowed {
				t.Error("Decide() after retracting one of two blocking events = ALLOW, want DENY")
			}
			history = append(history, retractionOf(onDay(6), first))
			if d := decide(); !d.Allowed {
				t.Errorf("Decide() after retracting both blocking events = DENY %v, want ALLOW",
					d.Reason)
			}
		})
	}
}
