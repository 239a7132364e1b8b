package rules

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// retractByFullFold is the specification of RetractionFold.Add.
func retractByFullFold(
	r Record, history []event.Event, retraction event.Event, c FoldContext,
) (Record, LateOutcome) {
	if i := c.IndexOfOriginal(history, retraction); i >= 0 {
		return r, LateOutcome{Effect: c.exactReplayEffect(r, history, i), ReplayOf: i}
	}

	outcome := LateOutcome{Effect: event.Unchanged, Keep: true, ReplayOf: -1}
	retractedBy := Retractions(history)
	for i := range history {
		if history[i].ID() == retraction.Retraction.Of && !isRetractedAt(retractedBy, i) {
			outcome.Effect = event.Superseded
		}
	}

	next := FoldHistory(append(slices.Clip(history), retraction), c)
	if !r.EqualForDecisions(next) {
		outcome.Effect = event.Applied
	} else if r.EqualFacts(next) {
		next.SetIndex(r.Index())
	}
	return next, outcome
}

// drawDenseHistory draws a history of a few kinds of events, so that they often interact.
func drawDenseHistory(t *rapid.T) (history []event.Event) {
	p := drawScenario(t).p
	kinds := rapid.SliceOfN(rapid.SampledFrom(genEventKinds), 1, 5).Draw(t, "kinds")
	hasLinks := oneIn(t, 4, "links")
	days := rapid.SampledFrom([]int{8, 25, 1000}).Draw(t, "days")
	drawTime := func() consent.Time {
		return genStart + consent.Time(rapid.IntRange(1, days).Draw(t, "day"))*genDay
	}

	for range rapid.IntRange(1, 30).Draw(t, "events") {
		e := drawScenarioEvent(t, p, kinds, drawTime())
		switch {
		case e.Kind == event.Granted && oneIn(t, 4, "several permissions"):
			e.Scope.Permissions = []string{p.Name, "crm", p.Name}
		case e.Kind.Lifts() && oneIn(t, 2, "with a reference"):
			e.Evidence.Reference = drawReference(t)
			e.Unique = e.MayBeUnique()
		case hasLinks && oneIn(t, 3, "link"):
			e = event.Event{Kind: event.Linked, OccurredAt: e.OccurredAt}
			if oneIn(t, 2, "replaces") {
				e.Replaces = e.OccurredAt - genDay
			}
		case hasLinks && oneIn(t, 3, "unlink"):
			e = event.Event{Kind: event.Unlinked, OccurredAt: e.OccurredAt, Timed: true}
			history = append(history, event.Event{Kind: event.Invalidated, OccurredAt: drawTime()})
		}
		history = append(history, e)
	}
	return history
}

// TestRetractionFoldMatchesFullFold retracts random events, including retractions and events that
// were removed from the history.
func TestRetractionFoldMatchesFullFold(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		history := drawDenseHistory(t)
		targets := slices.Clone(history)

		c := genContext
		if oneIn(t, 3, "removed event") {
			removed := history[0]
			history = history[rapid.IntRange(0, 1).Draw(t, "events gone"):]
			keys := Traces(&removed, Removal{HasRetraction: true})
			for _, part := range removed.ReplayableParts() {
				keys = append(keys, evidenceKey(&part))
			}
			c.StoredTime = func(key LookupKey) consent.Time {
				if slices.Contains(keys, key) {
					return genStart
				}
				return 0
			}
			c.ErasedSubmissions = func() []ErasedSubmission {
				return []ErasedSubmission{{Hash: 7, At: genStart}}
			}
		}

		record := FoldHistory(history, c)
		c.Index++
		fold := NewRetractionFold(history, c)
		for range 40 {
			at := genStart + consent.Time(rapid.IntRange(0, 2).Draw(t, "time"))*20*genDay
			retraction := retractionOf(at, rapid.SampledFrom(targets).Draw(t, "target"))

			want, wantOutcome := retractByFullFold(record, history, retraction, c)
			got, outcome := fold.Add(record, retraction)
			if !slices.Equal(got, want) || outcome != wantOutcome {
				t.Fatalf("Add(%+v) = %v, %+v, want %v, %+v; history: %+v",
					retraction, got, outcome, want, wantOutcome, history)
			}

			record = want
			if outcome.Keep {
				history = append(slices.Clip(history), retraction)
				targets = append(targets, retraction)
			}
		}
	})
}

// TestRetractionsRefoldFewSteps retracts all events of a history, and then undoes that.
func TestRetractionsRefoldFewSteps(t *testing.T) {
	// A letter stands for an event. Its lowercase form has no time of its own.
	kinds := map[rune]event.Kind{
		'G': event.Granted, 'g': event.Granted, 'C': event.Confirmed, 'c': event.Confirmed,
		'W': event.Withdrawn, 'O': event.Objected, 'L': event.ObjectionLifted, 'U': event.Used,
	}
	patterns := []string{"G", "g", "W", "O", "GW", "gW", "GO", "GC", "gcW", "GUU", "OL"}
	const length = 900

	for _, pattern := range patterns {
		for _, references := range []int{1, length} {
			t.Run(fmt.Sprint(pattern, "/", references), func(t *testing.T) {
				history := make([]event.Event, length)
				for i := range history {
					letter := rune(pattern[i%len(pattern)])
					e := eventOn(kinds[letter], 1, "ads/web")
					e.OccurredAt += consent.Time(i) * 1000
					e.Evidence.Reference = fmt.Sprint("forms/", i/len(pattern)%references)
					if e.Kind == event.Used {
						e.Evidence.Reference = ""
					}
					e.Stamped = letter >= 'a'
					history[i] = e
				}

				record := FoldHistory(history, genContext)
				fold := NewRetractionFold(history, genContext)
				var undos []event.Event
				for _, e := range history {
					retraction := retractionOf(e.OccurredAt+genDay, e)
					record, _ = fold.Add(record, retraction)
					undos = append(undos, retractionOf(e.OccurredAt+2*genDay, retraction))
				}
				for _, undo := range slices.Backward(undos) {
					record, _ = fold.Add(record, undo)
				}

				if got := fold.Refolded() / length; got > 100 {
					t.Errorf("Refolded() per event = %d, want at most 100", got)
				}
			})
		}
	}
}
