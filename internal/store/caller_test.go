package store

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// writeBy applies a write on behalf of the given caller.
func (f *feeder) writeBy(caller string, key Key, events ...event.Event) Result {
	f.tb.Helper()
	c := f.command(key, events...)
	c.Write.Caller = caller
	return f.apply(c)[0]
}

// callersOf returns the callers of all events of a subject, including retained evidence.
func callersOf(tb testing.TB, s *Store, key Key) (callers []string) {
	tb.Helper()
	for _, e := range history(tb, s, key) {
		callers = append(callers, e.Caller)
	}
	return callers
}

// TestHistoryNamesCallers checks that each event's caller survives an erasure, a restart, a
// snapshot and a restore. The history starts with an event that has no caller.
func TestHistoryNamesCallers(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := newFeeder(t, openStore(t, o))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	at := firstStamp - 10*minute
	f.write(nthKey(1), granted(at, phone))
	f.writeBy("shop-web", nthKey(1), granted(at+1, phone),
		eventAt(event.Withdrawn, at+2, "newsletter/post"))
	f.writeBy("", nthKey(1), eventAt(event.Withdrawn, at+3, "newsletter/email"))
	f.writeBy("dpo", nthKey(1), eventAt(event.Erased, at+4))
	check := func(when string, s *Store) {
		t.Helper()
		want := []string{"", "shop-web", "shop-web", "", "dpo"}
		if diff := cmp.Diff(want, callersOf(t, s, nthKey(1))); diff != "" {
			t.Errorf("%s: callers mismatch (-want +got):\n%s", when, diff)
		}
		events := history(t, s, nthKey(1))
		if _, retained := summary(events); retained != 2 {
			t.Errorf("%s: got %d events retained as evidence, want 2", when, retained)
		}
		page := backend.HistoryPage{Limit: 10, Kind: event.Erased}
		erasures, _, err := s.History(nthKey(1), page)
		if err != nil || len(erasures) != 1 || erasures[0].Caller != "dpo" {
			t.Errorf("%s: History(Kind: Erased) = %+v, %v, want one erasure by caller dpo",
				when, erasures, err)
		}
	}
	check("after the write", f.store)
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state, want the same state")
	}

	stream := snapshotOf(t, f.store)
	if held, err := Inspect(bytes.NewReader(stream)); err != nil ||
		held.Rules != version.NewestRules {
		t.Errorf("Inspect(snapshot) = rules version %d, %v, want %d",
			held.Rules, err, version.NewestRules)
	}
	closeStore(t, f.store)
	check("after a restart", openStore(t, o))
	received := openStore(t, Options{})
	if err := received.Restore(bytes.NewReader(stream)); err != nil {
		t.Fatal(err)
	}
	check("after a snapshot", received)

	to := restoreTarget(t, Options{})
	to.stamp = f.stamp
	to.sendStream(stream, 3)
	if err := to.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	check("after a restore", to.store)
}

// TestRetryAndReplayByAnotherCaller retries a request and replays an event as a different caller.
// Both are deduplicated, so the history keeps the original caller.
func TestRetryAndReplayByAnotherCaller(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	denial := eventAt(event.Withdrawn, firstStamp, "crm")
	c := f.command(nthKey(1), denial)
	var first Result
	for i, caller := range []string{"crm", "shop-web", ""} {
		c.Write.Caller = caller
		r := f.apply(c)[0]
		if i == 0 {
			first = r
		}
		if diff := cmp.Diff(first, r); diff != "" || r.Err != nil {
			t.Errorf("retry by caller %q: error = %v, want nil and the same result (-first "+
				"+retry):\n%s", caller, r.Err, diff)
		}
	}
	checkEffects(t, f.writeBy("shop-web", nthKey(1), denial), event.Unchanged)
	if got := callersOf(t, f.store, nthKey(1)); !slices.Equal(got, []string{"crm"}) {
		t.Errorf("callers in the history = %q, want only crm", got)
	}
}

// TestCallersChangeNothing writes the same events with and without callers. Only the callers in the
// histories may differ.
func TestCallersChangeNothing(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		events := drawHistory(rt)
		named, plain := memoryFeeder(t, rt), memoryFeeder(t, rt)
		callerAt := map[uint64]string{}
		for _, e := range events {
			if rapid.IntRange(0, 3).Draw(rt, "undated") == 0 {
				e.Event.OccurredAt = 0
			}
			caller := rapid.SampledFrom([]string{"", "a", "shop-web", "\xff"}).Draw(rt, "caller")
			a := named.writeBy(caller, e.Key, e.Event)
			b := plain.writeBy("", e.Key, e.Event)
			callerAt[named.index()] = caller
			if diff := cmp.Diff(b, a); diff != "" {
				rt.Fatalf("write result mismatch (-without callers +with callers):\n%s", diff)
			}
		}
		for key := range uint64(subjectsDrawn) {
			if !slices.Equal(plain.record(nthKey(key)), named.record(nthKey(key))) {
				rt.Fatalf("record of subject %d with callers = %x, want %x",
					key, named.record(nthKey(key)), plain.record(nthKey(key)))
			}
			got := history(t, named.store, nthKey(key))
			for i := range got {
				if got[i].Caller != callerAt[got[i].Index] {
					rt.Fatalf("recorded event = %+v, want caller %q",
						got[i], callerAt[got[i].Index])
				}
				got[i].Caller = ""
			}
			if diff := cmp.Diff(history(t, plain.store, nthKey(key)), got); diff != "" {
				rt.Fatalf("History() mismatch (-without callers +with callers):\n%s", diff)
			}
		}
		if !named.replaysAlike() {
			rt.Fatal("replaying the log produced a different state, want the same state")
		}
	})
}

// memoryFeeder returns a feeder for an in-memory store that is closed after each rapid iteration.
func memoryFeeder(t *testing.T, rt *rapid.T) *feeder {
	t.Helper()
	s, err := Open(Options{Logger: discardLogger})
	if err != nil {
		rt.Fatal(err)
	}
	rt.Cleanup(func() { closeStore(t, s) })
	return newFeeder(t, s)
}

// TestCallerNeedsRules checks that encoding a write for a rules version without callers drops only
// the caller. It also checks that WithCaller gives the same encoding as EncodeCommand.
func TestCallerNeedsRules(t *testing.T) {
	t.Parallel()
	plain := Command{Write: &WriteCommand{
		Tenant: testTenant, RequestID: requestID(firstStamp, 1),
		Events: []KeyedEvent{{nthKey(1), granted(firstStamp, "newsletter/email")}},
	}}
	w := *plain.Write
	w.Caller = "crm"
	named := Command{Write: &w}
	if !bytes.Equal(EncodeCommand(named), EncodeCommand(plain)) {
		t.Errorf("EncodeCommand(write with a caller) for release 0.1.0 = %x, want %x",
			EncodeCommand(named), EncodeCommand(plain))
	}
	named.Rules, named.Writer = version.RetractionRules, "v2"
	want := EncodeCommand(named)
	if c, err := DecodeCommand(want); err != nil || !cmp.Equal(c, named) {
		t.Errorf("DecodeCommand() = %+v, %v, want %+v", c, err, named)
	}
	if _, err := DecodeCommandBy(want, version.UnversionedRules); !errors.Is(err, errEntry) {
		t.Errorf("DecodeCommandBy(UnversionedRules) = %v, want errEntry", err)
	}
	wrapped := plain
	wrapped.Rules, wrapped.Writer = version.RetractionRules, "v1.5"
	for _, text := range [][]byte{EncodeCommand(plain), EncodeCommand(wrapped)} {
		if got := WithCaller(text, "crm", version.RetractionRules, "v2"); !bytes.Equal(got, want) {
			t.Errorf("WithCaller(%x) = %x, want %x", text, got, want)
		}
	}
}

// FuzzDecodeEventValue checks that decoding never panics, that a decoded value survives a round
// trip, and that a filter by kind agrees with the decoded event.
func FuzzDecodeEventValue(f *testing.F) {
	e := granted(firstStamp, "newsletter/email")
	f.Add(appendEventValue(nil, &storedEvent{recordedAt: firstStamp, event: &e}))
	f.Add(appendEventValue(nil, &storedEvent{
		recordedAt: firstStamp, retainedUntil: firstStamp + year, caller: "shop-web", event: &e,
	}))
	first := recording{importNumber: 7, row: 1, at: firstStamp, recordedAt: firstStamp}
	recordings := []recording{
		first, {importNumber: 8, row: 2, at: firstStamp, recordedAt: firstStamp},
		first.replayedBy(9, false),
	}
	f.Add(appendEventValue(nil, &storedEvent{
		recordedAt: firstStamp, event: &e, recordings: recordings,
	}))
	f.Add([]byte{valueFormat, 0, 0, callerMarker, 0xff, 0xff})
	key := eventKey(nil, nthKey(1), eventPosition{firstStamp, 7, 1})
	f.Fuzz(func(t *testing.T, value []byte) {
		got, err := decodeEventValue(key, value)
		if err != nil {
			if !errors.Is(err, errLedger) {
				t.Fatalf("decodeEventValue() = %v, want errLedger", err)
			}
			return
		}
		again, err := decodeEventValue(key, appendEventValue(nil, &got))
		if diff := cmp.Diff(got, again, cmp.AllowUnexported(storedEvent{}, eventPosition{}, recording{})); diff !=
			"" || err != nil {
			t.Fatalf("decodeEventValue(re-encoded value) error = %v, want nil; round trip diff "+
				"(-want +got):\n%s", err, diff)
		}
		if isOfAnotherKind(value, got.event.Kind) || !isOfAnotherKind(value, got.event.Kind+1) {
			t.Fatalf("isOfAnotherKind(%x) disagrees with the decoded event, want false only for "+
				"kind %s", value, got.event.Kind)
		}
	})
}
