package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
)

// stalledTarget returns a restoreTarget whose disk blocks operations matching isStalled until
// resume is called. Operations matching isFailing, which may be nil, return an error. It must be
// called in a synctest bubble, so that the one-minute timeout fires only if the test itself blocks
// on the disk.
func stalledTarget(
	t *testing.T, isStalled, isFailing func(errorfs.Op) bool,
) (_ *feeder, resume func()) {
	t.Helper()
	resumed := make(chan struct{})
	resume = sync.OnceFunc(func() { close(resumed) })
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if isStalled(op) {
			select {
			case <-resumed:
			case <-time.After(time.Minute):
				t.Errorf("timed out: blocked on a stalled disk operation on %s", op.Path)
			}
		}
		if isFailing != nil && isFailing(op) {
			return errorfs.ErrInjected
		}
		return nil
	}))

	f := restoreTarget(t, Options{FS: fs, Dir: "dir", Changes: fewChanges})
	t.Cleanup(resume)
	return f, resume
}

// beginsBuild reports whether op is the mkdir that the builder runs before it reads the first
// piece.
func beginsBuild(op errorfs.Op) bool {
	return op.Kind == errorfs.OpMkdirAll && strings.HasSuffix(op.Path, incomingDir)
}

func (f *feeder) mustRestoreStep(c RestoreCommand) {
	f.tb.Helper()
	if err := f.restoreStep(c); err != nil {
		f.tb.Fatal(err)
	}
}

// checkNoLeftovers closes s and checks that its directory has no leftover files.
func checkNoLeftovers(t *testing.T, s *Store) {
	t.Helper()
	closeStore(t, s)
	if names, err := s.options.FS.List(s.options.Dir); err != nil || len(names) != 3 {
		t.Errorf("List(dir) = %v, %v, want a lock file, a marker and one ledger", names, err)
	}
}

// streamBeyondMemory returns a snapshot stream that exceeds the spool's memory limit.
func streamBeyondMemory(t *testing.T) []byte {
	t.Helper()
	from := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	from.write(nthKey(5), eventAt(event.Withdrawn, 0))

	// Pad the stream through a due key, because a restore decodes the values of all other keys.
	key := dueKey(event.MaxTime, eventKey(nil, nthKey(5), eventPosition{at: firstStamp}))
	value := bytes.Repeat([]byte{1}, spoolMemoryBytes+4*spoolChunkBytes)
	if err := from.store.state.Load().ledger.db.Set(key, value, nil); err != nil {
		t.Fatal(err)
	}
	return snapshotOf(t, from.store)
}

func TestPiecesDontWaitForTheBuilder(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, resume := stalledTarget(t, beginsBuild, nil)
		f.sendStream(streamBeyondMemory(t), 20)
		if epoch := f.store.BuiltRestore(); epoch != 0 {
			t.Errorf("BuiltRestore() before the build = %d, want 0", epoch)
		}

		resume()
		f.mustRestoreStep(RestoreCommand{Step: RestoreFinish})
		if f.record(nthKey(5)) == nil {
			t.Error("Record() after the restore = nil, want the backup's record")
		}
		checkNoLeftovers(t, f.store)
	})
}

// TestFailedSpoolStops checks that a local spool failure makes Apply fail. Reporting an invalid
// backup instead would make this replica reject a restore that the other replicas accept.
func TestFailedSpoolStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, resume := stalledTarget(t, beginsBuild, func(op errorfs.Op) bool {
			return op.Kind == errorfs.OpOpen && strings.Contains(op.Path, ".pieces/")
		})
		f.sendStream(streamBeyondMemory(t), 20)
		resume()

		finish := Command{Restore: &RestoreCommand{Epoch: restoredEpoch, Step: RestoreFinish}}
		entry := EncodeEntry(f.stamp+second, withRules([]Command{finish}))
		if _, err := f.store.Apply(f.index()+1, entry); !errors.Is(err, errorfs.ErrInjected) {
			t.Errorf("Apply = %v, want %v", err, errorfs.ErrInjected)
		}
	})
}

func TestAbortDoesntWaitForTheBuilder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, stream := restoreSource(t)
		f, resume := stalledTarget(t, beginsBuild, nil)
		f.sendStream(stream, 2)
		synctest.Wait()

		f.mustRestoreStep(RestoreCommand{Step: RestoreAbort})
		checkEffects(t, f.write(nthKey(2), granted(0, "newsletter/email")), event.Applied)
		resume()
		checkNoLeftovers(t, f.store)
	})
}

// TestEndOfRestoreDoesntWaitForRemovals stalls the removal of obsolete ledgers.
func TestEndOfRestoreDoesntWaitForRemovals(t *testing.T) {
	t.Parallel()
	for name, last := range map[string]RestoreStep{"finish": RestoreFinish, "abort": RestoreAbort} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, stream := restoreSource(t)
				isBuilt := make(chan struct{})
				f, resume := stalledTarget(t, func(op errorfs.Op) bool {
					isLedger := strings.HasPrefix(op.Path, "dir/"+ledgerPrefix) &&
						len(op.Path) == len("dir/"+ledgerName(1))
					return op.Kind == errorfs.OpRemoveAll && isLedger && isClosed(isBuilt)
				}, nil)
				f.sendStream(stream, 2)
				synctest.Wait()
				close(isBuilt)

				f.mustRestoreStep(RestoreCommand{Step: last})
				checkEffects(t, f.write(nthKey(200), granted(0, "games")), event.Applied)
				resume()
				checkNoLeftovers(t, f.store)
			})
		})
	}
}

// TestEarlyLastStepHoldsNoLock checks that RestoreFinish doesn't hold the apply lock while it waits
// for the state to be built.
func TestEarlyLastStepHoldsNoLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, stream := restoreSource(t)
		f, resume := stalledTarget(t, beginsBuild, nil)
		f.sendStream(stream, 2)

		finished := make(chan error, 1)
		go func() { finished <- f.restoreStep(RestoreCommand{Step: RestoreFinish}) }()
		synctest.Wait()
		if f.store.applying.TryLock() {
			f.store.applying.Unlock()
		} else {
			t.Error("RestoreFinish holds the apply lock while waiting for the builder")
		}

		resume()
		if err := <-finished; err != nil {
			t.Error(err)
		}
	})
}

// TestBuilderFollowsOptOuts checks that opt-outs reach the restored state before the last step,
// whether they arrive during the build or after it.
func TestBuilderFollowsOptOuts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, stream := restoreSource(t)
		f, resume := stalledTarget(t, beginsBuild, nil)
		f.mustRestoreStep(RestoreCommand{Replace: true, Size: uint64(len(stream)), Piece: stream})
		f.mustRestoreStep(RestoreCommand{
			Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
		})
		f.write(nthKey(200), eventAt(event.Withdrawn, 0))
		if percent, _ := f.store.RestoreProgress(); percent != 0 {
			t.Errorf("RestoreProgress() before the build = %d%%, want 0%%", percent)
		}

		resume()
		synctest.Wait()
		f.write(nthKey(201), eventAt(event.Withdrawn, 0))
		synctest.Wait()

		builder := f.store.restoring.Load().builder
		var buf Buffer
		for _, key := range []Key{nthKey(200), nthKey(201)} {
			if builder.state.Load().memory.Get(key, &buf) == nil {
				t.Errorf("builder has no record for %v, want the opt-out applied before "+
					"RestoreFinish", key)
			}
		}
		percent, _ := f.store.RestoreProgress()
		if epoch := f.store.BuiltRestore(); epoch != restoredEpoch || percent != 99 {
			t.Errorf("BuiltRestore = %d at %d %%, want %d at 99 %%", epoch, percent, restoredEpoch)
		}

		builder.writes.backlog.Add(maxBacklogAtLastStep + 1)
		if epoch := f.store.BuiltRestore(); epoch != 0 {
			t.Errorf("BuiltRestore() with a large backlog = %d, want 0", epoch)
		}
	})
}

func TestRestoreTimeoutByRules(t *testing.T) {
	t.Parallel()
	for rules, timeout := range map[version.Rules]consent.Time{
		version.VerbatimRules: 5 * second, version.LinkedReplayRules: 30 * second,
	} {
		f := restoreTarget(t, Options{Changes: fewChanges})
		piece := &RestoreCommand{Epoch: restoredEpoch, Replace: true, Piece: []byte("half")}
		f.mustApply(Command{Restore: piece, Rules: rules})

		f.stamp += timeout - second // apply advances the clock by one second
		f.apply()
		wasPending := f.store.Restoring()
		f.apply()
		if !wasPending || f.store.Restoring() {
			t.Errorf("rules %d: Restoring() = %t at the timeout and %t after it, want true "+
				"and false", rules, wasPending, f.store.Restoring())
		}
	}
}

// TestRestoreIntoManyOptOuts restores without Replace into a store with more than
// maxEventsAtFirstPiece events, so the first step can't scan them all.
func TestRestoreIntoManyOptOuts(t *testing.T) {
	t.Parallel()
	stream := snapshotOf(t, openStore(t, Options{Changes: fewChanges}))
	for _, tt := range []struct {
		name                string
		rules               version.Rules
		lastEvent           event.Event
		wantFirst, wantLast error
	}{
		{"only opt-outs", version.LinkedReplayRules, eventAt(event.Withdrawn, 0), nil, nil},
		{"a consent", version.LinkedReplayRules, granted(0, "games"), nil, ErrNotEmpty},
		{"older rules", version.VerbatimRules, granted(0, "games"), ErrNotEmpty, errRestoreEnded},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			lastKey := Key{^uint64(0)}
			write := f.command(lastKey, tt.lastEvent)
			for i := range uint64(maxEventsAtFirstPiece) {
				optOut := KeyedEvent{nthKey(i), eventAt(event.Withdrawn, 0)}
				write.Write.Events = append(write.Write.Events, optOut)
			}
			f.mustApply(write)

			step := func(c RestoreCommand) error {
				c.Epoch, c.KeepDenials = restoredEpoch, true
				return f.apply(Command{Restore: &c, Rules: tt.rules})[0].Err
			}
			first := step(RestoreCommand{Piece: stream})
			step(RestoreCommand{
				Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
			})
			last := step(RestoreCommand{Step: RestoreFinish})
			if !errors.Is(first, tt.wantFirst) || !errors.Is(last, tt.wantLast) {
				t.Errorf("first and last restore steps = %v, %v, want %v, %v",
					first, last, tt.wantFirst, tt.wantLast)
			}
			if f.record(lastKey) == nil || f.store.Restoring() {
				t.Errorf("record = %x, Restoring() = %t, want a record and false",
					f.record(lastKey), f.store.Restoring())
			}
		})
	}
}

// TestNewLedgerNeedsNoCompaction checks that a restore ingests the stream directly into the lowest
// level.
func TestNewLedgerNeedsNoCompaction(t *testing.T) {
	t.Parallel()
	from, _ := restoreSource(t)
	to := openStore(t, Options{Changes: fewChanges})
	restore(t, to, from.store)

	metrics := to.state.Load().ledger.db.Metrics()
	lowest, all := metrics.Levels[len(metrics.Levels)-1].TablesCount, metrics.Total().TablesCount
	if lowest == 0 || lowest != all {
		t.Errorf("%d of %d tables are in the lowest level, want all (at least 1)", lowest, all)
	}
}
