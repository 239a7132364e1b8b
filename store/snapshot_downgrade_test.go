package store

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// downgradedStream returns a snapshot of s in the format that the 0.5.0 CLI can read.
func downgradedStream(t *testing.T, s *Store) []byte {
	t.Helper()
	snapshot, err := s.LatestSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()

	var stream bytes.Buffer
	if _, err := snapshot.WriteFor(consent.SeventhRules, &stream); err != nil {
		t.Fatal(err)
	}
	contents, err := Inspect(bytes.NewReader(stream.Bytes()))
	if err != nil || contents.Rules > consent.SeventhRules {
		t.Fatalf("Inspect() = rules %d, %v, want at most SeventhRules", contents.Rules, err)
	}
	return stream.Bytes()
}

// ownRecord returns a subject's record without the state merged from linked ids.
func (f *feeder) ownRecord(key Key) consent.Record {
	f.tb.Helper()
	if record := f.record(key); len(record) == 0 || !record.HasLinks() {
		return record
	}

	links, err := readLinks(f.store.state.Load().ledger.db, key)
	if err != nil {
		f.tb.Fatal(err)
	}
	return links.own
}

// TestDowngradedStreamIsMigrated restores histories for which release 0.5.0 returns wrong
// decisions.
func TestDowngradedStreamIsMigrated(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range wrongAnswers {
		for _, replaces := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, replace %t", tt.name, replaces), func(t *testing.T) {
				source := newRegular(t)
				source.linkIDs()
				tt.write(source)
				stream := downgradedStream(t, source.store)

				target := newRegular(t)
				target.stamp = source.stamp
				if replaces {
					target.store, target.log = source.replay(source.index()), slices.Clone(source.log)
				}
				target.replace(t, restoredEpoch, stream)

				if got := target.allows(target.address, tt.permission); got != tt.want {
					t.Errorf("allows(%s) = %t, want %t", tt.permission, got, tt.want)
				}
				for _, key := range []Key{source.customer, source.address} {
					if got, want := target.record(key), source.record(key); !got.EqualFacts(want) {
						t.Errorf("record of %v = %x, want %x", key, got, want)
					}
				}
			})
		}
	}
}

// TestDowngradedStreamLosesNothing restores random states from both a downgraded and a complete
// stream, into an empty store or over later events. Histories and decisions must match.
func TestDowngradedStreamLosesNothing(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const subjects = 4
	testrapid.Check(t, func(rt *rapid.T) {
		source := newFeederFor(t, rt)
		source.putRestored(0)
		drawKey := func() Key { return nthKey(rapid.Uint64Range(1, subjects).Draw(rt, "subject")) }
		write := func(label string, most int) {
			for range rapid.IntRange(0, most).Draw(rt, label) {
				command := source.command(drawKey(), drawAnyFact(rt))
				if rapid.IntRange(0, 4).Draw(rt, "what") == 0 {
					command.Write.Events = linkEvents(0, drawKey(), drawKey())
				}
				source.apply(command)
			}
		}

		write("events before", 20)
		complete, downgraded := snapshotOf(t, source.store), downgradedStream(t, source.store)
		write("events since", 5)

		replaces := rapid.Bool().Draw(rt, "replace")
		restore := func(stream []byte) *feeder {
			target := newFeederFor(t, rt)
			target.stamp = source.stamp
			if replaces {
				target.log = slices.Clone(source.log)
				target.applyLog(target.store, target.index())
			}
			target.replace(t, restoredEpoch, stream)
			return target
		}
		want, got := restore(complete), restore(downgraded)

		now := got.stamp + 1
		if diff := cmp.Diff(want.answers(subjects, now), got.answers(subjects, now)); diff != "" {
			rt.Fatalf("decisions mismatch (-complete +downgraded):\n%s", diff)
		}
		for n := range uint64(subjects) {
			key := nthKey(n + 1)
			diff := cmp.Diff(history(t, want.store, key), history(t, got.store, key))
			if diff != "" {
				rt.Fatalf("history of %v mismatch (-complete +downgraded):\n%s", key, diff)
			}

			// Served records aren't compared, because they depend on when they were last merged.
			// Form hashes are ignored too, because a refold can't recover the hash of an erased
			// Used event.
			if got, want := got.ownRecord(key), want.ownRecord(key); !got.EqualForDecisions(want) {
				rt.Fatalf("ownRecord(%v) = %x, want %x", key, got, want)
			}
		}
	})
}
