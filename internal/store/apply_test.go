package store

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

func TestApplyWrites(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	result := f.write(nthKey(1), granted(firstStamp-5, "newsletter/email"))
	checkEffects(t, result, event.Applied)
	if result.Revision.Index != 1 || result.Stamp != f.stamp {
		t.Errorf("write() = %+v, want revision 1 and stamp %d", result, f.stamp)
	}
	record := f.record(nthKey(1))
	if record.Newest() != firstStamp-5 || record.Index() != 1 || record.Tenant() != 1 {
		t.Errorf("Newest(), Index(), Tenant() = %d, %d, %d, want %d, 1, 1",
			record.Newest(), record.Index(), record.Tenant(), firstStamp-5)
	}
	head := f.store.Head()
	if head.Revision != result.Revision || head.Stamp != f.stamp ||
		head.Tenants[testTenant].Number != 1 {
		t.Errorf("Head() = %+v, want revision %v, stamp %d and tenant number 1",
			head, result.Revision, f.stamp)
	}
	if got := f.record(nthKey(2)); got != nil {
		t.Errorf("Record(unknown subject) = %x, want nil", got)
	}
	want := []backend.RecordedEvent{{
		Event: granted(firstStamp-5, "newsletter/email"), Stamp: f.stamp, Index: 1,
	}}
	if diff := cmp.Diff(want, history(t, f.store, nthKey(1))); diff != "" {
		t.Errorf("History() mismatch (-want +got):\n%s", diff)
	}
}

func TestApplyGivesEventsATime(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		at   consent.Time
	}{{"none", 0}, {"in the future", firstStamp + 1_000_000}, {"impossible", -5}}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.write(nthKey(1), granted(tt.at, "newsletter/email"))
			if got := f.record(nthKey(1)).Newest(); got != f.stamp {
				t.Errorf("Newest() = %d, want the entry's timestamp %d", got, f.stamp)
			}
		})
	}
}

func TestApplySkipsAppliedEntries(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	f.write(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"))
	before := stateHash(t, f.store)
	for i, entry := range f.log {
		if results, err := f.store.Apply(uint64(i+1), entry); results != nil || err != nil {
			t.Errorf("Apply(%d) for an already applied entry = %v, %v, want nil, nil",
				i+1, results, err)
		}
	}
	if stateHash(t, f.store) != before {
		t.Error("state hash changed after reapplying entries, want it unchanged")
	}
}

// TestStampsAreMonotonic checks that entry timestamps increase monotonically, even if a leader
// hasn't yet seen the last timestamp.
func TestStampsAreMonotonic(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	last := f.store.Head().Stamp
	f.stamp -= 5 * second
	if got := f.write(
		nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"),
	); got.Stamp != last+1 {
		t.Errorf("write().Stamp = %d, want %d", got.Stamp, last+1)
	}
	_, err := f.store.Apply(f.index()+1, EncodeEntry(event.MaxTime+1, nil))
	if !errors.Is(err, errEntry) {
		t.Errorf("Apply(entry with a timestamp after MaxTime) = %v, want errEntry", err)
	}
}

func TestApplyRejectsCorruptEntry(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := stateHash(t, f.store)
	entry := EncodeEntry(f.stamp+1, []Command{f.command(nthKey(1), eventAt(event.Withdrawn, 0))})
	entry[20] ^= 1
	if _, err := f.store.Apply(2, entry); !errors.Is(err, errEntry) {
		t.Errorf("Apply(corrupt entry) = %v, want errEntry", err)
	}
	if f.store.Applied() != 1 || stateHash(t, f.store) != before {
		t.Error("Apply(corrupt entry) changed the applied index or the state, want both unchanged")
	}
}

// TestLaterEventsSeeEarlierOnes checks that each event in a log entry sees the subject's earlier
// events in that entry, within and across commands, and in any timestamp order.
func TestLaterEventsSeeEarlierOnes(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	key, at := nthKey(1), firstStamp-1000
	results := f.apply(
		f.command(key, granted(at, "newsletter/email"),
			eventAt(event.Withdrawn, at+5, "newsletter/email")),
		f.command(key, granted(at, "newsletter/email"), granted(at+3, "newsletter/email"),
			granted(at+9, "newsletter/email")),
	)
	checkEffects(t, results[0], event.Applied, event.Applied)
	checkEffects(t, results[1], event.Superseded, event.Superseded, event.Applied)
	if n := len(history(t, f.store, key)); n != 4 {
		t.Errorf("History() returned %d events, want 4 (without the duplicate)", n)
	}
}

func TestFailedCommandsLeaveNothing(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := f.store.Head()
	write := f.command(nthKey(1), eventAt(event.Withdrawn, 0, "new/names"))
	write.Write.RequestID = backend.RequestID{}
	put := Command{Policy: &PolicyCommand{
		Tenant: "other", RequestID: f.id(), Document: []byte("no policy"),
	}}
	for _, r := range f.apply(write, put) {
		if r.Err == nil || r.Revision != (consent.Revision{}) || r.Effects != nil ||
			r.Policy != nil {
			t.Errorf("result of an invalid command = %+v, want only Err set", r)
		}
	}
	after := f.store.Head()
	if after.Tenants["other"] != nil || after.Tenants[testTenant] != before.Tenants[testTenant] {
		t.Errorf("Head().Tenants after failed commands = %v, want %v",
			after.Tenants, before.Tenants)
	}
	if n := len(history(t, f.store, nthKey(1))); n != 1 {
		t.Errorf("History() returned %d events, want 1", n)
	}
}

// TestTooManyNames exhausts a tenant's name IDs. A grant that needs a new name then fails its whole
// command, but a blocking event is still accepted.
func TestTooManyNames(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	const all = 1<<16 - 1
	for n := 0; n < all; {
		e := eventAt(event.Withdrawn, 0)
		for ; n < all && len(e.Scope.Purposes) < 1<<10; n++ {
			e.Scope.Purposes = append(e.Scope.Purposes, fmt.Sprintf("purpose_%d", n))
		}
		f.write(nthKey(uint64(n)), e)
	}
	results := f.apply(
		f.command(nthKey(2), eventAt(event.Withdrawn, 0, "purpose_7"), granted(0, "one/more")),
		f.command(nthKey(3), eventAt(event.Withdrawn, 0, "one/more")))
	if !errors.Is(results[0].Err, consent.ErrTooManyNames) || f.record(nthKey(2)) != nil {
		t.Errorf("grant with a new name: error = %v, record = %x, want ErrTooManyNames and "+
			"no record", results[0].Err, f.record(nthKey(2)))
	}
	checkEffects(t, results[1], event.Applied)
}

func TestTenantNumbers(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	for i, tenant := range []string{"b", "a", "b", "c"} {
		c := f.command(nthKey(uint64(i)), granted(0, tenant+"/email", "crm"))
		c.Write.Tenant = tenant
		f.apply(c)
	}
	want := f.store.Head().Tenants
	if want["b"].Number != 1 || want["a"].Number != 2 || want["c"].Number != 3 {
		t.Errorf("Head().Tenants = %v, want tenant numbers b=1, a=2, c=3", want)
	}
	closeStore(t, s)
	got := openStore(t, o).Head().Tenants
	for name, t1 := range want {
		t2 := got[name]
		if t2 == nil || t1.Number != t2.Number || t1.Names.Len() != t2.Names.Len() {
			t.Fatalf("tenant %q after a restart = %+v, want %+v", name, t2, t1)
		}
		for id := event.NameID(1); int(id) <= t1.Names.Len(); id++ {
			kind1, name1 := t1.Names.Name(id)
			if kind2, name2 := t2.Names.Name(id); kind1 != kind2 || name1 != name2 {
				t.Errorf("Name(%d) of tenant %q after a restart = %q, want %q with the same kind",
					id, name, name2, name1)
			}
		}
	}
}

func TestEachRecordOfATenant(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	for i := range uint64(10) {
		c := f.command(nthKey(i), granted(0, "newsletter/email"))
		c.Write.Tenant = fmt.Sprint(i % 2)
		f.apply(c)
	}
	number := f.store.Head().Tenants["1"].Number
	seen := 0
	enough := errors.New("enough")
	err := f.store.EachRecord(&policy.Tenant{Number: number}, func(r rules.Record) error {
		if r.Tenant() != number {
			t.Errorf("EachRecord() visited a record of tenant %d, want %d", r.Tenant(), number)
		}
		if seen++; seen == 5 {
			return enough
		}
		return nil
	})
	if !errors.Is(err, enough) || seen != 5 {
		t.Errorf("EachRecord() visited %d records and returned %v, want 5 and the callback's error",
			seen, err)
	}
}

func TestTermStartSetsEpochAndKey(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	if _, ok := s.KeyCheck(); ok {
		t.Error("KeyCheck() on a new store: ok = true, want false")
	}
	check, other := [16]byte{1}, [16]byte{2}
	results := f.apply(
		Command{TermStart: &TermStart{Term: 1, CheckValue: check, Epoch: 77}},
		Command{TermStart: &TermStart{Term: 2, CheckValue: other, Epoch: 78}},
		Command{TermStart: &TermStart{Term: 3, CheckValue: check, Epoch: 79}},
	)
	if results[0].Err != nil || !errors.Is(results[1].Err, ErrPseudonymKey) ||
		results[2].Err != nil {
		t.Errorf("TermStart results = %+v, want errors nil, ErrPseudonymKey, nil", results)
	}
	if want := (consent.Revision{Epoch: 77, Index: 1}); results[2].Revision != want ||
		s.Head().Revision != want {
		t.Errorf("result revision = %v, head revision = %v, want both %v",
			results[2].Revision, s.Head().Revision, want)
	}
	closeStore(t, s)
	s = openStore(t, o)
	if got, ok := s.KeyCheck(); !ok || got != check || s.Head().Revision.Epoch != 77 {
		t.Errorf("after a restart: KeyCheck() = %x, %v, epoch = %d, want %x, true, 77",
			got, ok, s.Head().Revision.Epoch, check)
	}
}

func TestPreviewWritesNothing(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := stateHash(t, f.store)
	w := f.command(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"),
		granted(firstStamp-5, "new/email")).Write
	preview, err := f.store.Preview(*w, f.stamp+second)
	if err != nil {
		t.Fatal(err)
	}
	if stateHash(t, f.store) != before ||
		f.store.Head().Tenants[testTenant].Names.ID(event.PurposeName, "new") != 0 {
		t.Error("Preview() changed the state or the name table, want both unchanged")
	}
	written := f.apply(Command{Write: w})[0]
	if diff := cmp.Diff(written.Effects, preview.Effects); diff != "" ||
		preview.Stamp != written.Stamp {
		t.Errorf("Preview().Stamp = %d, want %d; effects diff (-written +previewed):\n%s",
			preview.Stamp, written.Stamp, diff)
	}
}

// TestApplyIsDeterministic applies the same log twice.
func TestApplyIsDeterministic(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	feedMixed(f, 200)
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state, want the same state")
	}
}

// feedMixed applies entries with new and late events, erasures and retries.
func feedMixed(f *feeder, entries int) {
	f.tb.Helper()
	permissions := []string{"newsletter/email", "newsletter/post", "crm"}
	var last Command
	for range entries {
		n := mix(f.index())
		key, at, permission := nthKey(n%20), f.stamp-consent.Time(n%50_000), permissions[n>>20%3]
		e := granted(at, permission)
		switch n >> 30 % 8 {
		case 0:
			e = eventAt(event.Withdrawn, at, permission)
		case 1:
			e = eventAt(event.Erased, at)
		case 2:
			e.OccurredAt = 0
		}
		next := f.command(key, e)
		commands := []Command{next, f.command(nthKey(n%7), eventAt(event.Used, 0, permission))}
		if n>>40%5 == 0 && last.Write != nil {
			commands = append(commands, last)
		}
		last = next
		if n>>50%3 == 0 {
			commands[0].Write.Caller = permission
		}
		f.apply(commands...)
	}
}

// TestConcurrentReadsDuringApply reads the head, records and histories concurrently with Apply. A
// record must never be older than a previously loaded head.
func TestConcurrentReadsDuringApply(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	const subjects = 10
	withdrawAll := func() {
		var commands []Command
		for i := range uint64(subjects) {
			commands = append(commands, f.command(nthKey(i), eventAt(event.Withdrawn, 0)))
		}
		f.apply(commands...)
	}
	withdrawAll()
	var written atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			var buf Buffer
			for i := uint64(0); !written.Load(); i++ {
				head := f.store.Head()
				for j := range uint64(subjects) {
					if r := f.store.Record(nthKey(j), &buf); r.Index() < head.Revision.Index {
						t.Errorf("Record().Index() = %d, want at least the head index %d",
							r.Index(), head.Revision.Index)
						return
					}
				}
				if _, _, err := f.store.History(
					nthKey(i%subjects), backend.HistoryPage{Limit: 10},
				); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for range 100 {
		withdrawAll()
	}
	written.Store(true)
	readers.Wait()
}

// TestPreviewIsASnapshot applies entries during a preview, which must not see them.
func TestPreviewIsASnapshot(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	e, now, err := f.store.beginPreview(f.stamp)
	if err != nil {
		t.Fatal(err)
	}
	f.write(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"))
	w := f.command(nthKey(1), eventAt(event.Withdrawn, now.Stamp+1, "newsletter/email")).Write
	effects, err := writeEvents(e, w)
	if err != nil || e.err != nil {
		t.Fatalf("writeEvents(): %v, transaction error: %v", err, e.err)
	}
	if diff := cmp.Diff([]event.Effect{event.Applied}, effects); diff != "" {
		t.Errorf("writeEvents() effects mismatch (-want +got):\n%s", diff)
	}
	e.endPreview()
}

// TestAdvanceIsARevision checks that every log index is a valid revision, even if its entry has no
// store command. A client that got the index from one replica may request it from another.
func TestAdvanceIsARevision(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	was := f.store.Head()
	f.store.Advance(9)
	now := f.store.Head()
	if now.Revision.Index != 9 || now.Revision.Epoch != was.Revision.Epoch ||
		now.Stamp != was.Stamp || now.Tenants[testTenant] == nil {
		t.Errorf("Head() after Advance(9) = %+v, want %+v with index 9", now, was)
	}
	changes, err := f.store.Changes(was.Revision, 1, nil)
	if err != nil || changes.To != now.Revision || len(changes.Subjects) != 0 ||
		len(changes.Tenants) != 0 {
		t.Errorf("Changes(%v) = %+v, %v, want no changes up to the new head",
			was.Revision, changes, err)
	}
	f.store.Advance(4)
	if f.store.Head() != now {
		t.Error("Advance(older index) changed the head, want it unchanged")
	}
}

// TestClockThatWasAhead checks recovery from a leader clock that ran ahead. Once entries carry the
// cluster's clock, writes must be accepted again and get the correct time.
func TestClockThatWasAhead(t *testing.T) {
	t.Parallel()
	for _, ahead := range []consent.Time{11 * minute, hour, 20 * hour} {
		o := Options{FS: vfs.NewMem(), Dir: "dir"}
		f := newFeeder(t, openStore(t, o))
		f.mustPutPolicy(shopPolicy(t, 1), "")
		now := f.stamp
		f.write(nthKey(1), granted(0, "newsletter/email"))
		executed := f.command(nthKey(2), granted(0, "newsletter/email"))
		f.apply(executed)
		f.stamp += ahead
		f.write(nthKey(3), granted(0, "newsletter/email"))

		now += 10 * second
		if err := f.apply(
			f.commandAt(now, nthKey(1), granted(0, phone)),
		)[0].Err; !errors.Is(err, consent.ErrRequestExpired) {
			t.Fatalf("apply(current request, entry without the cluster's clock) = %v, want "+
				"ErrRequestExpired", err)
		}
		f.applyAt(now)
		now += second
		results := f.applyAt(now, f.commandAt(now, nthKey(1), eventAt(event.Withdrawn, 0)),
			f.commandAt(now, nthKey(4), granted(0, "newsletter/email")))
		for _, r := range results {
			if r.Err != nil || r.Stamp != now {
				t.Errorf("clock %d ms ahead: write = stamp %s, error %v, want %s, nil",
					ahead, r.Stamp, r.Err, now)
			}
		}
		for _, key := range []Key{nthKey(1), nthKey(4)} {
			events := history(t, f.store, key)
			if last := events[len(events)-1]; last.Event.OccurredAt != now || last.Stamp != now {
				t.Errorf("clock %d ms ahead: OccurredAt = %s, Stamp = %s, want both %s",
					ahead, last.Event.OccurredAt, last.Stamp, now)
			}
		}
		if err := f.applyAt(
			now+second, executed,
		)[0].Err; !errors.Is(err, consent.ErrRequestExpired) {
			t.Errorf("clock %d ms ahead: retry of a request from before the clock jump = %v, want "+
				"ErrRequestExpired", ahead, err)
		}
		requests := f.store.state.Load().requests.count
		closeStore(t, f.store)
		f.store = openStore(t, o)
		if again := f.store.state.Load().requests.count; again != requests || !f.replaysAlike() {
			t.Errorf("clock %d ms ahead: got %d request ids after a restart, want %d and the same "+
				"state as a log replay", ahead, again, requests)
		}
	}
}

// TestOptOutAfterFutureEvents checks that an event without an explicit timestamp is ordered after
// all of the subject's recorded events, even events stamped by a clock that ran ahead.
func TestOptOutAfterFutureEvents(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	p := f.store.Head().Tenants[testTenant].Policy.Permission("newsletter/email")
	now := f.stamp
	f.stamp += hour
	f.write(nthKey(1), granted(0, "newsletter/email"))
	for i, want := range []rules.State{
		rules.StateWithdrawn, rules.StateGiven, rules.StateWithdrawn,
	} {
		now += minute
		e := eventAt(event.Withdrawn, 0, "newsletter/email")
		if want == rules.StateGiven {
			e = granted(0, "newsletter/email")
			e.Evidence.Reference = "form-2"
		}
		if i == 2 {
			e.OccurredAt = now + 30*minute // ahead of all clocks
		}
		if r := f.applyAt(now, f.commandAt(now, nthKey(1), e))[0]; r.Err != nil {
			t.Fatal(r.Err)
		}
		if got := f.record(nthKey(1)).Consent(p).State; got != want {
			t.Errorf("consent state after event %d = %d, want %d", i+1, got, want)
		}
	}
}

// refuseWrites makes the store's ledger read-only until undo is called. The store must use an
// in-memory file system.
func refuseWrites(t *testing.T, s *Store) (undo func()) {
	t.Helper()
	l := s.state.Load().ledger
	if err := l.db.Flush(); err != nil {
		t.Fatal(err)
	}
	writable := l.db
	if err := writable.Checkpoint("copy"); err != nil {
		t.Fatal(err)
	}
	options := ledgerOptions(l.fs, discardLogger, func(err error) { t.Error(err) })
	options.ReadOnly = true
	readOnly, err := pebble.Open("copy", options)
	if err != nil {
		t.Fatal(err)
	}
	l.db = readOnly
	return func() {
		l.db = writable
		if err := readOnly.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestFailedCommitShowsNothing makes a ledger commit fail. The write must not be acknowledged, and
// the in-memory records and the head must stay consistent with the ledger.
func TestFailedCommitShowsNothing(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := s.Head()
	if _, err := s.Sync(); err != nil {
		t.Fatal(err)
	}

	defer refuseWrites(t, s)()
	commands := []Command{f.command(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"))}
	results, err := s.Apply(f.index()+1, EncodeEntry(f.stamp+second, withRules(commands)))
	if !errors.Is(err, pebble.ErrReadOnly) || results != nil {
		t.Errorf("Apply() on a read-only ledger = %+v, %v, want nil, ErrReadOnly", results, err)
	}
	if s.Head() != before || f.consent("newsletter/email").State != rules.StateGiven {
		t.Errorf("after a failed commit: Head() = %+v, consent state = %v, want the previous head "+
			"and StateGiven", s.Head(), f.consent("newsletter/email").State)
	}
}

// TestSkippedEntryIsNotDecoded checks that Apply doesn't decode entries that are already applied.
// After a restart, Raft may redeliver a whole import.
func TestSkippedEntryIsNotDecoded(t *testing.T) {
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))

	allocations := testing.AllocsPerRun(1000, func() {
		if results, err := f.store.Apply(1, f.log[0]); results != nil || err != nil {
			t.Fatalf("Apply(applied entry) = %v, %v, want nil, nil", results, err)
		}
	})
	if allocations != 0 {
		t.Errorf("allocations of Apply(applied entry) = %v, want 0", allocations)
	}
}
