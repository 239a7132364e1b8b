package store

import (
	"bytes"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// TestBlockingEventsOutliveLink checks that blocking events from before an unlink still apply to
// the formerly linked ids, unless they are revoked under the original id or the link is retracted.
func TestBlockingEventsOutliveLink(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	customer, number, email, owner := nthKey(1), nthKey(2), nthKey(3), nthKey(4)
	objected, lifted := eventAt(event.Objected, 0), eventAt(event.ObjectionLifted, 0)
	unlinked, invalid := eventAt(event.Unlinked, 0), eventAt(event.Invalidated, 0)
	type feed struct {
		*feeder
		write func(events ...KeyedEvent) Result
		links []KeyedEvent // link events for the customer's ids
	}
	say := func(f *feed, key Key, events ...event.Event) {
		for _, e := range events {
			f.write(KeyedEvent{key, e})
		}
	}
	reassign := func(f *feed) { say(f, number, invalid, unlinked) }
	dated := func(f *feed, e event.Event, ago consent.Time) event.Event {
		e.OccurredAt = f.stamp - ago
		return e
	}
	for name, tt := range map[string]struct {
		do            func(f *feed)
		email, number bool // whether each id should be allowed
	}{
		"the id leaves": {func(f *feed) { say(f, number, objected, unlinked) }, false, false},
		"the other leaves": {func(f *feed) {
			say(f, number, objected)
			say(f, email, unlinked)
		}, false, false},
		"said by the one who stays": {func(f *feed) {
			say(f, email, objected)
			say(f, number, unlinked)
		}, false, false},
		"both leave": {func(f *feed) {
			say(f, number, objected, unlinked)
			say(f, email, unlinked)
		}, false, false},
		"said later": {func(f *feed) { say(f, number, unlinked, objected) }, true, false},
		"said before and later": {func(f *feed) {
			say(f, number, objected, unlinked, objected)
		}, false, false},
		"said before and later by the one who stays": {func(f *feed) {
			say(f, customer, objected)
			say(f, number, unlinked)
			say(f, customer, objected)
		}, false, false},
		"lifted later": {func(f *feed) { say(f, number, objected, unlinked, lifted) }, true, true},
		"lifted later, and said again": {func(f *feed) {
			say(f, number, objected, unlinked, lifted, objected)
		}, true, false},
		"arrives later": {func(f *feed) {
			say(f, number, unlinked)
			say(f, number, dated(f, objected, 2*second))
		}, false, false},
		"retracted later": {func(f *feed) {
			no := dated(f, objected, 0)
			say(f, number, no, unlinked, retractionOf(0, no))
		}, true, true},
		"the link is retracted later": {func(f *feed) {
			say(f, number, objected, unlinked)
			say(f, number, retractionOf(0, f.links[1].Event))
		}, true, false},
		"linked again, and separated again": {func(f *feed) {
			say(f, number, objected, unlinked)
			f.write(linkEvents(0, number, email)...)
			say(f, number, unlinked, lifted)
		}, true, true},
		"erased, and separated": {func(f *feed) {
			say(f, number, eventAt(event.Erased, 0), unlinked)
		}, false, false},
		"separated, and erased": {func(f *feed) {
			say(f, number, unlinked, eventAt(event.Erased, 0))
		}, true, false},
		"said, separated, and erased": {func(f *feed) {
			say(f, number, objected, unlinked, eventAt(event.Erased, 0))
		}, false, false},

		"reassigned": {func(f *feed) {
			say(f, number, objected)
			reassign(f)
			say(f, number, granted(f.stamp+1, "recommendations/web"))
		}, false, true},
		"reassigned after somebody else's objection": {func(f *feed) {
			say(f, email, objected)
			reassign(f)
			say(f, number, granted(f.stamp+1, "recommendations/web"))
		}, false, true},
		"reassigned, and the new owner objects": {func(f *feed) {
			reassign(f)
			say(f, number, objected)
		}, true, false},
		"reassigned, and the new owner lifts an objection": {func(f *feed) {
			say(f, number, objected)
			reassign(f)
			say(f, number, objected, lifted)
		}, false, false},
		"reassigned, and the new owner is linked": {func(f *feed) {
			say(f, number, objected)
			reassign(f)
			say(f, owner, granted(f.stamp-minute, "recommendations/web"))
			f.write(linkEvents(0, number, owner)...)
			if _, web := f.decisions(owner); !web {
				t.Error("new owner is denied by the former owner's objection, want allowed")
			}
		}, false, false},
		"found invalid, and used again": {func(f *feed) {
			say(f, number, objected, invalid, lifted, objected, unlinked)
		}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			plain, _ := newLinkFeeder(t)
			f := &feed{feeder: plain}
			f.write = func(events ...KeyedEvent) Result {
				c := f.command(Key{})
				c.Write.Events = events
				r := f.apply(c)[0]
				if r.Err != nil {
					t.Fatal(r.Err)
				}
				return r
			}
			f.write(consented(email), consented(number))
			f.links = linkEvents(f.stamp, customer, number)
			for _, other := range []Key{number, email} {
				f.write(linkEvents(f.stamp, customer, other)...)
			}
			f.links = linkEvents(f.links[0].Event.OccurredAt, customer, number)
			tt.do(f)
			if _, web := f.decisions(email); web != tt.email {
				t.Errorf("email address allowed = %t, want %t", web, tt.email)
			}
			if _, web := f.decisions(number); web != tt.number {
				t.Errorf("phone number allowed = %t, want %t", web, tt.number)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// TestFormerLinksMatchPastRecord unlinks ids in random histories. Each served record must equal the
// result of PastRecord, which recomputes the record from the full histories.
func TestFormerLinksMatchPastRecord(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger})
		if err != nil {
			rt.Fatal(err)
		}
		f := newFeeder(t, s)
		defer closeStore(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		for range rapid.IntRange(1, 8).Draw(rt, "entries") {
			c := drawLinkedWrite(rt, f)
			if rapid.IntRange(0, 3).Draw(rt, "reassigned") == 0 {
				c = f.command(nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(rt, "subject")),
					eventAt(event.Invalidated, 0))
				f.apply(c)
				c = f.command(c.Write.Events[0].Key, eventAt(event.Unlinked, 0))
			}
			if r := f.apply(c)[0]; r.Err != nil {
				rt.Fatal(r.Err)
			}
			tenant := f.store.Head().Tenants[testTenant]
			for n := range uint64(linkedDrawn) {
				past, err := f.store.PastRecord(tenant, nthKey(n), event.MaxTime)
				if err != nil {
					rt.Fatal(err)
				}
				if diff := cmp.Diff(factsOf(past.Then.Served), factsOf(f.record(nthKey(n)))); diff != "" &&
					!past.Then.Served.EqualForDecisions(f.record(nthKey(n))) { // erased forms differ
					rt.Fatalf("record of subject %d mismatch (-past +served):\n%s", n, diff)
				}
			}
		}
		want := stateHash(t, f.store)
		restored := openStore(t, Options{})
		if err := restored.Restore(bytes.NewReader(snapshotOf(t, f.store))); err != nil {
			rt.Fatal(err)
		}
		if stateHash(t, restored) != want || !f.replaysAlike() {
			rt.Error("restoring a snapshot or replaying the log produced a different state")
		}
	})
}
