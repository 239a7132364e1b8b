package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// eachOldLog runs test once for each obsolete rules version, with the log recorded for that
// version.
func eachOldLog(t *testing.T, test func(*testing.T, *oldLog)) {
	t.Helper()
	for rules := range version.OldestFold {
		t.Run(fmt.Sprint("rules ", rules), func(t *testing.T) {
			t.Parallel()
			test(t, loadOldLog(t, rules))
		})
	}
}

func storeOfSnapshot(t *testing.T, o Options, stream []byte) *Store {
	t.Helper()
	s := openStore(t, o)
	if err := s.Restore(bytes.NewReader(stream)); err != nil {
		t.Fatal(err)
	}
	return s
}

// applyTo applies the log entries that s hasn't applied yet.
func (l *oldLog) applyTo(t *testing.T, s *Store) {
	t.Helper()
	(&feeder{tb: t, log: l.Entries}).applyLog(s, l.End.Index)
}

// feederAtEnd returns a feeder for a store that has the whole log.
func (l *oldLog) feederAtEnd(t *testing.T, s *Store) *feeder {
	t.Helper()
	return &feeder{tb: t, store: s, stamp: s.Head().Stamp, log: l.Entries[:l.End.Index:l.End.Index]}
}

func checkAgreement(t *testing.T, s *Store, want Agreement) {
	t.Helper()
	if got := s.Agreement(); got != want {
		t.Errorf("Agreement() = %d, want %d", got, want)
	}
}

func streamOfSnapshot(t *testing.T, snapshot *Snapshot, err error) []byte {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	_, err = snapshot.WriteTo(&stream)
	if err := errors.Join(err, snapshot.Close()); err != nil {
		t.Fatal(err)
	}
	return stream.Bytes()
}

func TestMigrationAnswersAsLastRelease(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	eachOldLog(t, func(t *testing.T, old *oldLog) {
		t.Helper()
		for _, state := range []oldState{old.Middle, old.End} {
			s := storeOfSnapshot(t, Options{}, state.Snapshot)
			checkAgreement(t, s, Deviating)
			if diff := cmp.Diff(state.Answers, old.answers(t, s, state.Now)); diff != "" {
				t.Errorf("decisions at index %d mismatch (-released +got):\n%s", state.Index, diff)
			}
		}
	})
}

func TestOldTailKeepsEventsAndAnswers(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	eachOldLog(t, func(t *testing.T, old *oldLog) {
		t.Helper()
		s := storeOfSnapshot(t, Options{}, old.Middle.Snapshot)
		old.applyTo(t, s)

		for i, got := range old.answers(t, s, old.End.Now) {
			want := old.End.Answers[i]
			// Under the current rules, an erasure from a slow clock also deletes events that
			// arrived just before it.
			isErased := s.Record(old.Keys[i], new(Buffer)).ErasedAt() != 0
			if got.Events < want.Events && !isErased {
				t.Errorf("id %d has %d events, want at least %d", i, got.Events, want.Events)
			}
			for j, decision := range got.Decisions {
				if was := want.Decisions[j]; decision.Allowed != was.Allowed {
					t.Errorf("Decide(id %d, permission %d) = %v, want %v",
						i, j, decision.Reason, was.Reason)
				}
			}
		}
	})
}

// The last release leaves empty records in an old format. They must not trigger a state transfer on
// upgrade.
func TestOldRecordsWithoutFactsAreNotMigrated(t *testing.T) {
	t.Parallel()
	checkAgreement(t, storeOfSnapshot(t, Options{}, LoadUpgradedSnapshot(t)), Settled)
}

// writeOldDirectory returns a disk with a store directory as written by an older release. The store
// uses the zero pseudonym key.
func writeOldDirectory(t *testing.T, stream []byte) *testcrash.Disk {
	t.Helper()
	disk := testcrash.NewDisk()
	s := openStore(t, Options{FS: disk})
	defer closeStore(t, s)

	err := readSnapshot(bytes.NewReader(stream), func(key, value []byte) error {
		if key[0] == prefixMeta {
			m, err := decodeMeta(value)
			if err != nil {
				return err
			}
			m.keyCheck = Pseudonymizer{}.CheckValue()
			value = m.encode()
		}
		return s.state.Load().ledger.db.Set(key, value, nil)
	})
	if err != nil {
		t.Fatal(err)
	}
	return disk
}

func TestMigrationSurvivesKills(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	disk := writeOldDirectory(t, loadOldLog(t, version.RetractionRules).End.Snapshot)

	var mu sync.Mutex
	var killed []*testcrash.Disk
	watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && filepath.Ext(op.Path) == ".log" {
			mu.Lock()
			defer mu.Unlock()
			survives := vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))}
			killed = append(killed, disk.CrashClone(survives))
		}
		return nil
	}))
	whole := openStore(t, Options{FS: watched, migrationBatch: 16})
	want := stateHash(t, whole)
	closeStore(t, whole)

	halfway := 0
	for i, disk := range killed {
		if left := countOutdated(t, disk); left > 0 && left < 250 {
			halfway++
		}
		s := openStore(t, Options{FS: disk})
		if stateHash(t, s) != want {
			t.Errorf("recovery from crash %d of %d produced a different state", i, len(killed))
		}
		closeStore(t, s)
	}
	if halfway == 0 {
		t.Errorf("none of the %d crashes happened mid-migration, want at least 1", len(killed))
	}
}

// countOutdated returns the number of outdated records. It opens the store with a different
// pseudonym key, which prevents migration.
func countOutdated(t *testing.T, fs vfs.FS) int {
	t.Helper()
	s := openStore(t, Options{FS: fs, Pseudonyms: NewPseudonymizer([16]byte{9})})
	defer closeStore(t, s)

	snapshot, err := s.Snapshot()
	contents, err := Inspect(bytes.NewReader(streamOfSnapshot(t, snapshot, err)))
	if err != nil {
		t.Fatal(err)
	}
	return contents.Outdated
}

func TestOwnStateSettlesAllPrefixes(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	eachOldLog(t, func(t *testing.T, old *oldLog) {
		t.Helper()
		f := old.feederAtEnd(t, storeOfSnapshot(t, Options{}, old.End.Snapshot))
		anna := nthKey(1 << 40)

		// The first sender crashes. Its restore expires in the entry that starts the second
		// restore.
		if err := f.restoreStep(RestoreCommand{Epoch: restoredEpoch + 1, Replace: true}); err != nil {
			t.Fatal(err)
		}
		checkEffects(t, f.write(anna, eventAt(event.Suppressed, 0)), event.Applied)
		f.stamp += 2 * restoreTimeout
		if err := f.restoreStep(RestoreCommand{Replace: true}); err != nil {
			t.Fatal(err)
		}

		snapshot, err := f.store.ReplacedSnapshot(restoredEpoch)
		f.sendStream(streamOfSnapshot(t, snapshot, err), 2)
		if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
			t.Fatal(err)
		}

		if f.record(anna).SuppressedAt() == 0 {
			t.Error("SuppressedAt() = 0, want the opt-out written during the first restore")
		}
		if diff := cmp.Diff(old.End.Answers, old.answers(t, f.store, old.End.Now)); diff != "" {
			t.Errorf("decisions after the restore mismatch (-released +got):\n%s", diff)
		}
		others := []*Store{openStore(t, Options{}), storeOfSnapshot(t, Options{}, old.Middle.Snapshot)}
		for i, other := range others {
			f.applyLog(other, f.index())
			checkAgreement(t, other, Settled)
			if stateHash(t, other) != stateHash(t, f.store) {
				t.Errorf("replica %d diverged after applying the same log", i)
			}
		}
	})
}

func TestAgreementAfterRestore(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	old := loadOldLog(t, version.StrictAttributeRules)
	var migrated bytes.Buffer
	if err := MigrateStream(Options{}, bytes.NewReader(old.End.Snapshot), &migrated); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		before, want Agreement
		stream       []byte
	}{
		"a migrated backup":                 {Settled, Settled, migrated.Bytes()},
		"an old backup":                     {Settled, Deviating, old.End.Snapshot},
		"each replica keeps its own events": {Migrated, Migrated, migrated.Bytes()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{}))
			if err := f.store.SetAgreement(c.before); err != nil {
				t.Fatal(err)
			}
			if err := f.restoreStep(RestoreCommand{Replace: true, KeepDenials: true}); err != nil {
				t.Fatal(err)
			}
			f.sendStream(c.stream, 2)
			if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
				t.Fatal(err)
			}
			checkAgreement(t, f.store, c.want)

			snapshot, err := f.store.Snapshot()
			checkAgreement(t, storeOfSnapshot(t, Options{}, streamOfSnapshot(t, snapshot, err)), c.want)
		})
	}
}
