package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
)

// installTest holds a store in which some subjects have opted out, and a newer snapshot to install.
type installTest struct {
	*feeder
	disk     *testcrash.Disk
	tenant   *policy.Tenant
	keys     []Key
	records  []rules.Record
	stream   []byte
	old, new [32]byte // the hashes of the two states

	onDisk atomic.Pointer[func()] // called before each disk operation
}

func newInstallTest(t *testing.T) *installTest {
	t.Helper()
	it := &installTest{disk: testcrash.NewDisk()}
	fs := errorfs.Wrap(it.disk, errorfs.InjectorFunc(func(errorfs.Op) error {
		if f := it.onDisk.Load(); f != nil {
			(*f)()
		}
		return nil
	}))
	it.feeder = newFeeder(t, openStore(t, Options{FS: fs, Dir: "dir"}))

	for i := range uint64(20) {
		it.write(nthKey(i), eventAt(event.Withdrawn, 0, "newsletter/email"))
		it.keys = append(it.keys, nthKey(i))
		it.records = append(it.records, slices.Clone(it.record(nthKey(i))))
	}
	syncStore(t, it.store)
	it.tenant = it.store.Head().Tenants[testTenant]
	it.old = stateHash(t, it.store)

	ahead := *it.feeder
	ahead.store = it.replay(it.index())
	ahead.write(nthKey(100), granted(0, "newsletter/email"))
	it.stream = snapshotOf(t, ahead.store)
	it.new = stateHash(t, ahead.store)
	return it
}

// restoreAnd installs the snapshot. It calls f between the eviction and the loading of the records.
func (it *installTest) restoreAnd(f func()) error {
	it.tb.Helper()
	old := it.store.state.Load()
	empty := recordmem.New().Bytes()

	var wasCalled atomic.Bool
	it.onDisk.Store(new(func() {
		isEvicted := old.memory.Bytes() == empty && it.store.state.Load() == old
		if isEvicted && wasCalled.CompareAndSwap(false, true) {
			f()
		}
	}))
	defer it.onDisk.Store(nil)

	err := it.store.Restore(bytes.NewReader(it.stream))
	if !wasCalled.Load() {
		it.tb.Error("the old records stayed in memory while the new records were loaded")
	}
	return err
}

// checkOptOuts verifies that every kind of read returns all opt-outs.
func (it *installTest) checkOptOuts() {
	it.tb.Helper()
	var block rules.Block
	batchErr := it.store.RecordsOf(it.tenant, it.keys, &block)

	for i, key := range it.keys {
		record, err := it.store.RecordOf(it.tenant, key, new(Buffer))
		want := it.records[i]
		for read, got := range map[string]rules.Record{
			"Record": it.record(key), "RecordOf": record, "RecordsOf": block.Records[i],
		} {
			if !slices.Equal(got, want) {
				it.tb.Errorf("%s() = %x, want %x (RecordOf error: %v, RecordsOf error: %v)",
					read, got, want, err, batchErr)
			}
		}
		if filled := it.store.Fill(key).Record; !slices.Equal(filled, want.ForDecisions(nil)) {
			it.tb.Errorf("Fill() = %x, want %x", filled, want.ForDecisions(nil))
		}
	}

	optOuts := 0
	err := it.store.EachRecord(it.tenant, func(record rules.Record) error {
		if record.HasOptOut() {
			optOuts++
		}
		return nil
	})
	if err != nil || optOuts != len(it.keys) {
		it.tb.Errorf("EachRecord() found %d opt-outs, want %d (error: %v)",
			optOuts, len(it.keys), err)
	}
}

func TestRestoreHoldsOneStateInMemory(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	err := it.restoreAnd(func() {
		it.checkOptOuts()
		if record := it.record(nthKey(100)); record != nil {
			t.Errorf("Record(new subject) during the restore = %x, want nil", record)
		}
	})
	if err != nil {
		t.Fatal(err)
	}

	it.checkOptOuts()
	if stateHash(t, it.store) != it.new {
		t.Error("state hash after Restore() differs from the snapshot's hash")
	}
}

// TestRestoreLeavesTheApplyLockFree checks that Restore doesn't hold the apply lock while it
// writes, reads or removes ledgers.
func TestRestoreLeavesTheApplyLockFree(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	check := func() {
		if !it.store.applying.TryLock() {
			t.Error("apply lock is held during Restore(), want it unlocked")
			return
		}
		it.store.applying.Unlock()
	}

	first := it.store.state.Load().ledger
	if err := it.store.Restore(&crashingReader{text: it.stream, crash: check}); err != nil {
		t.Fatal(err)
	}

	// Wait until the first ledger is removed. Otherwise its removal could call check concurrently.
	<-first.closed
	if err := it.restoreAnd(check); err != nil {
		t.Fatal(err)
	}
}

// TestScanAcrossARestore checks that a scan interrupted by a restore returns an error instead of a
// partial result.
func TestScanAcrossARestore(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	old := it.store.state.Load().ledger
	restore := sync.OnceValue(func() error {
		if err := it.restoreAnd(func() {}); err != nil {
			return err
		}
		<-old.closed // the scan can read the old ledger until it is closed
		return nil
	})

	err := it.store.EachRecord(it.tenant, func(rules.Record) error { return restore() })
	if !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("EachRecord = %v, want %v", err, consent.ErrNotReady)
	}
}

// TestRestoreOfUnloadableRecords restores a stream that has a valid checksum but a corrupt record.
func TestRestoreOfUnloadableRecords(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	from := it.replay(it.index())
	err := from.state.Load().ledger.db.Set(recordKey(nil, nthKey(3)), []byte("x"), pebble.NoSync)
	if err != nil {
		t.Fatal(err)
	}
	before := it.store.Stats().RecordBytes

	if err := it.store.Restore(bytes.NewReader(snapshotOf(t, from))); !errors.Is(err, errLedger) {
		t.Fatalf("Restore = %v, want %v", err, errLedger)
	}
	it.checkOptOuts()
	if stateHash(t, it.store) != it.old || it.store.Stats().RecordBytes != before {
		t.Error("old state was not reloaded into memory after the failed restore")
	}
	if names, err := it.disk.List("dir"); err != nil || len(names) != 3 {
		t.Errorf("List(dir) = %v, %v, want a lock file, a marker and one ledger", names, err)
	}
}

// TestInterruptedRestore interrupts a restore and then closes the store, which makes the evicted
// records unreadable.
func TestInterruptedRestore(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	if err := it.restoreAnd(it.store.Interrupt); !errors.Is(err, context.Canceled) {
		t.Fatalf("Restore = %v, want %v", err, context.Canceled)
	}
	it.checkOptOuts()

	closeStore(t, it.store)
	if record := it.record(it.keys[0]); record.Validate() != nil || !record.HasOptOut() {
		t.Errorf("Record = %x, want an opt-out", record)
	}
	if filled := it.store.Fill(it.keys[0]); filled.Revision != (consent.Revision{}) {
		t.Errorf("Fill() after Close = revision %v, record %x, want a zero revision",
			filled.Revision, filled.Record)
	}
	if !it.store.RecountChecksum() {
		t.Error("RecountChecksum() with unreadable records = false, want true")
	}

	ignore := func(rules.Record) error { return nil }
	_, err := it.store.RecordOf(it.tenant, it.keys[0], new(Buffer))
	_, sampleErr := it.store.SampleRecords(it.tenant, func() bool { return false }, ignore)
	for read, err := range map[string]error{
		"RecordOf":      err,
		"RecordsOf":     it.store.RecordsOf(it.tenant, it.keys, new(rules.Block)),
		"EachRecord":    it.store.EachRecord(it.tenant, ignore),
		"SampleRecords": sampleErr,
	} {
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("%s = %v, want %v", read, err, consent.ErrNotReady)
		}
	}

	if stateHash(t, openStore(t, Options{FS: it.disk, Dir: "dir"})) != it.old {
		t.Error("state hash after reopening differs from the hash before the restore")
	}
}

// unreadableSource simulates a failed disk as the backing store of evicted records.
type unreadableSource struct{}

func (unreadableSource) Get(Key) ([]uint64, error) { return nil, errorfs.ErrInjected }

func (unreadableSource) Scan(_, _ uint64, _ func(Key, []uint64)) error {
	return errorfs.ErrInjected
}

// TestEntryNeedsEvictedRecord checks that Apply fails if an evicted record is unreadable. Treating
// the record as absent would overwrite it in the ledger and lose its opt-out.
func TestEntryNeedsEvictedRecord(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	it.store.state.Load().memory.Evict(unreadableSource{})

	write := it.command(it.keys[0], granted(0, "games"))
	entry := EncodeEntry(it.stamp+second, withRules([]Command{write}))
	if _, err := it.store.Apply(it.index()+1, entry); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Apply = %v, want %v", err, errorfs.ErrInjected)
	}

	closeStore(t, it.store)
	restarted := openStore(t, Options{FS: it.disk, Dir: "dir"})
	if record := restarted.Record(it.keys[0], new(Buffer)); !record.HasOptOut() {
		t.Errorf("Record() after a restart = %x, want %x", record, it.records[0])
	}
}

// TestRestoreNeedsEvictedRecords checks that a restore through the log fails if a record is
// unreadable, because the record's opt-outs couldn't be preserved.
func TestRestoreNeedsEvictedRecords(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	it.store.state.Load().memory.Evict(unreadableSource{})

	stream := snapshotOf(t, openStore(t, Options{Changes: fewChanges}))
	it.mustRestoreStep(RestoreCommand{Replace: true, KeepDenials: true, Piece: stream})
	it.mustRestoreStep(RestoreCommand{
		Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
	})

	finish := Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreFinish}}
	entry := EncodeEntry(it.stamp+second, withRules([]Command{finish}))
	if _, err := it.store.Apply(it.index()+1, entry); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Apply = %v, want %v", err, errorfs.ErrInjected)
	}
}

// TestCheckDoesntRemoveTheLedger covers a read of an evicted record that outlasts a snapshot
// installation, and so holds the last reference to the old ledger. The read must not block on the
// ledger's removal.
func TestCheckDoesntRemoveTheLedger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, stream := restoreSource(t)
		f, resume := stalledTarget(t, func(op errorfs.Op) bool {
			return op.Kind == errorfs.OpRemoveAll && op.Path == "dir/"+ledgerName(1)
		}, nil)

		source := ledgerRecords{store: f.store, ledger: f.store.state.Load().ledger}
		err := source.read(func() error {
			defer synctest.Wait()
			return f.store.Restore(bytes.NewReader(stream))
		})
		if err != nil {
			t.Error(err)
		}

		resume()
		checkNoLeftovers(t, f.store)
	})
}

func TestCloseInterruptsRestore(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	var closing sync.WaitGroup
	err := it.restoreAnd(func() {
		closing.Go(func() { closeStore(t, it.store) })
		<-it.store.installCtx.Done()
	})
	closing.Wait()
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Restore = %v, want %v", err, context.Canceled)
	}
}

func TestOpenContextCancelsLoading(t *testing.T) {
	t.Parallel()
	it := newInstallTest(t)
	closeStore(t, it.store)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	o := Options{FS: it.disk, Dir: "dir"}
	if _, err := OpenContext(ctx, o); !errors.Is(err, context.Canceled) {
		t.Fatalf("OpenContext = %v, want %v", err, context.Canceled)
	}
	if stateHash(t, openStore(t, o)) != it.old {
		t.Error("state hash changed after a canceled OpenContext()")
	}
}

// TestPowerLossAtEachStepOfRestore checks that a store recovers either the old or the new state
// after a power loss during Restore.
func TestPowerLossAtEachStepOfRestore(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	it := newInstallTest(t)
	random := rand.New(rand.NewPCG(5, 6))
	var mu sync.Mutex
	var crashes []*testcrash.Disk
	it.onDisk.Store(new(func() {
		mu.Lock()
		defer mu.Unlock()
		crashes = append(crashes, it.disk.CrashClone(testcrash.Config(random)))
	}))
	err := it.store.Restore(bytes.NewReader(it.stream))
	closeStore(t, it.store)
	if err != nil {
		t.Fatal(err)
	}

	found := map[[32]byte]bool{}
	for _, crash := range crashes {
		s := openStore(t, Options{FS: crash, Dir: "dir", Changes: 1})
		found[stateHash(t, s)] = true
		closeStore(t, s)
	}
	if len(found) != 2 || !found[it.old] || !found[it.new] {
		t.Errorf("%d recoveries produced %d distinct states, want exactly the old and the "+
			"new state", len(crashes), len(found))
	}
}

// TestLedgerIsRemovedFileByFile checks that no single disk operation removes more than one file.
func TestLedgerIsRemovedFileByFile(t *testing.T) {
	t.Parallel()
	disk := vfs.NewMem()
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if names, _ := disk.List(op.Path); op.Kind == errorfs.OpRemoveAll && len(names) > 0 {
			return fmt.Errorf("%s has %q", op.Path, names)
		}
		return nil
	}))
	s := openStore(t, Options{FS: fs, Dir: "dir"})
	old := s.state.Load().ledger

	restore(t, s, s)
	<-old.closed
	if _, err := disk.Stat(old.dir); err == nil || old.closeErr != nil {
		t.Errorf("old ledger was not removed cleanly (close error: %v)", old.closeErr)
	}
}
