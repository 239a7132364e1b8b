package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestIncrementalFoldMatchesFoldLate checks that IncrementalFold matches FoldLate for random events
// in any order. Unsupported events are skipped so that histories can grow long.
func TestIncrementalFoldMatchesFoldLate(t *testing.T) {
	testlong.Skip(t)
	testrapid.Check(t, func(t *rapid.T) {
		p := drawScenario(t).p
		events := drawScenarioHistory(t, p)
		for range 30 {
			at := genStart + consent.Time(rapid.IntRange(0, 20).Draw(t, "day"))*genDay
			kinds := []event.Kind{
				event.Granted, event.Granted, event.Used, event.Withdrawn, event.Objected,
				event.Invalidated,
			}
			e := drawScenarioEvent(t, p, kinds, at)
			e.Stamped = !e.IsDenial() && oneIn(t, 6, "stamped")
			e.Undated = oneIn(t, 10, "undated")
			events = append(events, e)
		}
		events = append(events, events[len(events)-5:]...) // exact replays
		for range rapid.IntRange(0, 3).Draw(t, "links") {
			at := genStart + consent.Time(rapid.IntRange(0, 20).Draw(t, "day"))*genDay
			events = append(events, event.Event{Kind: event.Linked, OccurredAt: at})
		}

		repeated := drawScenarioEvent(t, p, []event.Kind{event.Withdrawn, event.Refused}, genStart)
		for range rapid.IntRange(0, 30).Draw(t, "repeated opt-outs") {
			events = append(events, repeated)
			repeated.OccurredAt += genDay / 2
		}

		history := []event.Event{eventOn(event.Withdrawn, 1, "ads/web")}
		record := FoldHistory(history, genContext)
		c := genContext
		c.Index++
		fold := NewIncrementalFold(record, history, c)

		for _, e := range rapid.Permutation(events).Draw(t, "order") {
			want, effect, keep := FoldLate(record, history, e, c)
			wantOutcome := LateOutcome{effect, keep, c.IndexOfOriginal(history, e)}
			got, outcome, ok := fold.Add(record, e)
			if ok && (!slices.Equal(got, want) || outcome != wantOutcome) {
				t.Fatalf("Add(%+v) = %v, %+v, want %v, %+v; history: %+v",
					e, got, outcome, want, wantOutcome, history)
			}

			// NewIncrementalFold accepts some events in its initial history that Add rejects.
			longer := append(slices.Clip(history), e)
			if keep && (ok || NewIncrementalFold(want, longer, c) != nil) {
				history, record = longer, want
			}
			if !ok {
				c.Index++
				fold = NewIncrementalFold(record, history, c)
			}
		}
	})
}

// TestIncrementalFoldSkipsRuns checks that the cost of a consent doesn't depend on the number of
// opt-outs around it.
func TestIncrementalFoldSkipsRuns(t *testing.T) {
	cost := func(optOuts int) int {
		history := make([]event.Event, optOuts)
		for i := range history {
			history[i] = eventOn(event.Withdrawn, 1, "ads/web")
			history[i].OccurredAt += consent.Time(2 * i)
		}
		late := eventOn(event.Granted, 1, "ads/web")
		late.OccurredAt = history[optOuts/2].OccurredAt + 1

		record := FoldHistory(history, genContext)
		fold := NewIncrementalFold(record, history, genContext)
		if _, _, ok := fold.Add(record, late); !ok {
			t.Fatalf("Add(a consent among %d opt-outs) = false, want true", optOuts)
		}
		return fold.Refolded()
	}

	if got, want := cost(1000), cost(10); got != want {
		t.Errorf("Refolded() with 1000 opt-outs = %d, want %d, as with 10", got, want)
	}
}
