package store

import (
	"bytes"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

func retractionOf(at consent.Time, e event.Event) event.Event {
	return event.Event{Kind: event.Retracted, OccurredAt: at, Retraction: event.Retraction{
		Of: e.ID(), Reason: "another Anna", Author: "service desk",
	}}
}

// retractionOfLast returns a retraction of the subject's last stored event of the given kind.
func (f *feeder) retractionOfLast(key Key, kind event.Kind) event.Event {
	f.tb.Helper()
	for _, e := range slices.Backward(history(f.tb, f.store, key)) {
		if e.Event.Kind == kind {
			return retractionOf(0, e.Event)
		}
	}
	f.tb.Fatalf("history of %x has no %s event, want at least one", key, kind)
	return event.Event{}
}

// factsOf returns a record without its index and the time of its newest event.
func factsOf(r rules.Record) []uint64 {
	return append([]uint64{}, r[min(len(r), 2):]...)
}

// TestRetractedEventsHaveNoEffect writes events and their retractions in random order, in entries
// of random size. The records must match a model that never received the retracted events. Erasures
// aren't retracted here, because they delete earlier events.
//
// The store remembers the form of a retracted consent, so that a replay stays retracted. The model
// therefore adds that form (see withRetractedForm), and likewise the first timestamp of a retracted
// revocation.
func TestRetractedEventsHaveNoEffect(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		events := drawHistory(rt)
		counting := slices.Clone(events)
		at := firstStamp
		for range rapid.IntRange(1, 3).Draw(rt, "retractions") {
			if len(counting) == 0 {
				break
			}
			i := rapid.IntRange(0, len(counting)-1).Draw(rt, "retracted")
			if counting[i].Event.Kind == event.Erased {
				continue
			}
			at++
			events = append(events, KeyedEvent{
				counting[i].Key, retractionOf(at, counting[i].Event),
			})
			counting = slices.Delete(counting, i, i+1)
		}
		want := applyAll(t, rt, counting)
		got := applyAll(t, rt, rapid.Permutation(events).Draw(rt, "order"))
		for n := range uint64(subjectsDrawn) {
			key := nthKey(n)
			model := withRetractedForm(want, key, events)
			model = withRetractedRevocations(want, key, model, events)
			if diff := cmp.Diff(factsOf(model), factsOf(got.record(key))); diff != "" {
				rt.Fatalf("record of subject %d mismatch (-want +got):\n%s", n, diff)
			}
		}
		if !got.replaysAlike() {
			rt.Fatal("replaying the log produced a different state")
		}
	})
}

// withRetractedRevocations returns record with the first timestamp of each of the subject's
// retracted revocations added.
func withRetractedRevocations(
	model *feeder, key Key, record rules.Record, events []KeyedEvent,
) rules.Record {
	for _, revocation := range events {
		isRetracted := slices.ContainsFunc(events, func(k KeyedEvent) bool {
			return k.Key == key && k.Event.Retraction.Of == revocation.Event.ID()
		})
		if !isRetracted || !slices.Contains(sharedRevocations, revocation.Event.Kind) {
			continue
		}

		model.withFoldContext(key, func(in rules.FoldContext) {
			summary := map[rules.SummaryKey]rules.SummaryEntry{}
			record = rules.FoldRetracted(record, revocation.Event, in, summary)
		})
	}
	return record
}

// withRetractedForm returns the subject's record in the model, which never received the retracted
// events, plus the form hash that a retraction leaves behind. The events are sorted by time, and
// all consents use the same form. A record stores only a form's earliest timestamp, so only the
// first consent matters.
func withRetractedForm(model *feeder, key Key, events []KeyedEvent) rules.Record {
	record := model.record(key)
	first := slices.IndexFunc(events, func(k KeyedEvent) bool {
		return k.Key == key && k.Event.Kind == event.Granted
	})
	if first < 0 {
		return record
	}

	form := &events[first].Event
	isRetracted := slices.ContainsFunc(events, func(k KeyedEvent) bool {
		return k.Key == key && k.Event.Retraction.Of == form.ID()
	})
	if !isRetracted {
		return record
	}

	model.withFoldContext(key, func(in rules.FoldContext) {
		in.ErasedSubmissions = func() []rules.ErasedSubmission {
			return []rules.ErasedSubmission{{Hash: rules.SubmissionHash(form), At: form.OccurredAt}}
		}
		if len(record) == 0 {
			record = rules.EmptyRecord(in)
		}
		record = record.WithErasedSubmissions(in)
	})
	return record
}

// TestRetractionLasts retracts a mistaken withdrawal, and checks the record after a restart, a
// snapshot and a restore.
func TestRetractionLasts(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := newFeeder(t, openStore(t, o))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	first := eventAt(event.Withdrawn, firstStamp-20, "newsletter/post")
	mistaken := eventAt(event.Withdrawn, firstStamp-10)
	f.write(nthKey(1), granted(firstStamp-30, "newsletter/email", "newsletter/post"), first,
		mistaken)
	checkEffects(t, f.write(nthKey(1), retractionOf(0, mistaken)), event.Applied)
	check := func(when string, s *Store) {
		t.Helper()
		var buf Buffer
		p := s.Head().Tenants[testTenant].Policy
		r := s.Record(nthKey(1), &buf)
		if got := r.Consent(p.Permission("newsletter/email")).State; got != rules.StateGiven {
			t.Errorf("%s: newsletter/email consent state = %d, want StateGiven", when, got)
		}
		if got := r.Consent(p.Permission("newsletter/post")).State; got != rules.StateWithdrawn {
			t.Errorf("%s: newsletter/post consent state = %d, want StateWithdrawn", when, got)
		}
	}
	check("after the write", f.store)
	page := backend.HistoryPage{Limit: 1, Kind: event.Retracted}
	listed, more, err := f.store.History(nthKey(1), page)
	if err != nil || more || len(listed) != 1 || listed[0].Event.Kind != event.Retracted {
		t.Errorf("History(Kind: Retracted) = %+v, %t, %v, want one retraction, false, nil",
			listed, more, err)
	}

	stream := snapshotOf(t, f.store)
	closeStore(t, f.store)
	f.store = openStore(t, o)
	check("after a restart", f.store)
	received := openStore(t, Options{})
	if err := received.Restore(bytes.NewReader(stream)); err != nil {
		t.Fatal(err)
	}
	check("after a snapshot", received)

	to := restoreTarget(t, Options{})
	to.stamp = f.stamp
	to.sendStream(stream, 1)
	if err := to.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	check("after a restore", to.store)
	checkEffects(t, to.apply(to.importRows(0, nthKey(1), mistaken))[0], event.Superseded)
	check("after a repeated import", to.store)
	checkEffects(t, to.write(nthKey(1), eventAt(event.Withdrawn, 0)), event.Applied)
}

// TestRetractedErasure retracts an erasure. The removed consents don't come back, but they can be
// recorded again.
func TestRetractedErasure(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	email := f.store.Head().Tenants[testTenant].Policy.Permission("newsletter/email")
	state := func() rules.State { return f.record(nthKey(1)).Consent(email).State }
	consented := granted(firstStamp-30, "newsletter/email")
	erasure := eventAt(event.Erased, firstStamp)
	f.write(nthKey(1), consented, eventAt(event.Withdrawn, firstStamp-20, "newsletter/post"),
		erasure)
	retraction := retractionOf(firstStamp+1, erasure)
	checkEffects(t, f.write(nthKey(1), retraction), event.Applied)
	r := f.record(nthKey(1))
	if r.SuppressedAt() != 0 || r.ErasedAt() != 0 || state() == rules.StateGiven {
		t.Errorf("after retracting the erasure: SuppressedAt() = %s, ErasedAt() = %s, state = %d, "+
			"want zero times and no consent", r.SuppressedAt(), r.ErasedAt(), state())
	}
	checkEffects(t, f.write(nthKey(1), consented), event.Applied)
	if state() != rules.StateGiven {
		t.Errorf("state after recording the consent again = %d, want StateGiven", state())
	}

	checkEffects(t, f.write(nthKey(1), retractionOf(firstStamp+2, retraction)), event.Applied)
	for _, e := range history(t, f.store, nthKey(1)) {
		if e.Event.Kind == event.Granted {
			t.Errorf("history contains %+v after the erasure was reinstated, want no "+
				"Granted events", e)
		}
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}

// TestTwoWithdrawalsOfOneInstant writes identical withdrawals in one entry, as if the service desk
// and the subject had each sent one. Each retraction must cancel only one withdrawal.
func TestTwoWithdrawalsOfOneInstant(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	email := f.store.Head().Tenants[testTenant].Policy.Permission("newsletter/email")
	f.write(nthKey(1), granted(firstStamp, "newsletter/email"))
	var commands []Command
	for range 3 {
		c := f.command(nthKey(1), eventAt(event.Withdrawn, 0))
		c.Writer = "v2"
		commands = append(commands, c)
	}
	f.apply(commands...)
	events := history(t, f.store, nthKey(1))
	if len(events) != 4 {
		t.Fatalf("history has %d events, want 4", len(events))
	}
	for i, want := range []rules.State{
		rules.StateWithdrawn, rules.StateWithdrawn, rules.StateGiven,
	} {
		f.write(nthKey(1), retractionOf(0, events[i+1].Event))
		if got := f.record(nthKey(1)).Consent(email).State; got != want {
			t.Errorf("consent state after retracting %d of 3 withdrawals = %d, want %d",
				i+1, got, want)
		}
	}
}

// TestRetractedOptOutAgain records an opt-out with the same time and content as a retracted
// opt-out. It stays retracted only if it comes from a list.
func TestRetractedOptOutAgain(t *testing.T) {
	t.Parallel()
	const email = "newsletter/email"
	for _, tt := range []struct {
		name     string
		isDated  bool
		imported bool
		state    rules.State
		events   int
	}{
		{"in a list", true, true, rules.StateGiven, 3},
		{"with its date", true, false, rules.StateWithdrawn, 4},
		{"without a date", false, false, rules.StateWithdrawn, 4},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.write(nthKey(1), granted(0, email))

			optOut := eventAt(event.Withdrawn, f.stamp+second, email) // the next entry's time
			retracted := f.command(nthKey(1), optOut, retractionOf(0, optOut))
			if !tt.isDated {
				optOut.OccurredAt = 0
			}
			again := f.command(nthKey(1), optOut)
			again.Write.Import = tt.imported
			f.apply(retracted, again)

			if got := f.consent(email).State; got != tt.state {
				t.Errorf("consent state = %d, want %d", got, tt.state)
			}
			if got := len(history(t, f.store, nthKey(1))); got != tt.events {
				t.Errorf("the history has %d events, want %d", got, tt.events)
			}
		})
	}
}

// TestOrderOfArrivalDoesNotMatter writes the same events in two orders, in entries of random size,
// and compares the records.
func TestOrderOfArrivalDoesNotMatter(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		events := drawHistory(rt)
		shuffled := rapid.Permutation(slices.Clone(events)).Draw(rt, "order")
		a, b := applyAll(t, rt, events), applyAll(t, rt, shuffled)
		for key := range uint64(subjectsDrawn) {
			if diff := cmp.Diff(
				facts(a.record(nthKey(key))), facts(b.record(nthKey(key))),
			); diff != "" {
				rt.Fatalf("record of subject %d mismatch (-sorted +shuffled):\n%s", key, diff)
			}
		}
	})
}

const subjectsDrawn = 3

// drawHistory generates events with strictly increasing timestamps. The events are an hour old,
// because arrival order does matter within five minutes of a consent (see
// TestOptOutBeforeItsConsent).
func drawHistory(t *rapid.T) []KeyedEvent {
	kinds := []event.Kind{
		event.Granted, event.Granted, event.Requested, event.Confirmed, event.Refused,
		event.Withdrawn, event.Objected,
		event.ObjectionLifted, event.Used, event.Suppressed, event.Unsuppressed,
		event.Restricted, event.Erased,
	}
	var events []KeyedEvent
	for i := range rapid.IntRange(1, 20).Draw(t, "events") {
		kind := rapid.SampledFrom(kinds).Draw(t, "kind")
		permission := rapid.SampledFrom([]string{
			"newsletter/email", "newsletter/post", "crm",
		}).Draw(t, "permission")
		at := firstStamp - hour + consent.Time(i)
		e := eventAt(kind, at, permission)
		switch kind {
		case event.Granted:
			e = granted(at, permission)
		case event.Suppressed, event.Unsuppressed, event.Restricted, event.Erased:
			e = eventAt(kind, at)
		}
		events = append(events, KeyedEvent{
			nthKey(rapid.Uint64Range(0, subjectsDrawn-1).Draw(t, "subject")), e,
		})
	}
	return events
}

// applyAll applies events in entries and commands of random size. It first writes an event with
// every permission name, so that the interned name IDs don't depend on event order.
func applyAll(t *testing.T, rt *rapid.T, events []KeyedEvent) *feeder {
	t.Helper()
	f := newFeederFor(t, rt)
	f.write(nthKey(99), granted(0, "newsletter/email", "newsletter/post", "crm"))
	hasRetraction := slices.ContainsFunc(events, func(e KeyedEvent) bool {
		return e.Event.Kind == event.Retracted
	})
	for len(events) > 0 {
		var commands []Command
		for n := rapid.IntRange(1, 3).Draw(rt, "commands"); n > 0 && len(events) > 0; n-- {
			size := rapid.IntRange(1, len(events)).Draw(rt, "size")

			// Only the opt-outs of a list stay retracted if they arrive after their retraction.
			write := &WriteCommand{Tenant: testTenant, RequestID: f.id(), Events: events[:size]}
			write.Import = hasRetraction
			commands = append(commands, Command{Write: write})
			events = events[size:]
		}
		f.apply(commands...)
	}
	return f
}

// facts returns a record without its index, which depends on the order of arrival.
func facts(r rules.Record) []uint64 {
	words := slices.Clone(r)
	if len(words) > 1 {
		words[1] = 0
	}
	return words
}

// TestOptOutBeforeItsConsent writes an opt-out that arrives after the consent but has an earlier
// timestamp, because the sender's clock is slow.
func TestOptOutBeforeItsConsent(t *testing.T) {
	t.Parallel()
	const name = "newsletter/email"
	tests := []struct {
		name          string
		kind          event.Kind
		behind, after consent.Time // the opt-out's clock skew and arrival delay
		imported      bool
		stands        bool
	}{
		{"two minutes behind", event.Withdrawn, 2 * minute, 30 * second, false, false},
		{"a refusal", event.Refused, 2 * minute, 30 * second, false, false},
		{"an erasure", event.Erased, 2 * minute, 30 * second, false, false},
		{"at the limits", event.Withdrawn, 5 * minute, 5 * minute, false, false},
		{"dated long before", event.Withdrawn, 5*minute + 1, 30 * second, false, true},
		{"arrived long after", event.Withdrawn, 2 * minute, 5*minute + 1, false, true},
		{"a row of a list", event.Withdrawn, 2 * minute, 30 * second, true, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.apply(f.command(nthKey(1), granted(0, name)))
			given := f.stamp
			f.stamp += tt.after - second // apply advances the clock by one second
			denial := event.Event{Kind: tt.kind, OccurredAt: given - tt.behind}
			command := f.command(nthKey(1), denial)
			command.Write.Import = tt.imported
			want := event.Applied
			if tt.stands {
				want = event.Superseded
			}
			checkEffects(t, f.apply(command)[0], want)
			if stands := f.consent(name).State == rules.StateGiven; stands != tt.stands {
				t.Errorf("consent is in effect = %t, want %t", stands, tt.stands)
			}
			f.apply(f.command(nthKey(1), granted(given+second, name)))
			if f.consent(name).State != rules.StateGiven {
				t.Errorf("state after a later consent = %v, want StateGiven", f.consent(name).State)
			}
		})
	}
}

// TestUseOfDormantConsent records uses of a consent under a policy with dormant_after. The use on
// day 25 is past the dormancy period, until earlier uses arrive and show that the consent was still
// active.
func TestUseOfDormantConsent(t *testing.T) {
	t.Parallel()
	const name, day = "newsletter/email", 24 * 60 * minute
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy([]byte("purposes: {newsletter: {bases: [consent], direct_marketing: true, "+
		"dormant_after: 10d, channels: {email: {}}}}"), "")
	given := f.stamp - 30*day
	write := func(e event.Event, want event.Effect) {
		t.Helper()
		checkEffects(t, f.apply(f.command(nthKey(1), e))[0], want)
	}
	use := func(n consent.Time) event.Event { return eventAt(event.Used, given+n*day, name) }
	write(granted(given, name), event.Applied)
	write(use(25), event.Applied)
	write(use(25), event.Unchanged) // a duplicate
	for _, n := range []consent.Time{9, 18} {
		write(use(n), event.Applied)
	}
	if got := f.consent(name).LastUsedAt; got != given+18*day {
		t.Errorf("LastUsedAt = %v, want %v (day 18)", got, given+18*day)
	}
	write(use(26), event.Applied)
	if got := len(history(t, f.store, nthKey(1))); got != 5 {
		t.Errorf("history has %d events, want 5", got)
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}
