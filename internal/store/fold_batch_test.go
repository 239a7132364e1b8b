package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

const backfillPolicy = `
purposes:
  ads: {bases: [consent]}
  news: {bases: [consent], dormant_after: 90d}
  tips: {bases: [consent], dormant_after: 90d}
`

// threeYears returns three years of daily events for one person, oldest first and ending yesterday.
// The "news" consent is used every week. The "tips" consent is used once, after it has become
// dormant.
func threeYears(key Key) (events []KeyedEvent) {
	const days = 3 * 365
	dayAt := func(day int) consent.Time { return firstStamp - consent.Time(days-day)*24*hour }

	events = append(events, KeyedEvent{key, granted(dayAt(0)-hour, "news", "tips")})
	for day := range days {
		answer := granted(dayAt(day), "ads")
		answer.Evidence.Reference = fmt.Sprint("clicks/", day)
		answer.Stamped = day%2 == 0
		if day%4 == 1 {
			answer = eventAt(event.Refused, dayAt(day), "ads")
		}
		events = append(events, KeyedEvent{key, answer})

		if day%7 == 0 {
			events = append(events, KeyedEvent{key, eventAt(event.Used, dayAt(day)+hour, "news")})
		}
	}
	return append(events, KeyedEvent{key, eventAt(event.Used, dayAt(days-1)+hour, "tips")})
}

// admitted applies a write as the leader would propose it.
func (f *feeder) admitted(events ...KeyedEvent) Result {
	f.tb.Helper()
	c := f.command(Key{})
	c.Rules = version.NewestRules
	c.Write.Events = slices.Clone(events)

	cost, err := f.store.EstimateCost(&c)
	if err == nil && cost.ReadsLong {
		c.Write, err = f.store.FitToBudget(c, cost, f.stamp)
	}
	if err != nil {
		f.tb.Fatal(err)
	}
	return f.apply(c)[0]
}

// timesOf returns the times of an id's events.
func (f *feeder) timesOf(key Key) (times []consent.Time) {
	f.tb.Helper()
	events, _, err := f.store.History(key, backend.HistoryPage{Limit: MaxUntestedEvents})
	if err != nil {
		f.tb.Fatal(err)
	}
	for i := range events {
		times = append(times, events[i].Event.OccurredAt)
	}
	return times
}

// TestBackfillKeepsDates backfills three years of events for two people in one request, together
// with an unrelated person's withdrawal.
func TestBackfillKeepsDates(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	anna, ben, stranger := nthKey(1), nthKey(2), nthKey(3)
	random := rand.New(rand.NewPCG(1, 2))
	shuffle := func(events []KeyedEvent) {
		random.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	}

	var wantTimes []consent.Time
	for _, keyed := range threeYears(anna) {
		wantTimes = append(wantTimes, keyed.Event.OccurredAt)
	}
	slices.Sort(wantTimes)

	for _, tt := range []struct {
		name  string
		sort  func([]KeyedEvent)
		calls int
	}{
		{"oldest first", func([]KeyedEvent) {}, 1},
		{"newest first", slices.Reverse[[]KeyedEvent], 1},
		{"shuffled", shuffle, 1},
		{"shuffled and sent twice", shuffle, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy([]byte(backfillPolicy), "")
			f.admitted(KeyedEvent{stranger, granted(0, "ads")})

			events := slices.Concat(threeYears(anna), threeYears(ben))
			tt.sort(events)
			events = append(events, KeyedEvent{stranger, eventAt(event.Withdrawn, 0, "ads")})
			for range tt.calls {
				if r := f.admitted(events...); r.Err != nil || slices.Contains(r.Effects, 0) {
					t.Fatalf("backfill write = error %v, effects %v, want no error and a nonzero "+
						"effect for each event", r.Err, r.Effects)
				}
			}

			for _, key := range []Key{anna, ben} {
				if diff := cmp.Diff(wantTimes, f.timesOf(key)); diff != "" {
					t.Errorf("event timestamps mismatch (-sent +stored):\n%s", diff)
				}
				got := [...]bool{f.allows(key, "ads"), f.allows(key, "news"), f.allows(key, "tips")}
				if want := [...]bool{true, true, false}; got != want {
					t.Errorf("allows() for ads, news and tips = %v, want %v", got, want)
				}
			}
			if f.allows(stranger, "ads") {
				t.Error("allows(ads) after a withdrawal in the backfill request = true, want false")
			}
			if !f.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state, want " +
					"the same state")
			}
		})
	}
}

// TestLateEventsTakeOneFold adds late events to a three-year history, and checks that a batch costs
// at most twice as much as a single event.
func TestLateEventsTakeOneFold(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(backfillPolicy), "")
	f.admitted(threeYears(anna)...)

	costOf := func(count int) int {
		write := f.command(anna).Write
		for i := range count {
			refusal := eventAt(event.Refused, firstStamp-consent.Time(100+i)*24*hour+1, "ads")
			write.Events = append(write.Events, KeyedEvent{anna, refusal})
		}

		txn, _, err := f.store.beginPreview(f.stamp)
		if err != nil {
			t.Fatal(err)
		}
		defer txn.endPreview()
		if _, err := writeEvents(txn, write); err != nil || txn.err != nil {
			t.Fatalf("writeEvents(): %v, transaction error: %v", err, txn.err)
		}
		return txn.budget.spent
	}

	one := costOf(1)
	for _, count := range []int{minLateEventsToBatch, 30, 500} {
		if got := costOf(count); got > 2*one {
			t.Errorf("cost of %d late events = %d, want at most twice the cost of one (%d)",
				count, got, one)
		}
	}
}

// TestBackfillBeforeErasure backfills the history of an erased person, and then replays one of the
// consents without its original timestamp.
func TestBackfillBeforeErasure(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(backfillPolicy), "")
	f.admitted(KeyedEvent{anna, eventAt(event.Erased, 0)})
	f.admitted(threeYears(anna)...)

	for _, e := range f.foldedEvents(anna) {
		if !e.IsDenial() {
			t.Fatalf("history after the backfill contains %+v, want only blocking events", e)
		}
	}
	f.admitted(KeyedEvent{anna, granted(0, "news")})
	if f.allows(anna, "news") {
		t.Error("allows(news) after replaying an erased form = true, want false")
	}
}

// TestUndoKeepsBackfilledReplay checks that undoing an import keeps the events that a later write
// also sent.
func TestUndoKeepsBackfilledReplay(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(backfillPolicy), "")
	events := threeYears(anna)[:200]

	imported := f.command(anna)
	imported.Write.Events = slices.Clone(events)
	imported.Write.Import = true
	imported.Write.ImportNumber = f.beginImport()
	imported.Write.Rows = make([]uint64, len(events))
	f.mustApply(imported)
	f.admitted(events[:100]...)

	f.mustApply(Command{Import: &ImportCommand{
		Tenant: testTenant, Number: imported.Write.ImportNumber, Subjects: []Key{anna},
	}})
	if got := len(f.timesOf(anna)); got != 100 {
		t.Errorf("got %d events after undoing the import, want the 100 from the later write", got)
	}
}

// TestBackfillWithRetraction retracts an erasure in the same request that backfills events dated
// before the erasure.
func TestBackfillWithRetraction(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(backfillPolicy), "")
	f.admitted(KeyedEvent{anna, eventAt(event.Erased, 0)})

	events := append(threeYears(anna), KeyedEvent{anna, f.retractionOfLast(anna, event.Erased)})
	slices.Reverse(events[:len(events)-1])
	if r := f.admitted(events...); r.Err != nil {
		t.Fatal(r.Err)
	}
	if got, want := len(f.timesOf(anna)), len(events)+1; got != want || !f.allows(anna, "ads") {
		t.Errorf("after the backfill: got %d events and allows(ads) = %t, want %d and true",
			got, f.allows(anna, "ads"), want)
	}
	if !f.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state, want the " +
			"same state")
	}
}

// TestBackfillOfRotatedTokens links and unlinks more ids than a group may have at once.
func TestBackfillOfRotatedTokens(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const weeks = 3 * 52
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(backfillPolicy), "")

	history := func(linkedFor consent.Time) (events []KeyedEvent) {
		for week := range uint64(weeks) {
			token, at := nthKey(2+week), firstStamp-consent.Time(1+week)*7*24*hour
			events = append(events, linkEvents(at, anna, token)...)
			events = append(events, KeyedEvent{token, eventAt(event.Unlinked, at+linkedFor)})
		}
		return events
	}
	if r := f.admitted(history(-hour)...); !errors.Is(r.Err, consent.ErrTooManyLinks) {
		t.Errorf("backfill with each unlink dated before its link = %v, want ErrTooManyLinks",
			r.Err)
	}
	if r := f.admitted(history(hour)...); r.Err != nil || !f.replaysAlike() {
		t.Errorf("backfill of links and unlinks = %v, want nil and the same state as a log replay "+
			"with full histories", r.Err)
	}
}

// TestLateConsentsInLongHistory adds consents before the newest event of a long history, as an
// import does after it has written a table's opt-outs. One refold each would exceed the budget.
func TestLateConsentsInLongHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{Changes: fewChanges}, "consents", MaxUntestedEvents, 0)

	late := make([]event.Event, 500)
	for i := range late {
		late[i] = form(-1-i, firstStamp-hour+consent.Time(i))
	}
	if _, err := l.limit(l.command(nthKey(1), late...)); err != nil {
		t.Errorf("%d late consents are rejected: %v", len(late), err)
	}
}
