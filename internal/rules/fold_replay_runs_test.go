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

// withoutReplayRuns returns a copy of history that keeps only the first and last event of each run
// of duplicates, as defined by IsEncodedReplay. Retracted events and events at the given time are
// always kept. That time also splits a run in two, as a late event does in the store.
func withoutReplayRuns(history []event.Event, at consent.Time) (short []event.Event) {
	retracted := map[event.ID]bool{}
	for i := range history {
		retracted[history[i].Retraction.Of] = true
	}
	row, first := 0, []byte(nil)
	for i, e := range history {
		isSplit := i > 0 && history[i-1].OccurredAt < at && at < e.OccurredAt
		switch data := event.AppendEvent(nil, e); {
		case e.OccurredAt == at || retracted[e.ID()]:
			row, first = 0, nil
		case event.IsEncodedReplay(data, first) && !isSplit:
			row++
		default:
			row, first = 1, data
		}
		if row > 2 {
			short = short[:len(short)-1]
		}
		short = append(short, e)
	}
	return short
}

// TestReplayRunsChangeNothing checks that dropping the middle of each run of duplicate events
// doesn't change the result of folding another event, whatever its timestamp.
func TestReplayRunsChangeNothing(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		var all []event.Event
		for _, e := range drawHistory(t) {
			e.OccurredAt *= 100
			if e.Terms.IsLimited() {
				e.Terms = event.Terms{ValidFrom: e.OccurredAt + 50, ExpiresAt: e.OccurredAt + 500}
			}
			if len(all) > 0 && rapid.IntRange(0, 20).Draw(t, "retract") == 0 {
				of := rapid.SampledFrom(all).Draw(t, "retracted")
				e = event.Event{
					Kind: event.Retracted, OccurredAt: e.OccurredAt,
					Retraction: event.Retraction{Of: of.ID()},
				}
			}
			e.Recorded.Index = 1
			e.Undated = e.Kind != event.AttributesSet && e.Kind != event.Retracted &&
				rapid.IntRange(0, 4).Draw(t, "undated") == 0
			for range rapid.IntRange(1, 8).Draw(t, "times") {
				all = append(all, e)
				e.OccurredAt += 7
			}
		}
		e := rapid.SampledFrom(all).Draw(t, "replayed")
		if e.Kind == event.Retracted || rapid.Bool().Draw(t, "new") {
			e = drawEvent(t, 1)
		}
		e.OccurredAt = rapid.SampledFrom(all).Draw(t, "beside").OccurredAt +
			consent.Time(rapid.IntRange(0, 7).Draw(t, "after"))
		e.Terms.ValidFrom, e.Terms.ExpiresAt = 0, 0
		e.Recorded.Index = 2
		e.Stamped = !e.IsDenial() && rapid.Bool().Draw(t, "stamped")
		short, r := withoutReplayRuns(all, e.OccurredAt), FoldHistory(all, c)
		if got := FoldHistory(short, c); !slices.Equal(r, got) {
			t.Fatalf("FoldHistory(%+v) mismatch (-full history +compacted history):\n%s",
				short, cmp.Diff(r.Expand(c.Names), got.Expand(c.Names)))
		}
		want, effect, keep := FoldLate(r, all, e, c)
		got, gotEffect, gotKeep := FoldLate(r, short, e, c)
		if effect != gotEffect || keep != gotKeep || !slices.Equal(want, got) {
			t.Fatalf("FoldLate(%+v) on compacted history %+v = effect %d, keep %t, want %d, %t; "+
				"record diff (-want +got):\n%s",
				e, short, gotEffect, gotKeep, effect, keep,
				cmp.Diff(want.Expand(c.Names), got.Expand(c.Names)))
		}
	})
}
