package store

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/foldrules"
	"github.com/consentd/consentd/internal/test/testlong"
)

// writeOld writes events, and downgrades the affected records to an older rules version.
func (f *feeder) writeOld(events []KeyedEvent) {
	f.tb.Helper()
	var keys []Key
	for batch := range slices.Chunk(events, 1000) {
		f.mustApply(Command{Write: &WriteCommand{
			Tenant: testTenant, RequestID: f.id(), Events: batch,
		}})
		for _, keyed := range batch {
			keys = append(keys, keyed.Key)
		}
	}
	DowngradeRecords(f.tb, f.store, keys)
}

// DowngradeRecords marks records with the previous rules version, so that they need a refold. No
// command can produce such records unless this release has a version gate.
func DowngradeRecords(tb testing.TB, s *Store, keys []Key) {
	tb.Helper()
	s.applying.Lock()
	defer s.applying.Unlock()

	st := s.state.Load()
	stamp := st.meta.stamp
	times := EntryTimes{Stamp: stamp, Now: stamp, DueBy: stamp}
	txn := s.beginTxn(st, st.meta.applied, times, false, 0)
	txn.meta = st.meta
	for _, key := range keys {
		subject := txn.subject(key)
		subject.record = subject.record.Downgrade(foldrules.Newest - 1)
		subject.summary = nil
		if subject.links != nil {
			subject.links.served = subject.before.Downgrade(foldrules.Newest - 1)
		}
	}

	if err := errors.Join(txn.commit(), txn.batch.Close()); err != nil {
		tb.Fatal(err)
	}
	txn.publish()
}

// grantsOf returns the given number of consents for every id in [first, end).
func grantsOf(first, end uint64, each int) (events []KeyedEvent) {
	for id := first; id < end; id++ {
		for i := range each {
			at := firstStamp - hour + consent.Time(i)
			events = append(events, KeyedEvent{nthKey(id), granted(at, benchPermissions[i%4])})
		}
	}
	return events
}

// linksOfGroups returns events that link the ids in [first, end) into groups of the given size.
func linksOfGroups(first, end, size uint64) (events []KeyedEvent) {
	for ; first < end; first += size {
		var group []Key
		for id := first; id < first+size; id++ {
			group = append(group, nthKey(id))
		}

		link := consent.Event{Kind: consent.Linked, Linked: sortedKeys(group)}
		for _, key := range group {
			events = append(events, KeyedEvent{key, link})
		}
	}
	return events
}

// refoldInBatches refolds all records as a leader does, and returns the subjects of each command.
func (f *feeder) refoldInBatches() (batches [][]Key) {
	f.tb.Helper()
	var after *Key
	for more := true; more; more = after != nil {
		command, next, err := f.store.NextRefold(after)
		if err != nil {
			f.tb.Fatal(err)
		}
		after = next

		if len(command.Subjects) > 0 {
			f.mustApply(Command{Refold: command})
			batches = append(batches, command.Subjects)
		}
	}
	return batches
}

func TestRefoldBatchesAreBoundedByWork(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range []struct {
		name         string
		ids          uint64
		events       int    // events per id
		group        uint64 // the size of the groups; 0 for no links
		wantCommands int
	}{
		{name: "short histories", ids: 2000, events: 1, wantCommands: 2},
		{name: "long histories", ids: 8, events: maxRefoldWork / 3, wantCommands: 4},
		{name: "histories beyond the bound", ids: 2, events: maxRefoldWork + 1, wantCommands: 2},
		{name: "pairs", ids: 400, events: 1, group: 2, wantCommands: 1},
		{name: "large groups", ids: 90, events: 1, group: 30, wantCommands: 3},
		{name: "a pair of long histories", ids: 2, events: 2000, group: 2, wantCommands: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{}))
			f.writeOld(grantsOf(0, tt.ids, tt.events))
			if tt.group > 0 {
				f.writeOld(linksOfGroups(0, tt.ids, tt.group))
			}
			wantToRefold(t, f.store, int(tt.ids))

			batches := f.refoldInBatches()
			if len(batches) != tt.wantCommands {
				t.Errorf("got %d refold commands, want %d", len(batches), tt.wantCommands)
			}
			if named := len(slices.Concat(batches...)); named != int(tt.ids) {
				t.Errorf("refold commands contain %d ids, want %d", named, tt.ids)
			}
			wantToRefold(t, f.store, 0)
		})
	}
}

func wantToRefold(t *testing.T, s *Store, want int) {
	t.Helper()
	got, err := s.RecordsToRefold(t.Context())
	if err != nil || got != want || s.MayNeedRefold() != (want > 0) {
		t.Fatalf("RecordsToRefold() = %d, %v, MayNeedRefold() = %t, want %d, nil, %t",
			got, err, s.MayNeedRefold(), want, want > 0)
	}
}

// TestRefoldResumes restarts a partial refold from the first record, as a new leader would. Only
// the remaining records may be refolded.
func TestRefoldResumes(t *testing.T) {
	t.Parallel()
	const ids = 2000
	f := newFeeder(t, openStore(t, Options{}))
	f.writeOld(slices.Concat(grantsOf(0, ids, 1), linksOfGroups(0, ids/2, 2)))

	first, _, err := f.store.NextRefold(nil)
	if err != nil {
		t.Fatal(err)
	}
	f.mustApply(Command{Refold: first})
	left := ids - len(first.Subjects)
	wantToRefold(t, f.store, left)

	if named := len(slices.Concat(f.refoldInBatches()...)); left == 0 || named != left {
		t.Errorf("second pass refolded %d ids, want the remaining %d (nonzero)", named, left)
	}
}

// TestPrefetchChangesNothing refolds in an entry whose earlier commands have changed the same ids.
// Some ids have hashes of erased evidence.
func TestPrefetchChangesNothing(t *testing.T) {
	t.Parallel()
	const ids = 12
	refolded := func(o Options) *Store {
		f := newFeeder(t, openStore(t, o))
		f.writeOld(slices.Concat(grantsOf(0, ids, 3), linksOfGroups(0, ids/2, 2)))
		for _, id := range []uint64{0, ids - 1} {
			f.writeOld([]KeyedEvent{{nthKey(id), event(consent.Erased, 0)}})
			f.writeOld(grantsOf(id, id+1, 3))
		}

		refold, _, err := f.store.NextRefold(nil)
		if err != nil {
			t.Fatal(err)
		}
		var commands []Command
		for _, id := range []uint64{2, ids - 2} {
			commands = append(commands, f.command(nthKey(id), event(consent.Withdrawn, 0)))
		}
		f.apply(append(commands, Command{Refold: refold})...)

		wantToRefold(t, f.store, 0)
		return f.store
	}

	withPrefetch, without := refolded(Options{}), refolded(Options{minSummarized: unlimited})
	if stateHash(t, withPrefetch) != stateHash(t, without) {
		t.Error("state hash differs with and without prefetching")
	}
}

// BenchmarkRefold refolds a store in which a third of the ids are linked in pairs. The baseline
// reads each history on demand, in commands of 64 ids.
func BenchmarkRefold(b *testing.B) {
	const ids = 12_000
	oldStore := func(o Options) *feeder {
		f := newFeeder(b, openStore(b, o))
		f.writeOld(slices.Concat(grantsOf(0, ids, 2), linksOfGroups(0, ids/3, 2)))
		if err := f.store.state.Load().ledger.compact(b.Context()); err != nil {
			b.Fatal(err)
		}
		return f
	}

	var baseline, batched time.Duration
	commands := 0
	for b.Loop() {
		f := oldStore(Options{minSummarized: unlimited})
		began := time.Now()
		subjects, _, err := f.store.SubjectsToRefold(nil, ids)
		if err != nil {
			b.Fatal(err)
		}
		for chunk := range slices.Chunk(subjects, 64) {
			f.mustApply(Command{Refold: &RefoldCommand{Subjects: chunk}})
		}
		baseline += time.Since(began)

		f = oldStore(Options{})
		began = time.Now()
		commands += len(f.refoldInBatches())
		batched += time.Since(began)
	}
	b.ReportMetric(float64(batched)/float64(baseline), "x-baseline")
	b.ReportMetric(batched.Seconds()*1000/float64(commands), "ms/command")
}
