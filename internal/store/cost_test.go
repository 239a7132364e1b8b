package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// longID writes a long history for one id. Like a leader, it keeps each command within the cost
// limits.
type longID struct {
	*feeder
	last event.Event // a recent event in the history
}

// historyKinds lists generators of long histories. Each returns the i-th event with the given
// timestamp.
var historyKinds = map[string]func(i int, at consent.Time) event.Event{
	"equal withdrawals": func(_ int, at consent.Time) event.Event {
		return eventAt(event.Withdrawn, at, "newsletter/email")
	},
	"withdrawals in turns": func(i int, at consent.Time) event.Event {
		return eventAt(event.Withdrawn, at, benchPermissions[i%2])
	},
	"uses": func(i int, at consent.Time) event.Event {
		e := eventAt(event.Used, at, "newsletter/email")
		e.Evidence.Reference = fmt.Sprint("mail-", i)
		return e
	},
	"consents": form,
}

func form(i int, at consent.Time) event.Event {
	e := granted(at, "newsletter/email")
	e.Evidence.Reference = fmt.Sprint("form-of-", i)
	return e
}

// newLongID opens a store and writes one consent, followed by the given number of events.
func newLongID(tb testing.TB, o Options, kind string, events int, number uint64) *longID {
	tb.Helper()
	l := &longID{feeder: newFeeder(tb, openStore(tb, o))}
	l.mustPutPolicy(shopPolicy(tb, 1), "")
	l.apply(l.command(nthKey(1), granted(0, "newsletter/email")))
	for written := 0; written < events; {
		batch := make([]event.Event, min(events-written, 999))
		for i := range batch {
			batch[i] = historyKinds[kind](written+i, l.stamp+1+consent.Time(i))
		}
		c := l.command(nthKey(1), batch...)
		c.Write.Import, c.Write.ImportNumber = number != 0, number
		l.apply(c)
		l.last, written = batch[0], written+len(batch)
	}
	return l
}

// limit returns a command as the leader would propose it.
func (l *longID) limit(c Command) (Command, error) {
	c.Rules = version.NewestRules
	load, err := l.store.EstimateCost(&c)
	if err == nil && load.ReadsLong {
		c.Write, err = l.store.FitToBudget(c, load, l.stamp+second)
	}
	return c, err
}

func (l *longID) mustLimit(c Command) Command {
	l.tb.Helper()
	c, err := l.limit(c)
	if err != nil {
		l.tb.Fatal(err)
	}
	return c
}

// longCommands lists commands that may need to read the subject's history.
var longCommands = map[string]func(l *longID) Command{
	"consent": func(l *longID) Command { return l.command(nthKey(1), form(-1, 0)) },
	"late consent": func(l *longID) Command {
		return l.command(nthKey(1), form(-2, firstStamp))
	},
	"late withdrawal": func(l *longID) Command {
		return l.command(nthKey(1), eventAt(event.Withdrawn, firstStamp, "newsletter/email"))
	},
	"late withdrawals": func(l *longID) Command {
		late := make([]event.Event, 500)
		for i := range late {
			late[i] = eventAt(event.Withdrawn, firstStamp-consent.Time(i), "newsletter/email")
		}
		return l.command(nthKey(1), late...)
	},
	"opt-outs of two kinds": func(l *longID) Command {
		return l.command(nthKey(1), eventAt(event.Suppressed, 0), eventAt(event.Erased, 0),
			eventAt(event.Withdrawn, 0, "newsletter/email"))
	},
	"retraction": func(l *longID) Command {
		return l.command(nthKey(1), retractionOf(0, l.last))
	},
	"link": func(l *longID) Command {
		c := l.command(Key{})
		c.Write.Events = linkEvents(0, nthKey(1), nthKey(2))
		return c
	},
	"erasure": func(l *longID) Command { return l.command(nthKey(1), eventAt(event.Erased, 0)) },
	"undo": func(*longID) Command {
		return Command{Import: &ImportCommand{
			Tenant: testTenant, Number: 1, Subjects: []Key{nthKey(1)},
		}}
	},
}

// TestFitToBudget checks that a late event keeps its date if the history has at most maxLateHistory
// events. With a longer history, a late opt-out takes its arrival time, and other late events are
// rejected. Events that don't need the history are unaffected.
func TestFitToBudget(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "equal withdrawals", maxLateHistory-1, 0)
	check := func(name string, want error, keepsDates bool) {
		t.Helper()
		sent := longCommands[name](l)
		c, err := l.limit(sent)
		if !errors.Is(err, want) || err == nil && (c.Write == sent.Write) != keepsDates {
			t.Errorf("limit(%s) = %v, dates kept %t, want %v, %t",
				name, err, c.Write == sent.Write, want, keepsDates)
		}
	}
	check("late consent", nil, true)
	check("late withdrawal", nil, true)
	l.apply(l.command(nthKey(1), eventAt(event.Suppressed, 0)))
	check("late consent", consent.ErrLongHistory, true)
	check("retraction", consent.ErrLongHistory, true)
	check("late withdrawal", nil, false)
	for _, name := range []string{"consent", "link", "erasure", "opt-outs of two kinds"} {
		check(name, nil, true)
	}

	late := eventAt(event.Suppressed, firstStamp)
	l.write(nthKey(2), granted(0, "newsletter/email"))
	c := l.command(nthKey(1), late)
	c.Write.Events = append(c.Write.Events, KeyedEvent{nthKey(2), late},
		KeyedEvent{nthKey(2), form(1, firstStamp)})
	c, err := l.limit(c)
	if err != nil || c.Write.Events[0].Event.OccurredAt != 0 ||
		c.Write.Events[1].Event.OccurredAt != firstStamp {
		t.Errorf("limit(late events for two ids) = %+v, %v, want the date cleared only for the id "+
			"with the long history", c.Write, err)
	}
}

// TestFitWhileSummarizing checks that a consent fails with errSummaryPending until the background
// job has summarized the history, while an opt-out is accepted immediately.
func TestFitWhileSummarizing(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "withdrawals in turns", maxCost/costSummarized+1, 0)
	if _, err := l.limit(longCommands["consent"](l)); !errors.Is(err, errSummaryPending) {
		t.Errorf("limit(consent) = %v, want %v", err, errSummaryPending)
	}
	if _, err := l.limit(longCommands["late withdrawal"](l)); err != nil {
		t.Errorf("limit(late withdrawal) = %v, want nil", err)
	}
	nightly := l.command(nthKey(1), l.last)
	nightly.Write.Import = true
	if _, err := l.limit(nightly); !errors.Is(err, errSummaryPending) {
		t.Errorf("limit(imported replay of an opt-out) = %v, want %v", err, errSummaryPending)
	}
	if err := l.store.BuildSummaries(t.Context()); err != nil {
		t.Fatal(err)
	}
	l.mustLimit(longCommands["consent"](l))
	if l.mustLimit(nightly).Write != nightly.Write {
		t.Error("limit(imported replay of an opt-out) rewrote the command, want it unchanged")
	}
}

// TestDenialsFromArrival checks that any mix of blocking events, once dated with their arrival
// time, ends a consent without reading the history.
func TestDenialsFromArrival(t *testing.T) {
	t.Parallel()
	void := form(-1, 0)
	void.Evidence.Method = event.MethodPreTicked
	for _, denial := range []event.Event{
		void, eventAt(event.Erased, 0), eventAt(event.Withdrawn, firstStamp, "newsletter/email"),
	} {
		l := newLongID(t, Options{erasedAtOnce: 10}, "uses", countedFrom, 0)
		c := l.command(nthKey(1), denial, eventAt(event.Refused, 0, "games"), denial, denial)
		c.Write = c.Write.WithArrivalTimes(Cost{Long: map[Key]bool{nthKey(1): true}})
		l.apply(c)
		readsHistory := l.store.lastHistoryRead.Load() != nil
		if readsHistory || l.consent("newsletter/email").State == rules.StateGiven {
			t.Errorf("apply(%+v) read the history or left the consent in StateGiven, want neither",
				denial)
		}
	}
}

// TestDenialsOfOneCall checks that all opt-outs in an ordinary request get its arrival time, so
// that a consent sent immediately afterwards is newer.
func TestDenialsOfOneCall(t *testing.T) {
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 300, 0)
	var denials []event.Event
	for i := range 20 {
		denials = append(denials, eventAt(event.Withdrawn, 0, fmt.Sprint("purpose-", i)))
	}
	r := l.apply(l.command(nthKey(1), denials...))[0]
	if newest := l.record(nthKey(1)).Newest(); newest != r.Stamp {
		t.Errorf("last opt-out is dated %d ms after its arrival, want 0", newest-r.Stamp)
	}
}

// TestDryRunEndsAnywhere aborts dry runs at various points by exhausting their cost budget. An
// aborted dry run must not panic or change the state.
func TestDryRunEndsAnywhere(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger, minSummarized: 1})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, s)
		f := newFeeder(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		l := randomLog{rt: rt, f: f, relinks: rapid.Bool().Draw(rt, "relinks")}
		for range 8 {
			commands := l.commands()
			f.apply(commands...)
			for left := 0; left < 500 && commands[0].Write != nil; left += 1 + left {
				e, _, err := s.beginPreview(f.stamp + second)
				if err != nil {
					rt.Fatal(err)
				}
				defer e.endPreview() //nolint:gocritic // before the store closes, also after a panic
				again := *commands[0].Write
				again.Events, e.budget.isLimited, e.budget.spent = slices.Clone(again.Events), true, maxCost-left
				e.collectRetractions(&again)
				_, _ = writeEvents(e, &again)
				mergeLinkedRecords(e)
			}
		}
		if !f.replaysAlike() {
			rt.Fatal("state after dry runs differs from a replay of the log, want the same state")
		}
	})
}

// TestFitManyEvents checks that all events in a request share one cost budget, even if the history
// is short.
func TestFitManyEvents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "consents", 1000, 1)
	late := make([]event.Event, 500)
	for i := range late {
		late[i] = form(-i, firstStamp-consent.Time(i))
	}
	for events, want := range map[int]error{10: nil, 500: consent.ErrLongHistory} {
		if _, err := l.limit(l.command(nthKey(1), late[:events]...)); !errors.Is(err, want) {
			t.Errorf("limit(%d late consents) = %v, want %v", events, err, want)
		}
	}
	c := longCommands["late withdrawals"](l)
	if limited, err := l.limit(c); err != nil || limited.Write.Events[0].Event.OccurredAt != 0 {
		t.Errorf("limit(500 late withdrawals) = %v, want nil and their dates cleared", err)
	}
	c.Write.Import = true
	if _, err := l.limit(c); !errors.Is(err, consent.ErrLongHistory) {
		t.Errorf("limit(import of 500 late withdrawals) = %v, want ErrLongHistory", err)
	}
	load, err := l.store.EstimateCost(new(longCommands["undo"](l)))
	if err != nil || load.Events != removalReads*1001 || len(load.Long) > 0 {
		t.Errorf("EstimateCost(undo) = %+v, %v, want %d events and no long histories",
			load, err, removalReads*1001)
	}
}

// TestFormerLinkIsReadOnce checks that repeated writes to an id don't reread the history of a
// formerly linked id.
func TestFormerLinkIsReadOnce(t *testing.T) {
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 2*minSummarized, 0)
	l.apply(longCommands["link"](l))
	l.apply(l.command(nthKey(1), eventAt(event.Unlinked, 0)))
	for i := range 3 {
		l.apply(l.command(nthKey(1), eventAt(event.Withdrawn, 0)))
		l.apply(l.command(nthKey(2), eventAt(event.Withdrawn, 0)))
		if read := l.store.lastHistoryRead.Load(); i > 0 && read != nil {
			t.Errorf("write %d read the history of %x, want no history read", i, *read)
		}
	}
	if !l.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state, want the " +
			"same state")
	}
}

// BenchmarkLargestEntry applies each command in longCommands to each kind of history, unless
// FitToBudget rejects the command. The largest-ms metric is the duration of the slowest entry,
// including the follow-up entries of an erasure.
func BenchmarkLargestEntry(b *testing.B) {
	sizes := []int{4_900, 9_900, 14_000, 34_000, 99_000, 400_000}
	if testing.Short() {
		sizes = sizes[:1]
	}
	for _, kind := range slices.Sorted(maps.Keys(historyKinds)) {
		for _, events := range sizes {
			b.Run(fmt.Sprint(kind, "/", events), func(b *testing.B) {
				l := newLongID(b, Options{Dir: b.TempDir()}, kind, events, 1)
				before, stamp, log := snapshotOf(b, l.store), l.stamp, l.log
				largest, report := time.Duration(0), ""
				for _, name := range slices.Sorted(maps.Keys(longCommands)) {
					l.stamp, l.log = stamp, log
					err := errors.Join(l.store.Restore(bytes.NewReader(before)), l.store.BuildSummaries(b.Context()))
					if err != nil {
						b.Fatal(err)
					}
					c, err := l.limit(longCommands[name](l))
					if err != nil {
						report += fmt.Sprintf("%s: refused; ", name)
						continue
					}
					took := l.slowestEntry(c)
					largest = max(largest, took)
					report += fmt.Sprintf("%s: %d ms; ", name, took.Milliseconds())
				}
				b.Log(report)
				b.ReportMetric(float64(largest.Milliseconds()), "largest-ms")
			})
		}
	}
}

// slowestEntry applies c, followed by empty entries until no deferred work is due. It returns the
// longest apply time.
func (l *longID) slowestEntry(c Command) (slowest time.Duration) {
	runtime.GC()
	for commands := []Command{c}; commands != nil || l.store.NextDue() <= l.stamp; commands = nil {
		began := time.Now()
		l.apply(commands...)
		slowest = max(slowest, time.Since(began))
	}
	return slowest
}

// TestUseFoldsNoHistory checks that a Used event loads the history for folding only if it
// references a consent form. A request that logs a mailing to many people therefore reads their
// histories without folding them.
func TestUseFoldsNoHistory(t *testing.T) {
	t.Parallel()
	for reference, want := range map[string]bool{"another mail": false, "form-1": true} {
		l := newLongID(t, Options{}, "uses", 2*minSummarized, 0)
		l.store.state.Load().histories.forget(nthKey(1))
		use := eventAt(event.Used, 0, "newsletter/email")
		use.Evidence.Reference = reference
		l.apply(l.command(nthKey(1), use))
		if isLoaded := l.store.lastHistoryRead.Load() != nil; isLoaded != want {
			t.Errorf("Used event with reference %q: history loaded = %t, want %t",
				reference, isLoaded, want)
		}
	}
}

// TestRepeatedRejectionReadsNoHistory checks that rejecting a write for the second time doesn't
// read the history. This matters because an import needs one dry run per rejected row.
func TestRepeatedRejectionReadsNoHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "consents", 0, 0)
	number := l.beginImport()
	l.apply(l.importRows(number, nthKey(1), kioskLog(0, 16_000)...))
	late := func() Command { return l.command(nthKey(1), form(-1, firstStamp-hour)) }
	if _, err := l.limit(late()); !errors.Is(err, consent.ErrLongHistory) {
		t.Fatalf("FitToBudget(late consent) = %v, want ErrLongHistory", err)
	}

	txn, err := l.store.beginDryRun(l.stamp, version.NewestRules)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = writeEvents(txn, late().Write)
	read := txn.subject(nthKey(1)).run.read
	txn.endPreview()
	if !errors.Is(txn.err, consent.ErrLongHistory) || read != 0 {
		t.Errorf("second dry run = %v after %d events, want ErrLongHistory after 0", txn.err, read)
	}

	l.undoImport(number)
	if err := l.store.dryRun(withRules([]Command{late()})[0],
		Cost{Long: map[Key]bool{nthKey(1): true}}, l.stamp); err != nil {
		t.Errorf("dryRun(late consent after the undo) = %v, want nil", err)
	}
}
