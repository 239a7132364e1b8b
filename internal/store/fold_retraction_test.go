package store

import (
	"maps"
	"runtime"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestRetractionsShareOneFold retracts 300 events in one write. The budget of a dry run
// covers only about sixty folds of their history.
func TestRetractionsShareOneFold(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, kind := range slices.Sorted(maps.Keys(historyKinds)) {
		for _, isErased := range []bool{false, true} {
			l := newLongID(t, Options{}, kind, 0, 0)
			if isErased {
				l.write(nthKey(1), eventAt(event.Erased, 0))
			}

			var events, retractions []event.Event
			for i := range 300 {
				l.stamp++
				events = append(events, historyKinds[kind](i, l.stamp))
				retractions = append(retractions, retractionOf(0, events[i]))
			}
			l.write(nthKey(1), events...)

			c, err := l.limit(l.command(nthKey(1), retractions...))
			if err != nil {
				t.Errorf("FitToBudget(retractions of %s, erased: %t) = %v, want nil",
					kind, isErased, err)
				continue
			}
			if effects := l.apply(c)[0].Effects; slices.Contains(effects, event.Unchanged) {
				t.Errorf("retractions of %s: effects = %v, want none Unchanged", kind, effects)
			}
		}
	}
}

// TestRetractionsAllocateLinearly catches a pass over the history per retraction, even if the
// budget doesn't count that pass.
func TestRetractionsAllocateLinearly(t *testing.T) {
	bytesPerRetraction := func(n int) uint64 {
		l := newLongID(t, Options{}, "consents", 0, 0)
		events := kioskLog(0, n)
		l.write(nthKey(1), events...)
		for i := range events {
			events[i] = retractionOf(0, events[i])
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		l.write(nthKey(1), events...)
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / uint64(n)
	}

	if few, many := bytesPerRetraction(200), bytesPerRetraction(2000); many > 3*few {
		t.Errorf("bytes per retraction = %d with 2000, want about %d, as with 200", many, few)
	}
}
