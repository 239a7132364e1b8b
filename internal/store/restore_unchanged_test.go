package store

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// keeperFor builds the restored state for stream without installing it, and returns a
// survivorKeeper that merges the current state into it.
func keeperFor(
	ctx context.Context, tb testing.TB, s *Store, stream []byte,
) (_ *survivorKeeper, release func()) {
	tb.Helper()
	plan := &restorePlan{epoch: restoredEpoch, index: s.Applied() + 1, rules: version.NewestRules}
	dir := s.dir.ledgerPath(s.dir.nextNumber())
	restored, err := s.buildReindexed(tb.Context(), dir, bytes.NewReader(stream), plan, nil)
	if err != nil {
		tb.Fatal(err)
	}

	snapshot, err := s.LatestSnapshot()
	if err != nil {
		tb.Fatal(err)
	}
	st := s.state.Load()
	replaced := &replacedState{
		snapshot: snapshot, tenants: st.tenants(), retention: st.retention.Load(), memory: st.memory,
	}
	return s.newSurvivorKeeper(ctx, replaced, restored, plan), func() {
		snapshot.Close()
		restored.ledger.discard()
	}
}

// writeRandomly applies random commands of all kinds to a few subjects.
func (f *feeder) writeRandomly(rt *rapid.T, rules version.Rules, most int, imports *[]uint64) {
	drawKey := func() Key { return nthKey(rapid.Uint64Range(1, 6).Draw(rt, "subject")) }
	for range rapid.IntRange(0, most).Draw(rt, "commands") {
		key, fact := drawKey(), drawAnyFact(rt)
		if rapid.Bool().Draw(rt, "has a date") {
			fact.OccurredAt = firstStamp - minute*consent.Time(rapid.IntRange(1, 4).Draw(rt, "age"))
		}

		command := f.command(key, fact)
		events := history(f.tb, f.store, key)
		switch what := rapid.IntRange(0, 11).Draw(rt, "what"); {
		case what <= 1:
			command.Write.Events = linkEvents(fact.OccurredAt, key, drawKey())
		case what == 2 && len(events) > 0:
			retracted := rapid.SampledFrom(events).Draw(rt, "retracted")
			command = f.command(key, retractionOf(0, retracted.Event))
		case what == 3:
			*imports = append(*imports, f.beginImport())
			command = f.importRows((*imports)[len(*imports)-1], key, fact)
		case what == 4 && len(*imports) > 0:
			command = f.importRows(rapid.SampledFrom(*imports).Draw(rt, "import"), key, fact)
		case what == 5 && len(*imports) > 0:
			// Undo the import for one subject only.
			number := rapid.SampledFrom(*imports).Draw(rt, "undone")
			command = Command{
				Import: &ImportCommand{Tenant: testTenant, Number: number, Subjects: []Key{key}},
			}
		}
		command.Rules = rules
		f.apply(command)
	}
}

// TestUnchangedHistoriesNeedNoMerge restores random backups twice: with the shortcut for unchanged
// histories, and by merging every history. Both ways must lead to the same bytes.
func TestUnchangedHistoriesNeedNoMerge(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		f.putRestored(0)

		var imports []uint64
		f.writeRandomly(rt, version.NewestRules, 30, &imports)
		stream := snapshotOf(t, f.store)
		f.writeRandomly(rt, version.NewestRules, 5, &imports)

		batch := rapid.SampledFrom([]int{1, 2, 3, keepBatch}).Draw(rt, "batch")
		restore := func(copiedBytes int) (pairs []byte, kept uint64) {
			keeper, release := keeperFor(t.Context(), t, f.store, stream)
			defer release()
			keeper.keepBatch, keeper.maxCopiedBytes = batch, copiedBytes

			var out bytes.Buffer
			report, err := keeper.run(true)
			verifyErr := keeper.to.writeVerified(&snapshotWriter{to: bufio.NewWriter(&out)})
			if err := errors.Join(err, verifyErr); err != nil {
				rt.Fatal(err)
			}
			return out.Bytes(), report.Kept
		}

		want, wantKept := restore(0)
		got, kept := restore(rapid.SampledFrom([]int{200, maxCopiedBytes}).Draw(rt, "copied bytes"))
		if !bytes.Equal(got, want) || kept != wantKept {
			rt.Fatalf("shortcut and full merge produced different results (kept %d events, "+
				"want %d)", kept, wantKept)
		}
	})
}

// iteratorCounter is a pebble.Reader that counts NewIter calls.
type iteratorCounter struct {
	pebble.Reader
	reads int
}

func (r *iteratorCounter) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	r.reads++
	return r.Reader.NewIter(o)
}

// TestUnchangedHistoriesShareIterators restores a backup over the state that it was made from.
func TestUnchangedHistoriesShareIterators(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	var commands []Command
	for i := range uint64(50) {
		commands = append(commands, f.command(nthKey(i), eventAt(event.Withdrawn, 0)))
	}
	f.apply(commands...)

	stream := snapshotOf(t, f.store)
	keeper, release := keeperFor(t.Context(), t, f.store, stream)
	defer release()
	restored := &iteratorCounter{Reader: keeper.to.ledger.db}
	keeper.backupReader = newBackupReader(restored)
	keeper.begin().reader = restored

	// One iterator is for the events, and one for the hashes.
	if err := keeper.keepEvents(); err != nil || restored.reads != 2 {
		t.Errorf("keepEvents() opened %d iterators and returned %v, want 2, nil",
			restored.reads, err)
	}
}

// TestKeeperStagesStopOnCancel checks that every stage of survivorKeeper stops when its context is
// canceled.
func TestKeeperStagesStopOnCancel(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.putRestored(0)
	imported := f.beginImport()
	f.mustApply(f.importRows(imported, nthKey(1), granted(0, "news/email")))
	f.write(nthKey(2), eventAt(event.Withdrawn, 0))
	stream := snapshotOf(t, f.store)
	f.undoImport(imported)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	keeper, release := keeperFor(ctx, t, f.store, stream)
	defer release()
	keeper.hashed = []Key{nthKey(1)}

	for name, stage := range map[string]func() error{
		"evidence": keeper.keepEvidence, "imports": keeper.keepImports,
		"events": keeper.keepEvents, "copied hashes": keeper.applyCopiedHashes,
	} {
		if err := stage(); !errors.Is(err, context.Canceled) {
			t.Errorf("stage %q returned %v, want %v", name, err, context.Canceled)
		}
	}
}
