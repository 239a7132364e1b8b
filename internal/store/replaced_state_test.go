package store

import (
	"crypto/sha256"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// TestBlockingEventsDuringRestore writes during a restore that then finishes or aborts. An opt-out
// must take effect immediately and survive the restore, and a retry must return the original
// result.
func TestBlockingEventsDuringRestore(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	from := newFeeder(t, openStore(t, Options{}))
	from.mustPutPolicy(shopPolicy(t, 1), "")
	from.write(nthKey(1), granted(0, "newsletter/email"))
	stream := snapshotOf(t, from.store)
	for _, tt := range []struct {
		name string
		last RestoreStep
		keep bool
	}{
		{"finished", RestoreFinish, true},
		{"without older denials", RestoreFinish, false},
		{"aborted", RestoreAbort, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			fs := testcrash.NewDisk()
			f := newFeeder(t, openStore(t, Options{FS: fs, Dir: "dir"}))
			f.stamp = from.stamp
			f.mustPutPolicy(shopPolicy(t, 1), "")
			f.write(nthKey(1), granted(0, "newsletter/email"))
			f.write(nthKey(2), eventAt(event.Withdrawn, 0))
			step := func(c RestoreCommand) {
				t.Helper()
				c.Epoch, c.Replace, c.KeepDenials = restoredEpoch, true, tt.keep
				if r := f.apply(Command{Restore: &c})[0]; r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			step(RestoreCommand{Piece: stream})
			before := slices.Clone(f.record(nthKey(1)))
			no := f.command(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email"))
			yes := f.command(nthKey(3), granted(0, "newsletter/email"))
			both := f.command(nthKey(1),
				eventAt(event.Withdrawn, 0), granted(0, "newsletter/email"))
			results := f.apply(no, yes, both)
			for i, r := range results {
				isAccepted := i == 0
				if isAccepted != (r.Err == nil) || !isAccepted && !errors.Is(r.Err, errRestoring) {
					t.Errorf("write %d during the restore = %v, want nil for write 0 and "+
						"ErrRestoring otherwise", i, r.Err)
				}
			}
			replaced := f.store.state.Load().pendingRestore.replaced
			if got := replaced.recordOf(nthKey(1), f.record(nthKey(1))); !slices.Equal(got, before) {
				t.Errorf("recordOf() = %x, want %x from before the restore began", got, before)
			}
			check := func(when string) {
				t.Helper()
				if state := f.consent("newsletter/email").State; state != rules.StateWithdrawn {
					t.Errorf("%s: consent state = %v, want StateWithdrawn", when, state)
				}
				again := f.apply(no)[0]
				again.Revision.Epoch = results[0].Revision.Epoch // a restore changes it
				if diff := cmp.Diff(results[0], again); diff != "" {
					t.Errorf("%s: retry result mismatch (-want +got):\n%s", when, diff)
				}
			}
			check("meanwhile")
			step(RestoreCommand{
				Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
			})
			// The withdrawal isn't in the restored state yet, but the report must not count the
			// subject as newly allowed.
			report, err := f.store.ReportRestore(t.Context(), restoredEpoch)
			if err != nil || report.Allowed != 0 {
				t.Errorf("ReportRestore().Allowed = %d, %v, want 0", report.Allowed, err)
			}
			wantKept := uint64(1) // the withdrawal written during the restore
			if tt.keep {
				wantKept++
			}
			if report.Kept != wantKept {
				t.Errorf("ReportRestore().Kept = %d, want %d", report.Kept, wantKept)
			}
			step(RestoreCommand{Step: tt.last})
			check("afterwards")
			if isKept := f.record(nthKey(2)) != nil; isKept != tt.keep {
				t.Errorf("earlier opt-out kept = %t, want %t", isKept, tt.keep)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
			s := openStore(t, Options{FS: fs.CrashClone(vfs.CrashCloneCfg{}), Dir: "dir"})
			f.applyLog(s, f.index())
			if stateHash(t, s) != stateHash(t, f.store) {
				t.Error("replica diverged after recovering from a power loss")
			}
		})
	}
}

// TestOptOutInFirstRestoreEntry writes an opt-out in the entry that starts a restore. All restored
// events get that entry's index, and one also has the opt-out's timestamp. Both events must be
// kept.
func TestOptOutInFirstRestoreEntry(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	day := f.stamp
	f.newest(eventAt(event.Withdrawn, day, "newsletter/email"))
	stream := snapshotOf(t, f.store)
	step := func(c RestoreCommand, more ...Command) {
		t.Helper()
		c.Epoch, c.Replace, c.KeepDenials = restoredEpoch, true, true
		for _, r := range f.apply(append(more, Command{Restore: &c})...) {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}
	}
	step(RestoreCommand{Piece: stream},
		f.command(nthKey(1), eventAt(event.Withdrawn, day, "newsletter/post")))
	step(RestoreCommand{
		Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
	})
	step(RestoreCommand{Step: RestoreFinish})
	if events := history(t, f.store, nthKey(1)); len(events) != 2 {
		t.Errorf("history after the restore has %d events, want 2", len(events))
	}
}

// TestReapplyDoesNotSummarizeShortHistory writes a late opt-out during a restore. The final step
// reapplies the opt-out, and must not cache a summary for the two-event history.
func TestReapplyDoesNotSummarizeShortHistory(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	before := f.stamp
	f.write(nthKey(1), granted(0, "newsletter/email"))
	stream := snapshotOf(t, f.store)
	step := func(c RestoreCommand) {
		t.Helper()
		c.Epoch = restoredEpoch
		c.Replace = true
		if result := f.apply(Command{Restore: &c})[0]; result.Err != nil {
			t.Fatal(result.Err)
		}
	}

	step(RestoreCommand{Piece: stream})
	late := eventAt(event.Withdrawn, before, "newsletter/post")
	if result := f.write(nthKey(1), late); result.Err != nil {
		t.Fatal(result.Err)
	}
	step(RestoreCommand{
		Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
	})
	step(RestoreCommand{Step: RestoreFinish})

	if events := history(t, f.store, nthKey(1)); len(events) != 2 {
		t.Errorf("history after the restore has %d events, want 2", len(events))
	}
	if summaries := f.store.state.Load().histories.summaries; len(summaries) != 0 {
		t.Errorf("got %d cached summaries, want 0", len(summaries))
	}
}
