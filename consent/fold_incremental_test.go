package consent

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestIncrementalFoldMatchesFoldLate checks that IncrementalFold matches FoldLate for random events in
// any order. Unsupported events are skipped so that histories can grow long.
func TestIncrementalFoldMatchesFoldLate(t *testing.T) {
	testlong.Skip(t)
	testrapid.Check(t, func(t *rapid.T) {
		p := drawScenario(t).p
		events := drawScenarioHistory(t, p)
		for range 30 {
			at := genStart + Time(rapid.IntRange(0, 20).Draw(t, "day"))*genDay
			kinds := []EventKind{Granted, Granted, Used, Withdrawn, Objected, Invalidated}
			e := drawScenarioEvent(t, p, kinds, at)
			e.Stamped = !e.IsDenial() && oneIn(t, 6, "stamped")
			e.Undated = oneIn(t, 10, "undated")
			events = append(events, e)
		}
		events = append(events, events[len(events)-5:]...) // exact replays

		repeated := drawScenarioEvent(t, p, []EventKind{Withdrawn, Refused}, genStart)
		for range rapid.IntRange(0, 30).Draw(t, "repeated opt-outs") {
			events = append(events, repeated)
			repeated.OccurredAt += genDay / 2
		}

		history := []Event{eventOn(Withdrawn, 1, "ads/web")}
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
