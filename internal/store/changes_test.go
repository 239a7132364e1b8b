package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// changeModel is a reference model of the change log. It derives each entry's changes by comparing
// all records before and after the entry.
type changeModel struct {
	*feeder
	t       *rapid.T
	ring    int
	start   uint64 // first index covered by the change log
	keys    []Key
	records map[Key]rules.Record
	entries []modelEntry
}

// modelEntry holds a log index and the changes made by the entry at that index.
type modelEntry struct {
	index    uint64
	subjects []backend.ChangedSubject
	tenants  map[string]*policy.Tenant // tenants that are new or have a new policy
}

func newChangeModel(t *testing.T, rt *rapid.T) *changeModel {
	t.Helper()
	ring := rapid.IntRange(1, 40).Draw(rt, "ring")
	s, err := Open(Options{Logger: discardLogger, Changes: ring})
	if err != nil {
		rt.Fatal(err)
	}
	rt.Cleanup(func() { closeStore(t, s) })
	c := &changeModel{feeder: newFeeder(t, s), t: rt, ring: ring, records: map[Key]rules.Record{}}
	for i := range uint64(8) {
		c.keys = append(c.keys, nthKey(i))
	}
	c.applyEntry(func() { c.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}}) })
	return c
}

// applyEntry calls entry, which applies one log entry, and records the resulting changes in the
// model.
func (c *changeModel) applyEntry(entry func()) {
	before := c.store.Head().Tenants
	entry()
	e := modelEntry{index: c.index(), tenants: map[string]*policy.Tenant{}}
	for _, key := range c.keys {
		record := c.record(key)
		changed := !slices.Equal(record.ForDecisions(nil), c.records[key].ForDecisions(nil))
		if changed && record.Index() != e.index {
			c.t.Fatalf("Record(%x).Index() after a change = %d, want %d",
				key, record.Index(), e.index)
		}
		if record != nil && record.Index() == e.index {
			e.subjects = append(e.subjects, backend.ChangedSubject{
				Tenant: record.Tenant(), Bucket: key.Bucket(),
			})
		}
		c.records[key] = slices.Clone(record)
	}
	for name, t := range c.store.Head().Tenants {
		if was := before[name]; was == nil || was.Policy != t.Policy {
			e.tenants[name] = t
		}
	}
	c.entries = append(c.entries, e)
}

// write applies an entry with some commands for two tenants. Each subject belongs to one of them.
func (c *changeModel) write() {
	var commands []Command
	for range rapid.IntRange(1, 4).Draw(c.t, "commands") {
		n := rapid.IntRange(0, len(c.keys)-1).Draw(c.t, "subject")
		permission := rapid.SampledFrom([]string{
			"newsletter/email", "newsletter/post", "crm",
		}).Draw(c.t, "permission")
		e := granted(c.stamp-consent.Time(rapid.IntRange(0, 3).Draw(c.t, "age"))*second, permission)
		if rapid.Bool().Draw(c.t, "no") {
			e = eventAt(rapid.SampledFrom([]event.Kind{event.Withdrawn, event.Erased,
				event.Used}).Draw(c.t, "kind"), e.OccurredAt, permission)
		}
		command := c.command(c.keys[n], e)
		command.Write.Tenant = fmt.Sprint("tenant", n%2)
		commands = append(commands, command)
	}
	c.applyEntry(func() { c.apply(commands...) })
}

func (c *changeModel) putPolicy() {
	version := rapid.IntRange(1, 3).Draw(c.t, "policy")
	c.applyEntry(func() {
		c.apply(Command{Policy: &PolicyCommand{
			Tenant: rapid.SampledFrom([]string{
				"tenant0", "tenant1", "tenant2",
			}).Draw(c.t, "tenant"), RequestID: c.id(),
			Document: shopPolicy(c.tb, version),
		}})
	})
}

// advance advances the index without a command.
func (c *changeModel) advance() {
	c.applyEntry(func() {
		c.log = append(c.log, nil)
		c.store.Advance(c.index())
	})
}

// restoreSnapshot replaces the state by its own snapshot.
func (c *changeModel) restoreSnapshot() {
	if _, err := c.store.Sync(); err != nil { // writes indexes without a command to the ledger
		c.t.Fatal(err)
	}
	if err := c.store.Restore(bytes.NewReader(snapshotOf(c.tb, c.store))); err != nil {
		c.t.Fatal(err)
	}
	c.start = c.index()
}

// since returns the entries after the given index, and the number of subject changes in them.
func (c *changeModel) since(after uint64) (entries []modelEntry, subjects int) {
	for _, e := range c.entries {
		if e.index > after {
			entries = append(entries, e)
			subjects += len(e.subjects)
		}
	}
	return entries, subjects
}

// check compares Store.Changes at the given position with the model, and returns the next position
// to read from.
func (c *changeModel) check(at consent.Revision) consent.Revision {
	most := rapid.IntRange(1, 12).Draw(c.t, "most")
	got, err := c.store.Changes(at, most, nil)
	entries, subjects := c.since(at.Index)
	switch {
	case at.Index < c.start:
		if !errors.Is(err, consent.ErrPositionGone) || errors.Is(err, consent.ErrOverrun) {
			c.t.Fatalf("Changes(%d) before the change log's start %d = %v, want ErrPositionGone "+
				"and not ErrOverrun", at.Index, c.start, err)
		}
	case subjects > c.ring:
		if !errors.Is(err, consent.ErrOverrun) {
			c.t.Fatalf("Changes(%d) with %d pending changes and capacity %d = %v, want ErrOverrun",
				at.Index, subjects, c.ring, err)
		}
	case err != nil:
		c.t.Fatalf("Changes(%d) with %d pending changes and capacity %d = %v, want nil",
			at.Index, subjects, c.ring, err)
	default:
		c.compare(at, got, entries, most)
		return got.To
	}
	now, err := c.store.Changes(consent.Revision{}, 0, nil)
	if err != nil || now.To.Index != c.index() || len(now.Tenants) != len(c.store.Head().Tenants) {
		c.t.Fatalf("Changes(zero revision) = %+v, %v, want the current index and all tenants",
			now, err)
	}
	return now.To
}

// compare checks that got holds exactly the changes of the next entries. It must include as many
// entries as fit within the limit, and never a partial entry.
func (c *changeModel) compare(
	at consent.Revision, got backend.Changes, entries []modelEntry, most int,
) {
	var want backend.Changes
	want.To = at
	tenants := map[string]*policy.Tenant{}
	for i, e := range entries {
		if e.index > got.To.Index {
			if over := len(want.Subjects) + len(e.subjects); over <= most && len(tenants) == 0 &&
				len(e.subjects) > 0 {
				c.t.Fatalf("Changes(%d) returned %d changes up to index %d, want it to include "+
					"the next %d, which fit the limit",
					at.Index, len(want.Subjects), got.To.Index, len(e.subjects))
			}
			break
		}
		if len(tenants) > 0 {
			c.t.Fatalf("Changes(%d) continued past the tenant change at index %d, want it to "+
				"stop there", at.Index, entries[i-1].index)
		}
		want.To.Index = e.index
		want.Subjects = append(want.Subjects, e.subjects...)
		tenants = e.tenants
	}
	want.Tenants = slices.Collect(maps.Values(tenants))
	slices.SortFunc(want.Subjects, compareSubjects)
	slices.SortFunc(got.Subjects, compareSubjects)
	byName := func(a, b *policy.Tenant) int { return cmp.Compare(a.Name, b.Name) }
	slices.SortFunc(want.Tenants, byName)
	slices.SortFunc(got.Tenants, byName)
	if got.To != want.To || !slices.Equal(got.Subjects, want.Subjects) ||
		!slices.Equal(got.Tenants, want.Tenants) {
		c.t.Fatalf("Changes(%d, limit %d) mismatch:\n got %+v\nwant %+v", at.Index, most, got, want)
	}
}

func compareSubjects(a, b backend.ChangedSubject) int {
	return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Bucket, b.Bucket))
}

// checkFill compares the result of Store.Fill with the model for every subject.
func (c *changeModel) checkFill() {
	for _, key := range c.keys {
		want, got := c.records[key].ForDecisions(nil), c.store.Fill(key)
		if got.Revision != (consent.Revision{Epoch: 5, Index: c.index()}) ||
			got.Bucket != key.Bucket() || !slices.Equal(got.Record, want) {
			c.t.Fatalf("Fill(%x) at index %d = %+v, want record %x at that index",
				key, c.index(), got, want)
		}
	}
}

// TestChangesMatchEntries applies random entries to a store with a randomly sized change log, while
// several readers consume the changes at random rates.
func TestChangesMatchEntries(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		c := newChangeModel(t, rt)
		readers := make([]consent.Revision, 3)
		for i := range readers {
			readers[i] = consent.Revision{Epoch: 5, Index: c.index()}
		}
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			switch step := rapid.IntRange(0, 59).Draw(rt, "step"); {
			case step < 5:
				c.putPolicy()
			case step < 10:
				c.advance()
			case step < 30:
				c.write()
			case step == 30: // rare, because a restore is slower than all other steps combined
				c.restoreSnapshot()
			default:
				reader := rapid.IntRange(0, len(readers)-1).Draw(rt, "reader")
				readers[reader] = c.check(readers[reader])
			}
			c.checkFill()
		}
	})
}

// TestPositionAhead calls Changes with a position from a replica that is further ahead. Changes
// must not return anything that the subscriber has already seen.
func TestPositionAhead(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	ahead := consent.Revision{Epoch: 5, Index: 3}
	for range 2 {
		if got, err := f.store.Changes(ahead, 10, nil); err != nil || got.To != ahead ||
			got.Subjects != nil || got.Tenants != nil {
			t.Errorf("Changes(position ahead of the store) = %+v, %v, want no changes and the "+
				"same position", got, err)
		}
		f.write(nthKey(1), granted(0, "newsletter/email"))
	}
	f.write(nthKey(2), granted(0, "newsletter/email"))
	got, err := f.store.Changes(ahead, 10, nil)
	if want := []backend.ChangedSubject{{Tenant: 1, Bucket: nthKey(2).Bucket()}}; err != nil ||
		got.To.Index != 4 || !slices.Equal(got.Subjects, want) {
		t.Errorf("Changes() after the store caught up = %+v, %v, want subjects %v up to index 4",
			got, err, want)
	}
}

func TestChangesOfAnotherEpoch(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	f := restoreTarget(t, Options{})
	before := f.store.Head().Revision
	f.sendStream(stream, 3)
	if got, err := f.store.Changes(before, 10, nil); err != nil || got.To.Index != f.index() ||
		got.Subjects != nil {
		t.Errorf("Changes() during a restore = %+v, %v, want the current index and no subjects",
			got, err)
	}
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	if _, err := f.store.Changes(before, 10, nil); !errors.Is(err, consent.ErrEpoch) {
		t.Errorf("Changes(revision from before the restore) = %v, want ErrEpoch", err)
	}
	now, err := f.store.Changes(consent.Revision{}, 10, nil)
	if want := (consent.Revision{Epoch: restoredEpoch, Index: f.index()}); err != nil ||
		now.To != want {
		t.Errorf("Changes(zero revision) after the restore = %+v, %v, want To = %v", now, err, want)
	}
	f.write(nthKey(1), granted(0, "newsletter/email"))
	if got, err := f.store.Changes(now.To, 10, nil); err != nil || len(got.Subjects) != 1 ||
		got.To.Index != f.index() {
		t.Errorf("Changes() after a restore and one write = %+v, %v, want one subject and the "+
			"current index", got, err)
	}
	if filled := f.store.Fill(nthKey(50)); filled.Revision.Epoch != restoredEpoch ||
		filled.Record == nil {
		t.Errorf("Fill() after the restore = %+v, want a record in the restored epoch", filled)
	}
}

// TestChangesOfManyTenants checks that the change log keeps all tenant changes of the newest entry,
// even beyond maxTenantChanges.
func TestChangesOfManyTenants(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	several := func(from, n int) {
		var commands []Command
		for i := range n {
			c := f.command(nthKey(uint64(from+i)), granted(0, "newsletter/email"))
			c.Write.Tenant = fmt.Sprint("tenant", from+i)
			commands = append(commands, c)
		}
		f.apply(commands...)
	}
	at := func(index uint64) consent.Revision { return consent.Revision{Epoch: 5, Index: index} }
	several(0, 10)
	several(10, 10)
	if got, err := f.store.Changes(at(1), 1000, nil); err != nil || got.To != at(2) ||
		len(got.Tenants) != 10 || len(got.Subjects) != 10 {
		t.Errorf("Changes(1) = %+v, %v, want 10 tenants and 10 subjects up to index 2", got, err)
	}
	several(20, maxTenantChanges+1)
	for _, index := range []uint64{1, 2} {
		if _, err := f.store.Changes(at(index), 1000, nil); !errors.Is(err, consent.ErrOverrun) {
			t.Errorf("Changes(%d) = %v, want ErrOverrun", index, err)
		}
	}
	if got, err := f.store.Changes(at(3), 1, nil); err != nil || got.To != at(4) ||
		len(got.Tenants) != maxTenantChanges+1 {
		t.Errorf("Changes(3) = %d tenants up to %v, %v, want maxTenantChanges+1 up to index 4",
			len(got.Tenants), got.To, err)
	}
	several(5000, 1)
	if got, err := f.store.Changes(at(3), 1, nil); !errors.Is(err, consent.ErrOverrun) {
		t.Errorf("Changes(3) after the oversized entry was evicted = %+v, %v, want ErrOverrun",
			got.To, err)
	}
	if got, err := f.store.Changes(at(4), 1, nil); err != nil || len(got.Tenants) != 1 {
		t.Errorf("Changes(4) = %d tenants up to %+v, %v, want 1 tenant",
			len(got.Tenants), got.To, err)
	}
}

func TestChangesAfterClose(t *testing.T) {
	t.Parallel()
	s, err := Open(Options{Logger: discardLogger})
	if err != nil {
		t.Fatal(err)
	}
	reached, leave := s.WaitAfter(s.Applied())
	defer leave()
	closeStore(t, s)
	<-reached
	if _, err := s.Changes(consent.Revision{}, 1, nil); !errors.Is(err, ErrClosed) {
		t.Errorf("Changes() after Close = %v, want ErrClosed", err)
	}
}

// TestFillIsConsistentDuringApply calls Fill and Changes concurrently with Apply. Each Fill result
// must equal the record at its revision, and each batch of changes must report exactly the records
// that changed.
func TestFillIsConsistentDuringApply(t *testing.T) {
	t.Parallel()
	const subjects, entries = 6, 400
	f := newFeeder(t, openStore(t, Options{Changes: subjects * entries}))
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	was := map[Key][]rules.Record{} // by index, including 0
	note := func() {
		for i := range uint64(subjects) {
			key := nthKey(i)
			was[key] = append(was[key], slices.Clone(f.record(key)).ForDecisions(nil))
		}
	}
	note()
	note()
	var done atomic.Bool
	var readers sync.WaitGroup
	results := make([]followed, 3)
	for i := range results {
		readers.Go(func() { results[i] = readChanges(t, f.store, subjects, &done) })
	}
	for n := range entries {
		var commands []Command
		for i := range uint64(subjects) {
			if mix(uint64(n)<<8|i)%3 > 0 {
				commands = append(commands, f.command(nthKey(i), eventAt(event.Withdrawn, 0)))
			}
		}
		f.apply(commands...)
		note()
	}
	done.Store(true)
	readers.Wait()
	for _, r := range results {
		r.check(t, was)
	}
}

// TestCopyOfAnEntryBeingPublished calls Fill after Apply has replaced the record but before it
// publishes the new head. The result must carry the entry's revision, not the old head's.
func TestCopyOfAnEntryBeingPublished(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := f.store.Fill(nthKey(1))
	changes := f.store.state.Load().changes
	changes.mu.RLock() // blocks Apply between publishing the records and the head
	applied := make(chan struct{})
	go func() {
		defer close(applied)
		f.write(nthKey(1), eventAt(event.Withdrawn, 0))
	}()
	copied := before
	for slices.Equal(copied.Record, before.Record) {
		select {
		case <-applied:
			t.Fatal("Apply() returned while the change log was locked, want it to block")
		default:
			copied = f.store.Fill(nthKey(1))
		}
	}
	if head := f.store.Head().Revision; head != before.Revision {
		t.Errorf("Head().Revision while Apply is blocked = %v, want %v", head, before.Revision)
	}
	changes.mu.RUnlock()
	<-applied
	want := f.record(nthKey(1)).ForDecisions(nil)
	if now := f.store.Head().Revision; copied.Revision != now ||
		!slices.Equal(copied.Record, want) {
		t.Errorf("Fill() = %+v, want the record at revision %v", copied, now)
	}
}

// followed holds the Fill results and the change batches that a subscriber received.
type followed struct {
	copies  map[Key][]backend.FillResult
	batches []backend.Changes
}

func readChanges(t *testing.T, s *Store, subjects uint64, done *atomic.Bool) followed {
	t.Helper()
	r := followed{copies: map[Key][]backend.FillResult{}}
	at := consent.Revision{Epoch: 5, Index: 1}
	for i := uint64(0); !done.Load() || at.Index < s.Applied(); i++ {
		key := nthKey(i % subjects)
		if err := s.WaitApplied(t.Context(), at.Index); err != nil {
			t.Error(err)
			return r
		}
		filled := s.Fill(key)
		if filled.Revision.Index < at.Index {
			t.Errorf("Fill().Revision.Index = %d, want at least %d",
				filled.Revision.Index, at.Index)
		}
		r.copies[key] = append(r.copies[key], filled)
		got, err := s.Changes(at, 64, nil)
		if err != nil {
			t.Error(err)
			return r
		}
		if at != got.To {
			at = got.To
			r.batches = append(r.batches, got)
		}
	}
	return r
}

// check compares the received Fill results and changes with the actual records at each index.
func (f *followed) check(t *testing.T, was map[Key][]rules.Record) {
	t.Helper()
	for key, copies := range f.copies {
		for _, c := range copies {
			if want := was[key][c.Revision.Index]; !slices.Equal(c.Record, want) {
				t.Errorf("Fill() at index %d = %x, want %x", c.Revision.Index, c.Record, want)
			}
		}
		from := uint64(1)
		for _, b := range f.batches {
			reported := slices.Contains(b.Subjects, backend.ChangedSubject{
				Tenant: 1, Bucket: key.Bucket(),
			})
			if changed := !slices.Equal(was[key][from], was[key][b.To.Index]); changed != reported {
				t.Errorf("Changes() from index %d to %d reported the subject = %t, want %t",
					from, b.To.Index, reported, changed)
			}
			from = b.To.Index
		}
	}
}

// TestRecordingChangesAllocatesNothing checks that updating the change log, which every Apply does,
// doesn't allocate.
func TestRecordingChangesAllocatesNothing(t *testing.T) {
	c := newChangeLog(1 << 10)
	head := &backend.Head{}
	c.reset(head)
	entry := func() {
		for i := range uint64(100) {
			c.record(head.Revision.Index, 1, nthKey(i))
		}
		c.publish(head, nil)
	}
	entry()
	if got := testing.AllocsPerRun(100, entry); got != 0 {
		t.Errorf("recording an entry's changes allocated %v times, want 0", got)
	}
}
