package rules

import (
	"cmp"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestFoldTogetherMatchesFoldLate adds part of a random history as one batch, in random order. The
// resulting record and the retained events must be the same as when FoldLate adds the events one by
// one.
func TestFoldTogetherMatchesFoldLate(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		// Exclude erasures: when events are added one by one, only the store tracks erased forms.
		all := slices.DeleteFunc(drawScenarioHistory(t, drawScenario(t).p),
			func(e event.Event) bool { return e.Kind == event.Erased })

		var history, added []event.Event
		for _, e := range all {
			if FoldsTogether(&e) && rapid.Bool().Draw(t, "is added") {
				added = append(added, e)
			} else {
				history = append(history, e)
			}
		}
		if len(added) == 0 {
			return
		}
		added = append(added, rapid.SampledFrom(added).Draw(t, "exact replay"))
		added = rapid.Permutation(added).Draw(t, "order")

		before := FoldHistory(history, genContext)
		got, outcomes := FoldTogether(before, history, added, genContext)

		// Events with equal timestamps keep their order within the write.
		byTime := inOrder(added)
		slices.SortFunc(byTime, func(i, j int) int {
			return cmp.Or(cmp.Compare(added[i].OccurredAt, added[j].OccurredAt), i-j)
		})

		want, kept := before, slices.Clone(history)
		for _, i := range byTime {
			var keep bool
			want, _, keep = FoldLate(want, kept, added[i], genContext)
			if keep {
				kept = append(kept, added[i])
			}
			if outcomes[i].Keep != keep || outcomes[i].Effect == 0 {
				t.Fatalf("FoldTogether() outcome %d = %+v, want Keep = %t and a nonzero Effect; "+
					"added: %+v, history: %+v", i, outcomes[i], keep, added, history)
			}
		}

		if !got.EqualForDecisions(want) || got.Validate() != nil {
			t.Fatalf("FoldTogether() = %v, want a valid record equivalent to %v (from FoldLate); "+
				"added: %+v, history: %+v", got, want, added, history)
		}
	})
}

func TestEffectsOfBackfill(t *testing.T) {
	events := []event.Event{
		grantOn(5, email), eventOn(event.Withdrawn, 4, email), grantOn(3, email), grantOn(5, email),
		eventOn(event.Objected, 2, email), eventOn(event.Withdrawn, 6, "ads/web"),
	}
	want := []event.Effect{
		event.Applied, event.Superseded, event.Superseded, event.Unchanged, event.Applied,
		event.Applied,
	}

	_, outcomes := FoldTogether(nil, nil, events, genContext)
	for i, outcome := range outcomes {
		if outcome.Effect != want[i] {
			t.Errorf("FoldTogether() effect of event %d = %d, want %d", i, outcome.Effect, want[i])
		}
	}
}
