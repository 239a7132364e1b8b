package consent

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestFoldTogetherIsFoldLate adds some events of a random history at once, in any order. The record
// and the kept events have to be those of adding them one by one.
func TestFoldTogetherIsFoldLate(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		// One by one, only the store remembers the forms that an erasure has dropped.
		all := slices.DeleteFunc(drawScenarioHistory(t, drawScenario(t).p), func(e Event) bool {
			return e.Kind == Erased
		})

		var history, added []Event
		for _, e := range all {
			if e.FoldsTogether() && rapid.Bool().Draw(t, "is added") {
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

		// Events of one instant keep the order of the write.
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
				t.Fatalf("event %d has the outcome %+v, and alone keep is %t: %+v, after %+v",
					i, outcomes[i], keep, added, history)
			}
		}

		if !got.EqualForDecisions(want) || got.Validate() != nil {
			t.Fatalf("together %v, one by one %v: %+v, after %+v", got, want, added, history)
		}
	})
}

func TestEffectsOfBackfill(t *testing.T) {
	events := []Event{
		grantOn(5, email), eventOn(Withdrawn, 4, email), grantOn(3, email), grantOn(5, email),
		eventOn(Objected, 2, email), eventOn(Withdrawn, 6, "ads/web"),
	}
	want := []Effect{Applied, Superseded, Superseded, Unchanged, Applied, Applied}

	_, outcomes := FoldTogether(nil, nil, events, genContext)
	for i, outcome := range outcomes {
		if outcome.Effect != want[i] {
			t.Errorf("event %d has the effect %d, want %d", i, outcome.Effect, want[i])
		}
	}
}
