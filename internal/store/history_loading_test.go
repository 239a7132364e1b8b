package store

import (
	"cmp"
	"errors"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestFoldedWithoutHistory applies random logs with long runs of identical events. It then replays
// each log with full history reads, as released versions do. Both runs must produce the same state.
func TestFoldedWithoutHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{
			Logger: discardLogger, minSummarized: 1,
			erasedAtOnce: rapid.SampledFrom([]int{1, 10, MaxUntestedEvents}).Draw(rt, "erased at once"),
		})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, s)
		f := newFeeder(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		l := randomLog{rt: rt, f: f, relinks: rapid.Bool().Draw(rt, "relinks")}
		var backup []byte
		for i := range rapid.IntRange(1, 25).Draw(rt, "entries") {
			switch l.draw(16, "backup or restore") {
			case 0:
				backup = snapshotOf(t, s)
			case 1:
				if backup != nil {
					f.replace(t, uint64(i), backup)
				}
			}
			if commands := l.commands(); len(commands) > 0 {
				f.apply(commands...)
			}
			if key := nthKey(uint64(l.draw(8, "studied"))); len(f.record(key)) > 0 {
				if err := s.buildSummary(t.Context(), s.state.Load(), key); err != nil {
					rt.Fatal(err)
				}
			}
		}
		if !f.replaysAlike() {
			rt.Fatal("replaying the log with full histories produced a different state")
		}
	})
}

// TestErasedInSteps applies random logs to one store that erases incrementally and one that erases
// in a single step. The incremental store must never allow more than the other store, and must
// eventually delete every erased event.
func TestErasedInSteps(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger, erasedAtOnce: 1})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, s)
		whole, err := Open(Options{Logger: discardLogger})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, whole)
		f := newFeeder(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		l := randomLog{rt: rt, f: f}
		for i := range rapid.IntRange(1, 25).Draw(rt, "entries") {
			switch l.draw(12, "erase or restore") {
			case 0, 1:
				erasure := KeyedEvent{nthKey(0), eventAt(event.Erased, f.stamp+1)}
				l.written = append(l.written, erasure)
				f.apply(f.command(erasure.Key, erasure.Event))
			case 2:
				f.replace(t, uint64(i+1), snapshotOf(t, s))
			default:
				f.apply(l.commands()...)
			}
			f.applyLog(whole, f.index())
			for _, p := range s.Head().Tenants[testTenant].Policy.Permissions {
				isAllowed := func(in *Store) bool {
					r := in.Record(nthKey(0), new(Buffer))
					return rules.Decide(&p, r, rules.Question{}, f.stamp).Allowed
				}
				if isAllowed(s) && !isAllowed(whole) {
					rt.Fatalf("%s is allowed with incremental erasure, want denied as with "+
						"single-step erasure", p.Name)
				}
			}
		}
		for s.NextDue() <= f.stamp {
			f.apply()
		}
		for _, h := range history(t, s, nthKey(0)) {
			if h.Event.OccurredAt <= f.record(nthKey(0)).ErasedAt() && h.RetainedUntil == 0 &&
				!h.Event.OutlivesErasure() {
				rt.Fatalf("history still contains %+v after the erasure finished", h)
			}
		}
	})
}

// TestReplayedOptOut simulates a stuck client that keeps replaying one withdrawal. Later operations
// on the same id must not load the whole history into memory.
func TestReplayedOptOut(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	// Loading the full history would allocate four times the limit. The limit leaves room for the
	// ledger's own allocations.
	const events, batch, most = 100_000, 500, 100 << 20
	f := newFeeder(t, openStore(t, Options{Dir: t.TempDir(), FS: vfs.Default}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	write := func(events ...event.Event) Result {
		return f.apply(f.command(nthKey(1), events...))[0]
	}
	write(granted(0, "newsletter/email"))
	var replayed event.Event
	for range events / batch {
		equal := make([]event.Event, batch)
		for i := range equal {
			equal[i] = eventAt(event.Withdrawn, f.stamp+1+consent.Time(i), "newsletter/email")
		}
		replayed = equal[batch/2]
		write(equal...)
		f.log[len(f.log)-1] = nil
	}
	measure := func(what string, act func() Result) {
		t.Helper()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if r := act(); r.Err != nil {
			t.Errorf("%s failed: %v", what, r.Err)
		}
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > most {
			t.Errorf("%s allocated %d bytes, want at most %d", what, took, most)
		}
	}
	again := granted(0, "newsletter/email")
	again.Evidence.Reference = "form-2"
	for _, e := range []event.Event{
		again, eventAt(event.Withdrawn, f.stamp-5, "newsletter/email"), replayed,
		eventAt(event.Used, 0, "newsletter/email"), retractionOf(0, replayed),
		eventAt(event.Erased, 0), again,
	} {
		w := f.command(nthKey(1), e).Write
		measure("a preview of "+e.Kind.String(), func() Result {
			r, err := f.store.Preview(*w, f.stamp+1)
			r.Err = cmp.Or(r.Err, err)
			return r
		})
		measure(e.Kind.String(), func() Result { return write(e) })
	}
	measure("a link", func() Result {
		w := f.command(Key{})
		w.Write.Events = linkEvents(0, nthKey(1), nthKey(2))
		return f.apply(w)[0]
	})
	if state := f.consent("newsletter/email").State; state == rules.StateGiven {
		t.Error("consent state after the erasure = StateGiven, want any other state")
	}
	tenant := f.store.Head().Tenants[testTenant]
	_, err := f.store.PastRecord(tenant, nthKey(1), f.stamp)
	if !errors.Is(err, consent.ErrLongHistory) {
		t.Errorf("PastRecord() = %v, want %v", err, consent.ErrLongHistory)
	}
}

// randomLog generates random commands for two subjects.
type randomLog struct {
	rt      *rapid.T
	f       *feeder
	written []KeyedEvent
	relinks bool // whether to generate frequent links and unlinks
}

func (l *randomLog) draw(of int, name string) int { return rapid.IntRange(0, of-1).Draw(l.rt, name) }

func (l *randomLog) commands() (commands []Command) {
	for range 1 + l.draw(3, "commands") {
		c := l.f.command(Key{})
		if l.draw(3, "import") == 0 {
			c.Write.Import, c.Write.ImportNumber = true, 1+uint64(l.draw(2, "number"))
		}
		for range 1 + l.draw(3, "events") {
			l.addTo(c.Write)
		}
		if c.Write.ImportNumber != 0 && l.draw(30, "undo") == 0 {
			c = Command{Import: &ImportCommand{
				Tenant: testTenant, Number: c.Write.ImportNumber, Subjects: []Key{nthKey(0), nthKey(1)},
			}}
		}
		commands = append(commands, c)
	}
	return commands
}

// addTo appends a random event to w, possibly repeated several times.
func (l *randomLog) addTo(w *WriteCommand) {
	key := nthKey(uint64(l.draw(2, "subject")))
	e := eventAt(rapid.SampledFrom([]event.Kind{
		event.Granted, event.Granted, event.Granted, event.Confirmed, event.Used,
		event.EvidenceAdded, event.Withdrawn, event.Withdrawn, event.Requested,
		event.ObjectionLifted, event.Refused, event.Objected, event.Restricted,
		event.Unrestricted, event.Unsuppressed,
	}).Draw(l.rt, "kind"), 0, benchPermissions[l.draw(2, "permission")])
	rare := l.draw(40, "rare")
	if l.relinks && rare > 28 {
		rare = 5 + rare%2
	}
	switch rare {
	case 0:
		e = eventAt(event.Erased, 0)
	case 1:
		yes := true
		e = event.Event{
			Kind: event.AttributesSet, Attributes: event.Attributes{GuardianAuthorised: &yes},
		}
	case 2:
		e = eventAt(event.Suppressed, 0)
	case 3, 4:
		if len(l.written) > 0 {
			of := l.written[l.draw(len(l.written), "retracted")]
			key, e = of.Key, retractionOf(0, of.Event)
		}
	case 5:
		if len(w.Events) == 0 {
			w.Events = linkEvents(0, nthKey(0), nthKey(1))
		}
		return
	case 6:
		e = eventAt(event.Unlinked, 0)
	}
	if !e.IsDenial() && e.Kind != event.Retracted && e.Kind != event.Requested {
		e.Evidence.Reference = []string{"", "a", "b", "c"}[l.draw(4, "reference")]
	}
	if e.Kind == event.Used && l.draw(2, "mail") == 0 {
		e.Evidence.Reference = "mail"
	}
	if e.Kind == event.Used && l.draw(2, "dormant") == 0 {
		e.Dormant = e.Scope.Permissions
	}
	if e.Kind == event.Granted && l.draw(4, "terms") == 0 {
		e.Terms.ExpiresAt = l.f.stamp + 30*second
	}
	switch l.draw(8, "time") {
	case 0:
		e.OccurredAt = l.f.stamp - consent.Time(l.draw(10_000, "late by"))
	case 1:
		e.OccurredAt = l.f.stamp + 1 + consent.Time(l.draw(900, "early by"))
	case 2:
		e.Undated = e.Kind != event.Retracted && e.Kind != event.Erased
	case 3:
		if len(l.written) > 0 && e.Kind != event.Retracted { // reuse a timestamp
			e.OccurredAt = l.written[l.draw(len(l.written), "beside")].Event.OccurredAt
		}
	}
	times := 1
	if e.Kind.IsDenial() || e.Kind == event.ObjectionLifted {
		times += max(0, l.draw(12, "times")-4)
	}
	for range times {
		w.Events = append(w.Events, KeyedEvent{key, e})
		if e.OccurredAt != 0 {
			l.written = append(l.written, KeyedEvent{key, e})
			e.OccurredAt = min(e.OccurredAt+1, l.f.stamp+999)
		}
	}
}
