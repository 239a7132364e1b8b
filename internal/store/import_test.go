package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// beginImport begins an import and returns its number.
func (f *feeder) beginImport() uint64 {
	f.tb.Helper()
	r := f.apply(Command{Import: &ImportCommand{Tenant: testTenant}})[0]
	if r.Err != nil {
		f.tb.Fatal(r.Err)
	}
	return uint64(r.Stamp)
}

// importRows returns the command that writes events of a subject as rows of an import.
func (f *feeder) importRows(number uint64, key Key, events ...event.Event) Command {
	c := f.command(key, events...)
	c.Write.Import, c.Write.ImportNumber = true, number
	for i := range events {
		c.Write.Rows = append(c.Write.Rows, uint64(i+1))
	}
	return c
}

// undoImport undoes an import, a few subjects at a time.
func (f *feeder) undoImport(number uint64) {
	f.tb.Helper()
	f.undoSubjects(number)
	for after := (*Key)(nil); ; {
		page, err := f.store.ImportedSubjects(testTenant, number, after, 2)
		if err != nil {
			f.tb.Fatal(err)
		}
		if len(page) == 0 {
			return
		}
		var keys []Key
		for _, s := range page {
			keys = append(keys, s.Key)
		}
		after = &keys[len(keys)-1]
		f.undoSubjects(number, keys...)
	}
}

func (f *feeder) undoSubjects(number uint64, keys ...Key) {
	f.tb.Helper()
	c := &ImportCommand{Tenant: testTenant, Number: number, Subjects: keys}
	if r := f.apply(Command{Import: c})[0]; r.Err != nil {
		f.tb.Fatal(r.Err)
	}
}

// TestUndoLikeNeverImported writes random histories with imports and restores, and undoes some
// imports. Each record must equal the fold of the history without the undone imports.
//
// The store remembers the forms of undone consents, so that replays keep their original timestamps
// (see TestUndoneFormStaysWithdrawn). The fold reads these forms from the ledger. They can't be
// derived from the undone rows, because a row that replays an earlier write stores no form.
func TestUndoLikeNeverImported(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	checkUndo(t, drawImported, func(rt *rapid.T, f, model *feeder, key Key) {
		want := f.foldAgain(key, model.foldedEvents(key))
		if len(want) == 0 {
			f.withFoldContext(key, func(in rules.FoldContext) { want = rules.EmptyRecord(in) })
		}
		if got := f.record(key); !slices.Equal(factsOf(got), factsOf(want)) {
			rt.Errorf("record of %v = %x, want %x", key, factsOf(got), factsOf(want))
		}
	})
}

// TestUndoAllowsNobodyElse extends TestUndoLikeNeverImported with links, erasures and other events.
// An undo can't restore erased events, so the test only checks that the store allows nothing that
// the model denies.
func TestUndoAllowsNobodyElse(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	draw := func(rt *rapid.T) []KeyedEvent {
		at := firstStamp - consent.Time(rapid.IntRange(1, 9).Draw(rt, "hours"))*hour
		key := nthKey(rapid.Uint64Range(0, importedDrawn-1).Draw(rt, "subject"))
		if rapid.IntRange(0, 3).Draw(rt, "link") == 0 {
			other := nthKey(rapid.Uint64Range(0, importedDrawn-1).Draw(rt, "other"))
			return linkEvents(at, key, other)
		}
		e := drawFact(rt)
		e.OccurredAt = at
		return []KeyedEvent{{key, e}}
	}
	checkUndo(t, draw, func(rt *rapid.T, f, model *feeder, key Key) {
		policy := f.store.Head().Tenants[testTenant].Policy
		for i := range policy.Permissions {
			p, q := &policy.Permissions[i], rules.Question{SimilarGoods: true}
			if got := rules.Decide(p, f.record(key), q, f.stamp+1); got.Allowed &&
				!rules.Decide(p, model.record(key), q, f.stamp+1).Allowed {
				rt.Errorf("Decide(%v, %s) after the undo = ALLOW, want DENY (record %v, model %v)",
					key, p.Name, factsOf(f.record(key)), factsOf(model.record(key)))
			}
		}
	})
}

// checkUndo compares a store with a model store that never received the undone imports.
func checkUndo(
	t *testing.T, draw func(*rapid.T) []KeyedEvent,
	compare func(rt *rapid.T, f, model *feeder, key Key),
) {
	t.Helper()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		h := &undoHistory{feeder: f, rt: rt, undone: map[uint64]bool{}}
		h.take(&importStep{command: Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: f.id(), Document: []byte(restorePolicy),
		}}})
		h.take(&importStep{command: f.command(nthKey(99), granted(0, "games", "news"))})

		var imports []uint64
		var known [][]KeyedEvent
		for range rapid.IntRange(1, 14).Draw(rt, "steps") {
			var number uint64
			switch rapid.IntRange(0, 7).Draw(rt, "step") {
			case 0:
				imports = append(imports, f.beginImport())
			case 1:
				if len(imports) > 0 {
					h.undo(rapid.SampledFrom(imports).Draw(rt, "undone"))
				}
			case 2:
				h.backUpOrRestore()
			case 3, 4, 5:
				if len(imports) > 0 {
					number = rapid.SampledFrom(imports).Draw(rt, "import")
				}
				fallthrough
			default:
				if len(known) == 0 || rapid.IntRange(0, 2).Draw(rt, "new") == 0 {
					known = append(known, draw(rt))
				}
				h.send(number, rapid.SampledFrom(known).Draw(rt, "events"))
			}
		}

		model := newFeederFor(t, rt)
		h.applyWithoutUndone(model)
		for n := range uint64(importedDrawn) {
			compare(rt, f, model, nthKey(n))
		}
		if !f.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
	})
}

// importStep is a step of a random history.
type importStep struct {
	stamp    consent.Time // the time before the step
	command  Command      // the write to apply, if any
	number   uint64       // the import number, or 0
	backup   bool         // takes a backup
	restore  bool         // restores the newest backup, keeping later opt-outs
	isReplay bool         // the write replays a stored undated row
}

func (s *importStep) key() Key { return s.command.Write.Events[0].Key }

func (s *importStep) event() *event.Event { return &s.command.Write.Events[0].Event }

// do executes the step against f.
func (s *importStep) do(f *feeder, backup *[]byte) {
	f.stamp = s.stamp
	switch {
	case s.backup:
		*backup = snapshotOf(f.tb, f.store)
	case s.restore:
		f.replaceKeeping(f.tb, uint64(s.stamp), *backup)
	default:
		f.mustApply(s.command)
	}
}

// undoHistory writes a history to a store, and collects the steps for its model.
type undoHistory struct {
	*feeder
	rt     *rapid.T
	steps  []*importStep
	undone map[uint64]bool
	backup []byte
}

// take executes a step and records it unchanged for the model.
func (h *undoHistory) take(s *importStep) {
	s.stamp = h.stamp
	s.do(h.feeder, &h.backup)
	h.steps = append(h.steps, s)
}

func (h *undoHistory) undo(number uint64) {
	h.rt.Logf("undoing import %d", number)
	h.undoImport(number)
	h.undone[number] = true
}

func (h *undoHistory) backUpOrRestore() {
	if h.backup == nil {
		h.rt.Log("backup")
		h.take(&importStep{backup: true})
		return
	}

	h.rt.Log("restore")
	h.take(&importStep{restore: true})
}

// send writes events, randomly omitting their timestamps. number is the import number, or 0 for a
// regular write.
func (h *undoHistory) send(number uint64, events []KeyedEvent) {
	c := h.command(Key{})
	if number != 0 {
		c = h.importRows(number, Key{})
	}
	for _, k := range events {
		k.Event = withoutDate(h.rt, k.Event, h.stamp, number != 0)
		c.Write.Events = append(c.Write.Events, k)
	}
	logWrite(h.rt, h.stamp+second, c.Write)

	step := &importStep{stamp: h.stamp, command: c, number: number}
	before := h.foldedEvents(events[0].Key)

	var refusal error
	if h.undone[number] && !c.Write.OnlyDenies() {
		refusal = consent.ErrImportUndone
	}
	if err := h.apply(c)[0].Err; !errors.Is(err, refusal) {
		h.rt.Fatalf("write error = %v, want %v", err, refusal)
	}

	switch kind := events[0].Event.Kind; {
	case refusal != nil:
		return
	case h.undone[number]: // A blocking event is accepted, but as a regular write.
		step.number = 0
		c.Write.ImportNumber = 0
	case kind == event.Granted, kind == event.Unsuppressed, kind == event.ObjectionLifted:
		step.isReplay = h.isReplayedRow(step, before)
	}
	h.steps = append(h.steps, step)
}

func (h *undoHistory) applyWithoutUndone(model *feeder) {
	var backup []byte
	for _, s := range h.steps {
		if h.undone[s.number] || h.isErasedPause(s) {
			continue
		}

		// If the original event was undone, its replay takes the import's timestamp, which is the
		// only timestamp stored for a replay. See recording.replayedBy.
		if s.isReplay && !model.isReplayedRow(s, model.foldedEvents(s.key())) {
			s.event().OccurredAt = consent.Time(s.number)
		}
		s.do(model, &backup)
	}
}

// isErasedPause reports whether step writes a consent with a future start date, and an undone
// erasure deleted that consent. The undo doesn't restore the pause until that date, so another
// legal basis may apply.
func (h *undoHistory) isErasedPause(step *importStep) bool {
	if step.command.Write == nil || step.event().Terms.ValidFrom == 0 {
		return false
	}
	pause := step.event()

	wasErased := slices.ContainsFunc(h.steps, func(s *importStep) bool {
		return h.undone[s.number] && s.key() == step.key() && s.event().Kind == event.Erased
	})
	isStored := slices.ContainsFunc(h.foldedEvents(step.key()), func(e event.Event) bool {
		return e.Terms == pause.Terms && e.Evidence.Reference == pause.Evidence.Reference
	})
	return wasErased && !isStored
}

// isReplayedRow reports whether step writes an undated event that is already in history.
func (f *feeder) isReplayedRow(step *importStep, history []event.Event) (isReplayed bool) {
	f.withFoldContext(step.key(), func(in rules.FoldContext) {
		row := step.event()
		isReplayed = row.Undated && in.IndexOfOriginal(history, *row) >= 0
	})
	return isReplayed
}

const importedDrawn = 3 // number of subjects

// drawImported draws a subject and an event for it.
func drawImported(t *rapid.T) []KeyedEvent {
	key := nthKey(rapid.Uint64Range(0, importedDrawn-1).Draw(t, "subject"))
	permission := rapid.SampledFrom([]string{"games", "news"}).Draw(t, "permission")
	at := firstStamp - consent.Time(rapid.IntRange(1, 4).Draw(t, "hours"))*hour
	kind := rapid.SampledFrom([]event.Kind{
		event.Granted, event.Granted, event.Withdrawn, event.Refused, event.Objected,
		event.Suppressed, event.Unsuppressed,
	}).Draw(t, "kind")
	e := eventAt(kind, at, permission)
	switch kind {
	case event.Granted:
		e = granted(at, permission)
	case event.Suppressed, event.Unsuppressed:
		e = eventAt(kind, at)
	}
	return []KeyedEvent{{key, e}}
}

// withoutDate returns e, randomly changed into an event sent without a timestamp.
func withoutDate(t *rapid.T, e event.Event, now consent.Time, imported bool) event.Event {
	if rapid.IntRange(0, 2).Draw(t, "without a date") == 0 {
		switch {
		case !imported:
			e.OccurredAt = 0
		case e.IsDenial():
			e.OccurredAt, e.Undated = now, true
		default:
			e.Undated = true
		}
	}
	return e
}

// TestUndoKeepsWhatOthersRecorded records the same withdrawal from several sources, undoes some of
// the imports, and checks whether the withdrawal still applies.
func TestUndoKeepsWhatOthersRecorded(t *testing.T) {
	t.Parallel()
	const games = "games"
	key, at := nthKey(1), firstStamp-hour
	no, yes := eventAt(event.Withdrawn, at, games), granted(at, games)
	undated := func(f *feeder) event.Event {
		e := eventAt(event.Withdrawn, f.stamp, games)
		e.Undated = true
		return e
	}
	tests := []struct {
		name  string
		steps func(f *feeder, first, second uint64)
		state rules.State
	}{
		{"an import alone", func(f *feeder, first, _ uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.undoImport(first)
		}, rules.StateGiven},
		{"then the person", func(f *feeder, first, _ uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.mustApply(f.command(key, no))
			f.undoImport(first)
		}, rules.StateWithdrawn},
		{"the person, then an import", func(f *feeder, first, _ uint64) {
			f.mustApply(f.command(key, no))
			f.mustApply(f.importRows(first, key, no))
			f.undoImport(first)
		}, rules.StateWithdrawn},
		{"two imports, the first undone", func(f *feeder, first, second uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.mustApply(f.importRows(second, key, no))
			f.undoImport(first)
		}, rules.StateWithdrawn},
		{"two imports, the second undone", func(f *feeder, first, second uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.mustApply(f.importRows(second, key, no))
			f.undoImport(second)
		}, rules.StateWithdrawn},
		{"two imports, both undone", func(f *feeder, first, second uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.mustApply(f.importRows(second, key, no))
			f.undoImport(second)
			f.undoImport(first)
		}, rules.StateGiven},
		{"by the import that is being undone", func(f *feeder, first, _ uint64) {
			f.undoImport(first)
			f.apply(f.importRows(first, key, no))
			f.undoImport(first)
		}, rules.StateWithdrawn},
		{"undone and imported again", func(f *feeder, first, second uint64) {
			f.mustApply(f.importRows(first, key, no))
			f.undoImport(first)
			f.mustApply(f.importRows(second, key, no))
		}, rules.StateWithdrawn},
		{"without a date, and a consent in between", func(f *feeder, first, second uint64) {
			f.mustApply(f.importRows(first, key, undated(f)))
			again := granted(0, games)
			again.Evidence.Reference = "form-2"
			f.mustApply(f.command(key, again))
			f.mustApply(f.importRows(second, key, undated(f)))
			f.undoImport(first)
		}, rules.StateWithdrawn},
		{"in more imports than are remembered", func(f *feeder, _, _ uint64) {
			f.importOften(key, func() event.Event { return no })
		}, rules.StateWithdrawn},
		{"in more of them, without a date, and a consent in between", func(f *feeder, _, _ uint64) {
			f.importOften(key, func() event.Event { return undated(f) })
		}, rules.StateWithdrawn},
		{"retracted, and the retraction too", func(f *feeder, first, _ uint64) {
			f.mustApply(f.importRows(first, key, no))
			retraction := retractionOf(f.stamp, no)
			f.mustApply(f.command(key, retraction))
			f.undoImport(first)
			f.mustApply(f.command(key, retractionOf(f.stamp, retraction)))
		}, rules.StateWithdrawn},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			early := yes
			early.OccurredAt -= hour
			f.mustApply(f.command(key, early))
			tt.steps(f, f.beginImport(), f.beginImport())
			if got := f.consent(games).State; got != tt.state {
				t.Errorf("consent state = %v, want %v", got, tt.state)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// importOften records an opt-out in more than maxRecordings imports, and undoes all but the last
// import. If the opt-out is undated, a consent is written between the imports.
func (f *feeder) importOften(key Key, no func() event.Event) {
	f.tb.Helper()
	var numbers []uint64
	for i := range maxRecordings + 3 {
		if e := no(); i > 0 && e.Undated {
			again := granted(0, "games")
			again.Evidence.Reference = fmt.Sprint("form-", i)
			f.mustApply(f.command(key, again))
		}
		numbers = append(numbers, f.beginImport())
		f.mustApply(f.importRows(numbers[i], key, no()))
	}
	for _, n := range numbers[:len(numbers)-1] {
		f.undoImport(n)
	}
}

func (f *feeder) mustApply(c Command) {
	f.tb.Helper()
	if r := f.apply(c)[0]; r.Err != nil {
		f.tb.Fatal(r.Err)
	}
}

// TestUndoLinks checks that undoing an import removes its links, unless another write has replayed
// them.
func TestUndoLinks(t *testing.T) {
	t.Parallel()
	for name, replayed := range map[string]bool{"alone": false, "replayed": true} {
		t.Run(name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.mustApply(f.command(nthKey(1), granted(0, "games")))
			f.mustApply(f.command(nthKey(2), eventAt(event.Withdrawn, 0, "games")))
			number := f.beginImport()
			links := linkEvents(firstStamp-hour, nthKey(1), nthKey(2))
			c := f.importRows(number, nthKey(1))
			c.Write.Events = links
			f.mustApply(c)
			if got := f.consent("games").State; got != rules.StateWithdrawn {
				t.Fatalf("consent state of the linked id = %v, want StateWithdrawn", got)
			}
			if replayed {
				c := f.command(nthKey(1))
				c.Write.Events = linkEvents(0, nthKey(1), nthKey(2))
				f.mustApply(c)
			}
			f.undoImport(number)
			want := rules.StateGiven
			if replayed {
				want = rules.StateWithdrawn
			}
			if got := f.consent("games").State; got != want {
				t.Errorf("consent state after the undo = %v, want %v", got, want)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// TestUndoAfterErasure undoes an import whose subject has since been erased. The erasure must
// remain in effect, and the import's index must end up empty.
func TestUndoAfterErasure(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	number := f.beginImport()
	calls := granted(firstStamp-hour, "newsletter/phone")
	f.mustApply(f.importRows(number, nthKey(1), calls, granted(firstStamp-hour, "games"),
		eventAt(event.Withdrawn, firstStamp-hour, "ads")))
	f.mustApply(f.command(nthKey(1), eventAt(event.Erased, 0)))
	left, err := f.store.ImportedSubjects(testTenant, number, nil, 10)
	if err != nil || len(left) != 1 {
		t.Errorf("ImportedSubjects() after the erasure = %d subjects, %v, want 1 for the opt-out",
			len(left), err)
	}
	f.undoImport(number)
	record := f.record(nthKey(1))
	if record.ErasedAt() == 0 || !f.replaysAlike() {
		t.Errorf("record after the undo = %v, want it still erased and unchanged by a log replay",
			factsOf(record))
	}
	if left, err = f.store.ImportedSubjects(testTenant, number, nil, 10); err != nil ||
		len(left) != 0 {
		t.Errorf("ImportedSubjects() after the undo = %d subjects, %v, want 0", len(left), err)
	}
}

// TestUndoneFormStaysWithdrawn imports a consent, withdraws it, and undoes the import. Replaying
// the same consent form must not override the withdrawal.
func TestUndoneFormStaysWithdrawn(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	number := f.beginImport()
	imported := f.importRows(number, nthKey(1), granted(firstStamp-hour, "games"))
	f.apply(imported)
	f.newest(eventAt(event.Withdrawn, 0, "games"))
	f.undoImport(number)
	f.newest(granted(0, "games"))
	if got := f.consent("games").State; got != rules.StateWithdrawn {
		t.Errorf("consent state = %d, want StateWithdrawn", got)
	}
}

// TestUndoRetainsEvidence undoes an imported consent to marketing calls. Its evidence is kept only
// if somebody was called.
func TestUndoRetainsEvidence(t *testing.T) {
	t.Parallel()
	const phone = "newsletter/phone"
	for name, called := range map[string]bool{"called": true, "not called": false} {
		t.Run(name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.mustPutPolicy(shopPolicy(t, 1), "")
			number := f.beginImport()
			f.mustApply(f.importRows(number, nthKey(1), granted(firstStamp-hour, phone)))
			if called {
				f.mustApply(f.command(nthKey(1), eventAt(event.Used, 0, phone)))
			}
			f.undoImport(number)
			retained := 0
			for _, e := range history(t, f.store, nthKey(1)) {
				if e.Event.Kind == event.Granted && e.RetainedUntil > f.stamp {
					retained++
				}
			}
			if got := f.consent(phone).State; (retained == 1) != called || got == rules.StateGiven {
				t.Errorf("got %d retained events and consent state %v, want no consent, and 1 "+
					"event only after a call", retained, got)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// TestUndoneImportKeepsCaller checks that Imports still reports the caller of a fully undone
// import.
func TestUndoneImportKeepsCaller(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	number := f.beginImport()
	rows := f.importRows(number, nthKey(1), granted(firstStamp-hour, "newsletter/email"))
	rows.Write.Caller = "jonas"
	f.mustApply(rows)
	for _, keys := range [][]Key{nil, {nthKey(1)}, nil} {
		undo := &ImportCommand{Tenant: testTenant, Number: number, Subjects: keys}
		f.apply(Command{Import: undo})
	}
	listed, err := f.store.Imports(testTenant, number, 1, 10)
	if err != nil || listed[0].Subjects != 0 || listed[0].Caller != "jonas" {
		t.Errorf("Imports() = %+v, %v, want 0 subjects and caller jonas", listed, err)
	}
	held, err := Inspect(bytes.NewReader(snapshotOf(t, f.store)))
	if err != nil || held.Rules != version.NewestRules {
		t.Errorf("Inspect() = rules %d, %v, want NewestRules", held.Rules, err)
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}

// TestReplayedImportsTakeLessSpace imports the same list repeatedly, and undoes some of the
// imports. The record must match the earliest remaining import.
func TestReplayedImportsTakeLessSpace(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		f.putRestored(0)
		key := nthKey(1)

		list := []event.Event{granted(firstStamp-2*hour, "news/email")}
		if rapid.Bool().Draw(rt, "an opt-out") {
			list = append(list, eventAt(event.Withdrawn, firstStamp-hour, "news/email"))
		}
		for i := range list {
			list[i].Undated = rapid.IntRange(0, 3).Draw(rt, "undated") == 0
		}
		rowsOf := func(number uint64) []event.Event {
			rows := slices.Clone(list)
			for i := range rows {
				if rows[i].Undated {
					rows[i].OccurredAt = consent.Time(number)
				}
			}
			return rows
		}

		var numbers []uint64
		for range rapid.IntRange(2, 12).Draw(rt, "steps") {
			if len(numbers) > 1 && rapid.Bool().Draw(rt, "undo") {
				i := rapid.IntRange(0, len(numbers)-1).Draw(rt, "import")
				f.undoImport(numbers[i])
				numbers = slices.Delete(numbers, i, i+1)
			} else {
				number := f.beginImport()
				f.mustApply(f.importRows(number, key, rowsOf(number)...))
				numbers = append(numbers, number)
			}

			want := f.foldAgain(key, rowsOf(numbers[0]))
			if got := f.record(key); !got.EqualFacts(want) {
				rt.Fatalf("record = %x, want %x", factsOf(got), factsOf(want))
			}
		}
		if !f.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
	})
}

// TestNightlyList imports the same list 40 times, as a nightly job would. The ledger must barely
// grow after the second import.
func TestNightlyList(t *testing.T) {
	t.Parallel()
	for name, undated := range map[string]bool{"with dates": false, "without": true} {
		t.Run(name, func(t *testing.T) {
			f, sizes := newFeeder(t, openStore(t, Options{})), []int(nil)
			for range 40 {
				yes := granted(firstStamp-hour, "games")
				if yes.Undated = undated; undated {
					yes.OccurredAt = f.stamp
				}
				f.apply(f.importRows(f.beginImport(), nthKey(1), yes))
				size := 0
				err := scanPrefix(f.store.state.Load().ledger.db, []byte{prefixEvent},
					func(_, value []byte) error { size += len(value); return nil })
				if err != nil {
					t.Fatal(err)
				}
				sizes = append(sizes, size)
			}
			if more := sizes[39] - sizes[1]; more > 7*maxRecordings {
				t.Errorf("event grew from %d bytes after 2 imports to %d after 40, want at most "+
					"%d more", sizes[1], sizes[39], 7*maxRecordings)
			}
		})
	}
}
