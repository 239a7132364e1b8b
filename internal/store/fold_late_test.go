package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestLateOptOutsKeepTheirTime uses a history that is within the limit for late events, but too
// long to be both summarized and refolded. It ends with a link and identical opt-outs.
func TestLateOptOutsKeepTheirTime(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const length = MaxUntestedEvents + 100
	l := newLongID(t, Options{}, "consents", 0, 0)
	l.apply(l.importRows(0, nthKey(1), kioskLog(0, length)...))
	l.link(nthKey(1), nthKey(2))
	for i := range consent.Time(3) {
		l.write(nthKey(1), eventAt(event.Withdrawn, l.stamp+i+1, "newsletter/email"))
	}

	late := kioskLog(5, 6) // an opt-out
	late[0].OccurredAt++

	got, err := l.limit(l.command(nthKey(1), late...))
	at, want := got.Write.Events[0].Event.OccurredAt, late[0].OccurredAt
	if at != want || err != nil {
		t.Errorf("FitToBudget(): OccurredAt = %d, %v, want %d, nil", at, err, want)
	}
}

// TestRepeatedRejectionCountsNoEvents covers an import that bisects a rejected write.
func TestRepeatedRejectionCountsNoEvents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "consents", 0, 0)
	l.apply(l.importRows(0, nthKey(1), kioskLog(0, 16_000)...))
	late := l.importRows(0, nthKey(1), kioskLog(-10, 0)...)
	if _, err := l.limit(late); !errors.Is(err, consent.ErrLongHistory) {
		t.Fatalf("FitToBudget(late consents) = %v, want ErrLongHistory", err)
	}

	txn, err := l.store.beginDryRun(l.stamp+second, version.NewestRules)
	if err != nil {
		t.Fatal(err)
	}
	defer txn.endPreview()
	reader := &eventScanCounter{Reader: txn.reader}
	txn.reader = reader

	_, _ = writeEvents(txn, late.Write)
	if reader.scans != 0 || !errors.Is(txn.err, consent.ErrLongHistory) {
		t.Errorf("writeEvents(late consents) = %v after %d scans, want ErrLongHistory after 0",
			txn.err, reader.scans)
	}
}

// eventScanCounter counts the iterators that start at the beginning of a history.
type eventScanCounter struct {
	pebble.Reader
	scans int
}

func (c *eventScanCounter) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	if o.LowerBound[0] == prefixEvent && len(o.LowerBound) == subjectPrefixBytes {
		c.scans++
	}
	return c.Reader.NewIter(o)
}

// TestLateEventsAroundSkippedRuns compares a replica with one that always folds whole histories.
// The late events fall before, into and after runs of identical opt-outs, and among links.
func TestLateEventsAroundSkippedRuns(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{minSummarized: 1}))
	f.mustPutPolicy(shopPolicy(t, 1), "")

	testrapid.Check(t, func(rt *rapid.T) {
		d := drawDice(rt)
		key, other := nthKey(2*f.index()), nthKey(2*f.index()+1)

		// The times are recent, so that the events aren't folded as a batch.
		start := f.stamp - 30*second
		drawTime := func() consent.Time { return start + consent.Time(d.IntN(20))*second }
		drawOptOut := func() event.Event {
			kind := oneOf(d, event.Withdrawn, event.Refused, event.Objected)
			return eventAt(kind, drawTime(), "newsletter/email")
		}

		history := kioskLog(0, maxShortHistory+1)
		for range 2 {
			optOut := drawOptOut()
			for range 4 {
				history = append(history, optOut)
				optOut.OccurredAt += oneOf[consent.Time](d, second, 2*second)
			}
		}
		f.write(key, history...)

		for range 3 {
			late := make([]event.Event, 4)
			for i := range late {
				late[i] = oneOf(d, drawOptOut(), form(d.IntN(4), drawTime()))
			}
			if d.oneIn(4) {
				late[d.IntN(len(late))] = eventAt(event.Invalidated, drawTime())
			}

			command := f.command(key, late...)
			if d.oneIn(2) {
				link := linkEvents(oneOf(d, 0, start-hour, drawTime()), key, other)
				write := command.Write
				write.Events = slices.Insert(write.Events, d.IntN(len(late)), link...)
			}
			f.apply(command)
		}
	})

	plain := openStore(t, Options{minSummarized: unlimited})
	f.applyLog(plain, f.index())
	if got, want := stateHash(t, f.store), stateHash(t, plain); got != want {
		t.Errorf("StateHash() = %x, want %x", got, want)
	}
}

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
