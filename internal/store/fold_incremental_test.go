package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// kioskLog returns a sequence of events for one id, oldest first. Every tenth event is a
// withdrawal, and the rest are consents.
func kioskLog(from, to int) (events []event.Event) {
	for i := from; i < to; i++ {
		at := firstStamp - 1000*hour + consent.Time(i)*second
		if i%10 == 5 {
			events = append(events, eventAt(event.Withdrawn, at, "newsletter/email"))
		} else {
			events = append(events, form(i, at))
		}
	}
	return events
}

// TestLateEventsShareOneFold checks that the late events in one write share a single fold. The
// history is long enough that a second fold would exceed the cost budget.
func TestLateEventsShareOneFold(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	const length = MaxUntestedEvents + 1000
	l := newLongID(t, Options{}, "consents", 0, 0)
	l.apply(l.importRows(0, nthKey(1), kioskLog(0, length)...))
	if err := l.store.BuildSummaries(t.Context()); err != nil {
		t.Fatal(err)
	}

	newestFirst := kioskLog(length, length+300)
	slices.Reverse(newestFirst)
	later := kioskLog(length, length+10_000)
	optOuts := slices.DeleteFunc(later, func(e event.Event) bool { return !e.IsDenial() })
	for name, events := range map[string][]event.Event{
		"oldest first":       kioskLog(length, length+1000),
		"newest first":       newestFirst,
		"before the history": kioskLog(-100, 0),
		"opt-outs first":     append(optOuts, kioskLog(length, length+1000)...),
		"exact replays":      kioskLog(0, 1000),
	} {
		if _, err := l.limit(l.importRows(0, nthKey(1), events...)); err != nil {
			t.Errorf("FitToBudget(%s) = %v, want nil", name, err)
		}
	}

	// No later event supersedes these events, so each one refolds the whole history.
	lasting := kioskLog(-100, 0)
	for i := range lasting {
		lasting[i].Scope.Permissions = []string{"recommendations/web"}
	}
	_, err := l.limit(l.importRows(0, nthKey(1), lasting...))
	if !errors.Is(err, consent.ErrLongHistory) {
		t.Errorf("FitToBudget(lasting events) = %v, want ErrLongHistory", err)
	}
}

// TestIncrementalFoldKeepsTheState checks that a replica using incremental folds reaches the same
// state as a replica that always folds full histories. The state includes the effects of each
// write.
func TestIncrementalFoldKeepsTheState(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{minSummarized: 1}))
	f.mustPutPolicy(shopPolicy(t, 1), "")

	testrapid.Check(t, func(rt *rapid.T) {
		d := drawDice(rt)
		key, now := nthKey(f.index()), f.stamp
		f.write(key, kioskLog(0, maxShortHistory+1)...)

		// The times are recent, so that the events aren't folded as a batch.
		draw := func() event.Event {
			at := now - consent.Time(d.IntN(12))*second
			permission := oneOf(d, "newsletter/email", "recommendations/web")
			switch {
			case d.oneIn(60):
				return oneOf(d, form(d.IntN(4), 0), eventAt(event.Erased, at),
					eventAt(event.Confirmed, at, permission), form(0, f.stamp+hour))
			case d.oneIn(2):
				return form(d.IntN(4), at)
			default:
				kind := oneOf(d, event.Withdrawn, event.Objected, event.Used)
				return eventAt(kind, oneOf(d, at, at, at, 0), permission)
			}
		}
		for range 4 {
			events := make([]event.Event, 10)
			for i := range events {
				events[i] = draw()
			}
			if d.oneIn(2) {
				f.write(key, events...)
			} else {
				f.apply(f.importRows(f.beginImport(), key, events...))
			}
		}
	})

	plain := openStore(t, Options{minSummarized: unlimited})
	f.applyLog(plain, f.index())
	if got, want := stateHash(t, f.store), stateHash(t, plain); got != want {
		t.Errorf("StateHash() = %x, want %x", got, want)
	}
}
