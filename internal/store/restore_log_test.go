package store

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

const restoredEpoch = 77

// restoreStep applies one restore step in a separate entry, and returns the step's error.
func (f *feeder) restoreStep(c RestoreCommand) error {
	f.tb.Helper()
	if c.Epoch == 0 {
		c.Epoch = restoredEpoch
	}
	return f.apply(Command{Restore: &c})[0].Err
}

// sendStream sends a stream in pieces, and then its checksum.
func (f *feeder) sendStream(stream []byte, pieces int) {
	f.tb.Helper()
	size := len(stream)/pieces + 1
	for from := 0; from < len(stream); from += size {
		piece := stream[from:min(from+size, len(stream))]
		if err := f.restoreStep(
			RestoreCommand{Replace: true, Offset: uint64(from), Piece: piece},
		); err != nil {
			f.tb.Fatal(err)
		}
	}
	if err := f.restoreStep(
		RestoreCommand{
			Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
		},
	); err != nil {
		f.tb.Fatal(err)
	}
}

// restoreSource returns a store and its snapshot stream. The store has several histories, including
// an erasure with retained evidence.
func restoreSource(t *testing.T) (from *feeder, stream []byte) {
	t.Helper()
	from = newFeeder(t, openStore(t, Options{}))
	from.apply(Command{
		TermStart: &TermStart{Term: 9, CheckValue: [16]byte{1}, Epoch: 5, Bound: time.Second},
	})
	feedMixed(from, 60)
	from.write(nthKey(50), granted(firstStamp, "newsletter/email"))
	from.write(nthKey(50), granted(firstStamp, "newsletter/post"),
		eventAt(event.Withdrawn, firstStamp, "crm"))
	from.apply(Command{Member: &MemberCommand{ID: "theirs", StaysLearner: true}})
	return from, snapshotOf(t, from.store)
}

// restoreTarget returns a non-empty store to restore into.
func restoreTarget(t *testing.T, o Options) *feeder {
	t.Helper()
	f := newFeeder(t, openStore(t, o))
	f.apply(Command{
		TermStart: &TermStart{Term: 2, CheckValue: [16]byte{1}, Epoch: 6, Bound: 3 * time.Second},
	})
	f.apply(Command{Member: &MemberCommand{ID: "ours", StaysLearner: true}})
	c := f.command(nthKey(1), granted(0, "other/names"))
	c.Write.Tenant = "another"
	f.apply(c)
	return f
}

func TestRestoreThroughTheLog(t *testing.T) {
	t.Parallel()
	from, stream := restoreSource(t)
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := restoreTarget(t, o)
	another := f.store.Head().Tenants["another"]
	f.stamp += 20 * minute // expire the backup's request ids
	f.sendStream(stream, 7)
	var buf Buffer
	if r, err := f.store.RecordOf(another, nthKey(1), &buf); err != nil ||
		r.Tenant() != another.Number {
		t.Errorf("RecordOf() during the restore = %x, %v, want the old tenant's record", r, err)
	}
	if _, err := f.store.ReportRestore(t.Context(), restoredEpoch); err != nil {
		t.Fatal(err)
	}
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	check := func(when string, s *Store) {
		t.Helper()
		want := consent.Revision{Epoch: restoredEpoch, Index: f.index()}
		if head := s.Head(); head.Revision != want || s.Applied() != f.index() ||
			head.Stamp <= from.stamp {
			t.Errorf("%s: got revision %+v, stamp %d, applied %d, want revision %+v and a stamp "+
				"after the backup's", when, head.Revision, head.Stamp, s.Applied(), want)
		}
		if diff := cmp.Diff([]string{"ours"}, s.Learners()); diff != "" ||
			s.Bound() != 3*time.Second {
			t.Errorf("%s: Bound() = %s, want 3s; Learners() (-want +got):\n%s",
				when, s.Bound(), diff)
		}
		for i := range uint64(60) {
			checkSameExceptIndex(t, from.store, s, nthKey(i), f.index())
		}
	}
	check("after the restore", f.store)
	if _, err := f.store.RecordOf(another, nthKey(1), &buf); !errors.Is(err, errRestored) {
		t.Errorf("RecordOf(stale tenant) = %v, want %v", err, errRestored)
	}
	if err := f.store.EachRecord(another, nil); !errors.Is(err, errRestored) {
		t.Errorf("EachRecord(stale tenant) = %v, want %v", err, errRestored)
	}
	if _, err := f.store.RecordOf(f.store.Head().Tenants[testTenant], nthKey(1), &buf); err != nil {
		t.Errorf("RecordOf(restored tenant) = %v, want nil", err)
	}
	if p, err := f.store.Policy("another", 0); !errors.Is(err, consent.ErrUnknownTenant) {
		t.Errorf("Policy(removed tenant) = %+v, %v, want ErrUnknownTenant", p, err)
	}
	remembered := f.store.state.Load().requests.count
	closeStore(t, f.store)
	s := openStore(t, o)
	check("after a restart", s)
	if again := s.state.Load().requests.count; again != remembered || again != 0 {
		t.Errorf("got %d tracked requests before and %d after a restart, want 0", remembered, again)
	}
	f.store = s
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}

// checkSameExceptIndex compares a subject's record and history in two stores, ignoring log indexes.
// No index in the restored store may exceed limit.
func checkSameExceptIndex(t *testing.T, from, to *Store, key Key, limit uint64) {
	t.Helper()
	var buf, other Buffer
	want, got := from.Record(key, &buf), to.Record(key, &other)
	if (want == nil) != (got == nil) || got != nil && got.Index() > limit {
		t.Fatalf("subject %x: restored record = %x, want %x with an index of at most %d",
			key, got, want, limit)
	}
	if want != nil {
		got.SetIndex(want.Index())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("subject %x: record mismatch (-want +got):\n%s", key, diff)
	}
	before, after := history(t, from, key), history(t, to, key)
	for i := range after {
		if after[i].Index > limit {
			t.Errorf("restored event has index %d, want at most %d", after[i].Index, limit)
		}
		if i < len(before) {
			after[i].Index, after[i].Ordinal = before[i].Index, before[i].Ordinal
		}
	}
	if diff := cmp.Diff(before, after); diff != "" {
		t.Errorf("subject %x: history mismatch (-want +got):\n%s", key, diff)
	}
}

// TestWritesAndRetriesAfterRestore checks that requests from before the backup are still recognised
// as retries, and that new events don't collide with restored ones.
func TestWritesAndRetriesAfterRestore(t *testing.T) {
	t.Parallel()
	from := newFeeder(t, openStore(t, Options{}))
	for range 50 { // advance past the target store's index
		from.write(nthKey(3), eventAt(event.Used, 0, "crm"))
	}
	done := from.command(nthKey(1), granted(firstStamp, "newsletter/email"))
	want := from.apply(done)[0]
	f := restoreTarget(t, Options{})
	f.stamp = from.stamp
	f.sendStream(snapshotOf(t, from.store), 1)
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	if check, ok := f.store.KeyCheck(); !ok || check != [16]byte{1} {
		t.Errorf("KeyCheck() after restoring an unkeyed backup = %x, %t, want the target's "+
			"value, true", check, ok)
	}
	restored := f.index()
	again := f.apply(done)[0]
	if again.Err != nil || again.Stamp != want.Stamp || again.Revision.Index > restored {
		t.Errorf("retry of a request from the backup = %+v, want the original result", again)
	}
	f.write(nthKey(1), granted(firstStamp, "newsletter/post"))
	events := history(t, f.store, nthKey(1))
	if len(events) != 2 || events[0].Index > restored || events[1].Index != f.index() {
		t.Errorf("history = %+v, want the restored event followed by the new event", events)
	}
}

func TestRestoreStepsThatAreRefused(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	part := RestoreCommand{Replace: true, Piece: stream[:100]}
	tests := []struct {
		name  string
		steps []RestoreCommand
		want  error
	}{
		{"without replace", []RestoreCommand{{Piece: stream[:100]}}, ErrNotEmpty},
		{
			"without a beginning", []RestoreCommand{{Offset: 100, Piece: stream[100:]}},
			errRestoreEnded,
		},
		{"finish without a beginning", []RestoreCommand{{Step: RestoreFinish}}, errRestoreEnded},
		{"a gap", []RestoreCommand{part, {Offset: 101, Piece: stream[101:]}}, errRestoreEnded},
		{"an overlap", []RestoreCommand{part, {Offset: 99, Piece: stream[99:]}}, errRestoreEnded},
		{
			"a concurrent restore",
			[]RestoreCommand{part, {Epoch: 8, Piece: stream[:5], Replace: true}}, errRestoring,
		},
		{"finish before the end", []RestoreCommand{part, {Step: RestoreFinish}}, errRestoreEnded},
		{
			"another checksum", []RestoreCommand{part, {Step: RestoreVerify, Offset: 100}},
			ErrSnapshot,
		},
		{
			"after another checksum",
			[]RestoreCommand{part, {Step: RestoreVerify, Offset: 100}, {Step: RestoreFinish}},
			errRestoreEnded,
		},
		{"a piece again", []RestoreCommand{part, part}, nil},
		{
			"a part of a piece again", []RestoreCommand{part, {Offset: 10, Piece: stream[10:20]}},
			nil,
		},
		{"a sign", []RestoreCommand{part, {Offset: 100}}, nil},
		{"aborted", []RestoreCommand{part, {Step: RestoreAbort}}, nil},
		{
			"its first piece again after it was aborted",
			[]RestoreCommand{part, {Step: RestoreAbort}, part}, errRestoreEnded,
		},
		{
			"its first piece after it was aborted", []RestoreCommand{{Step: RestoreAbort}, part},
			errRestoreEnded,
		},
		{
			"its first piece after another checksum",
			[]RestoreCommand{part, {Step: RestoreVerify, Offset: 100}, part}, errRestoreEnded,
		},
		{
			"another after it was aborted",
			[]RestoreCommand{
				part, {Step: RestoreAbort}, {Epoch: 8, Piece: stream[:5], Replace: true},
			}, nil,
		},
		{
			"aborted twice", []RestoreCommand{part, {Step: RestoreAbort}, {Step: RestoreAbort}},
			nil,
		},
		{
			"after it was aborted",
			[]RestoreCommand{part, {Step: RestoreAbort}, {Offset: 100, Piece: stream[100:]}},
			errRestoreEnded,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := restoreTarget(t, Options{})
			before := history(t, f.store, nthKey(1))
			var last error
			for _, c := range tt.steps {
				last = f.restoreStep(c)
			}
			if !errors.Is(last, tt.want) {
				t.Errorf("last restoreStep() = %v, want %v", last, tt.want)
			}
			f.stamp += restoreTimeout
			checkEffects(t, f.write(nthKey(2), granted(0, "newsletter/email")), event.Applied)
			if diff := cmp.Diff(before, history(t, f.store, nthKey(1))); diff != "" ||
				f.store.Restoring() {
				t.Errorf("Restoring() after the timeout = %t, want false; history (-want "+
					"+got):\n%s", f.store.Restoring(), diff)
			}
			stateHash(t, f.store)
		})
	}
}

// TestRestoreOfAnotherKey checks that every replica rejects a backup with a different pseudonym
// key, even if the sender verified the stream.
func TestRestoreOfAnotherKey(t *testing.T) {
	t.Parallel()
	from := newFeeder(t, openStore(t, Options{}))
	from.apply(Command{TermStart: &TermStart{Term: 1, CheckValue: [16]byte{2}, Epoch: 5}})
	f := restoreTarget(t, Options{})
	before := f.store.Head()
	f.sendStream(snapshotOf(t, from.store), 1)
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); !errors.Is(err, ErrPseudonymKey) {
		t.Errorf("RestoreFinish error = %v, want %v", err, ErrPseudonymKey)
	}
	if diff := cmp.Diff(
		before.Tenants["another"].Number, f.store.Head().Tenants["another"].Number,
	); diff != "" {
		t.Errorf("tenant number after a failed restore mismatch (-want +got):\n%s", diff)
	}
}

// TestOnlyBlockingEventsDuringRestore checks that consents and membership changes are rejected
// during a restore, even in the entry that starts it.
func TestOnlyBlockingEventsDuringRestore(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	f := restoreTarget(t, Options{})
	write := f.command(nthKey(9), granted(0, "newsletter/email"))
	piece := Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Replace: true, Piece: stream}}
	results := f.apply(write, piece, Command{Member: &MemberCommand{ID: "x", StaysLearner: true}})
	if !errors.Is(results[0].Err, errRestoring) ||
		!errors.Is(results[0].Err, consent.ErrNotWritten) || results[1].Err != nil ||
		!errors.Is(results[2].Err, errRestoring) {
		t.Errorf("apply(write, first piece, member) = %+v, want ErrRestoring, nil, ErrRestoring",
			results)
	}
	if r := f.apply(
		Command{TermStart: &TermStart{Term: 4, CheckValue: [16]byte{1}}},
	)[0]; r.Err != nil {
		t.Errorf("apply(TermStart) during a restore = %v, want nil", r.Err)
	}
	if f.record(nthKey(9)) != nil || f.store.StaysLearner("x") {
		t.Error("a rejected command modified the state")
	}
	give := Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreAbort}}
	if results := f.apply(write, give); results[0].Err != nil || results[1].Err != nil {
		t.Errorf("apply(write, abort) = %+v, want no errors", results)
	}
	stateHash(t, f.store)
}

// TestRetryDuringRestore checks that retrying an applied request returns its original result.
// errRestoring would wrongly imply that the request was never applied.
func TestRetryDuringRestore(t *testing.T) {
	t.Parallel()
	f := restoreTarget(t, Options{})
	write := f.command(nthKey(9), granted(0, "newsletter/email"))
	policy := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: shopPolicy(t, 1),
	}}
	wanted := f.apply(write, policy)
	if err := f.restoreStep(RestoreCommand{Replace: true, Piece: []byte("half")}); err != nil {
		t.Fatal(err)
	}
	reused := f.command(nthKey(9), granted(0, "newsletter/email"))
	reused.Write.RequestID = policy.Policy.RequestID
	changed := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: shopPolicy(t, 1),
	}}
	got := f.apply(write, policy, reused, f.command(nthKey(9), granted(0, "newsletter/email")),
		changed)
	if diff := cmp.Diff(wanted, got[:2]); diff != "" {
		t.Errorf("retry results mismatch (-want +got):\n%s", diff)
	}
	for i, want := range []error{consent.ErrRequestReused, errRestoring, errRestoring} {
		if !errors.Is(got[2+i].Err, want) {
			t.Errorf("command %d error = %v, want %v", 2+i, got[2+i].Err, want)
		}
	}
}

// TestLateFirstPiece sends the first piece again after its restore has expired, to a replica that
// has restarted since.
func TestLateFirstPiece(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := restoreTarget(t, o)
	part := RestoreCommand{Replace: true, Piece: []byte("half")}
	if err := f.restoreStep(part); err != nil {
		t.Fatal(err)
	}
	f.stamp += restoreTimeout
	f.write(nthKey(2), granted(0, "newsletter/email"))
	closeStore(t, f.store)
	f.store = openStore(t, o)
	if err := f.restoreStep(part); !errors.Is(err, errRestoreEnded) || f.store.Restoring() {
		t.Errorf("restoreStep(expired piece) = %v, Restoring() = %t, want %v, false",
			err, f.store.Restoring(), errRestoreEnded)
	}
}

// TestEndedEpochsAreRejected sends late retries for restores that have finished or aborted. Every
// retry must be rejected, even if it carries the complete stream.
func TestEndedEpochsAreRejected(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := restoreTarget(t, o)
	first := func(epoch uint64) RestoreCommand {
		return RestoreCommand{Epoch: epoch, Replace: true, Piece: stream}
	}
	must := func(steps ...RestoreCommand) {
		t.Helper()
		for _, c := range steps {
			if err := f.restoreStep(c); err != nil {
				t.Fatal(err)
			}
		}
	}
	const finished = 3
	for epoch := range uint64(finished) {
		must(first(100+epoch),
			RestoreCommand{
				Epoch: 100 + epoch, Step: RestoreVerify, Offset: uint64(len(stream)),
				Sum: sha256.Sum256(stream),
			},
			RestoreCommand{Epoch: 100 + epoch, Step: RestoreFinish})
	}
	for epoch := range uint64(maxEndedEpochs - finished) {
		must(first(200+epoch), RestoreCommand{Epoch: 200 + epoch, Step: RestoreAbort})
	}
	closeStore(t, f.store)
	f.store = openStore(t, o)
	over := []uint64{6, 100, 101}
	for epoch := range uint64(maxEndedEpochs - finished) {
		over = append(over, 200+epoch)
	}
	for _, epoch := range over {
		if err := f.restoreStep(first(epoch)); !errors.Is(err, errRestoreEnded) ||
			f.store.Restoring() {
			t.Errorf("restoreStep(ended epoch %d) = %v, Restoring() = %t, want %v, false",
				epoch, err, f.store.Restoring(), errRestoreEnded)
		}
	}
}

// TestRetriedFinish retries the last step in the same entry and in a later one.
func TestRetriedFinish(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	f := restoreTarget(t, Options{})
	f.sendStream(stream, 2)
	finish := Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreFinish}}
	for i, r := range f.apply(finish, finish) {
		if want := (consent.Revision{Epoch: restoredEpoch, Index: f.index()}); r.Err != nil ||
			r.Revision != want {
			t.Errorf("RestoreFinish result %d = %v, %v, want %v", i, r.Revision, r.Err, want)
		}
	}
	if r := f.apply(finish)[0]; r.Err != nil || r.Revision.Epoch != restoredEpoch {
		t.Errorf("RestoreFinish retried in a later entry = %v, %v, want success in the "+
			"restored epoch", r.Revision, r.Err)
	}
}

// TestLedgerStaysAtTheStartOfARestore checks that the ledger's applied index doesn't advance during
// a restore. The first restore follows an index without an entry, and a second restore starts in
// the entry that aborts the first.
func TestLedgerStaysAtTheStartOfARestore(t *testing.T) {
	t.Parallel()
	fs := testcrash.NewDisk()
	f := restoreTarget(t, Options{FS: fs, Dir: "dir"})
	f.store.Advance(f.index() + 1)
	f.log = append(f.log, EncodeEntry(f.stamp, nil)) // placeholder for the skipped index
	begun := f.index()
	check := func(when string) {
		t.Helper()
		if synced := syncStore(t, f.store); synced != begun {
			t.Errorf("%s: Sync() = %d, want %d", when, synced, begun)
		}
		s := openStore(t, Options{FS: fs.CrashClone(vfs.CrashCloneCfg{}), Dir: "dir"})
		if s.Applied() != begun {
			t.Errorf("%s: Applied() after a crash = %d, want %d", when, s.Applied(), begun)
		}
		f.applyLog(s, f.index())
		if diff := cmp.Diff(f.store.Head().Stamp, s.Head().Stamp); diff != "" {
			t.Errorf("%s: stamp after replaying the log mismatch (-want +got):\n%s", when, diff)
		}
	}
	if err := f.restoreStep(RestoreCommand{Replace: true, Piece: []byte("half")}); err != nil {
		t.Fatal(err)
	}
	check("after the first piece")
	// Set the clock back, so that each stamp is derived from the previous stamp. Applying an entry
	// twice would then change the stamp.
	f.stamp -= minute
	f.apply(Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Offset: 4}})
	other := Command{Restore: &RestoreCommand{Epoch: 8, Replace: true, Piece: []byte("half")}}
	f.apply(Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreAbort}}, other)
	check("after the first piece of another restore")
}

// TestPowerLossDuringLogRestore checks that replaying the log leads to the same state from every
// crash.
func TestPowerLossDuringLogRestore(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	_, stream := restoreSource(t)
	fs := testcrash.NewDisk()
	f := restoreTarget(t, Options{FS: fs, Dir: "dir"})
	f.stamp += 10_000 * second
	f.write(nthKey(2), granted(0, "other/names"))
	// Set the clock back, so that each stamp is derived from the previous stamp. Applying an entry
	// twice would then change the stamp.
	f.stamp = firstStamp
	syncStore(t, f.store)
	var crashes []*testcrash.Disk
	lose := func() {
		f.store.Advance(f.index() + 1)
		f.log = append(f.log, EncodeEntry(f.stamp, nil)) // placeholder for the skipped index
		synced := syncStore(t, f.store)
		crash := fs.CrashClone(vfs.CrashCloneCfg{})
		crashes = append(crashes, crash)
		s := openStore(t, Options{FS: crash, Dir: "dir"})
		if s.Applied() < synced || s.Applied() > f.index() {
			t.Errorf("Applied() after a crash = %d, want between %d and %d",
				s.Applied(), synced, f.index())
		}
		closeStore(t, s)
	}
	size := len(stream)/4 + 1
	for from := 0; from < len(stream); from += size {
		piece := RestoreCommand{
			Replace: true, Offset: uint64(from), Piece: stream[from:min(from+size, len(stream))],
		}
		if err := f.restoreStep(piece); err != nil {
			t.Fatal(err)
		}
		lose()
	}
	if err := f.restoreStep(
		RestoreCommand{
			Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
		},
	); err != nil {
		t.Fatal(err)
	}
	lose()
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	crashes = append(crashes, fs.CrashClone(vfs.CrashCloneCfg{}))
	for i, crash := range crashes {
		s := openStore(t, Options{FS: crash, Dir: "dir"})
		for index := s.Applied() + 1; index <= f.index(); index++ {
			if bytes.Equal(f.log[index-1][1+timeBytes:len(f.log[index-1])-checksumBytes], nil) {
				s.Advance(index)
			} else if _, err := s.Apply(index, f.log[index-1]); err != nil {
				t.Fatal(err)
			}
		}
		if stateHash(t, s) != stateHash(t, f.store) {
			t.Errorf("crash %d: replaying the log produced a different state", i)
		}
	}
}

// TestUnbuildableStateStops checks that a replica stops if a local disk error prevents it from
// building the restored state.
func TestUnbuildableStateStops(t *testing.T) {
	t.Parallel()
	_, stream := restoreSource(t)
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.Contains(op.Path, ledgerName(3)) {
			return errorfs.ErrInjected
		}
		return nil
	}))
	f := restoreTarget(t, Options{FS: fs, Dir: "dir"})
	f.sendStream(stream, 1)
	finish := EncodeEntry(f.stamp+second, withRules([]Command{
		{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreFinish}},
	}))
	if _, err := f.store.Apply(f.index()+1, finish); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Apply = %v, want %v", err, errorfs.ErrInjected)
	}
}

func TestClosingEndsARestore(t *testing.T) {
	t.Parallel()
	f := restoreTarget(t, Options{})
	if err := f.restoreStep(
		RestoreCommand{Replace: true, Piece: []byte(snapshotMagic)},
	); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.store.ReportRestore(ctx, restoredEpoch); !errors.Is(err, context.Canceled) {
		t.Errorf("ReportRestore(canceled context) = %v, want context.Canceled", err)
	}
}
