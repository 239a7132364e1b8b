package store

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/testcrash"
)

func TestFirstBoundIsKept(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	if s.Bound() != 0 {
		t.Errorf("Bound() of a new store = %s, want 0", s.Bound())
	}
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 7}})
	f.apply(Command{TermStart: &TermStart{Term: 2, Epoch: 7, Bound: 2 * time.Second}})
	f.apply(Command{TermStart: &TermStart{Term: 3, Epoch: 7, Bound: 5 * time.Second}})
	if s.Bound() != 2*time.Second {
		t.Errorf("Bound() = %s, want 2s (the first bound set)", s.Bound())
	}
	closeStore(t, s)
	if s = openStore(t, o); s.Bound() != 2*time.Second {
		t.Errorf("Bound() after a restart = %s, want 2s", s.Bound())
	}
}

func TestLearners(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	setMember := func(id string, stays, removed bool) error {
		return f.apply(Command{
			Member: &MemberCommand{ID: id, StaysLearner: stays, Removed: removed},
		})[0].Err
	}
	check := func(when string, s *Store, want ...string) {
		t.Helper()
		if diff := cmp.Diff(want, s.Learners()); diff != "" {
			t.Errorf("%s: Learners() mismatch (-want +got):\n%s", when, diff)
		}
		for _, id := range []string{"a", "b", "c"} {
			if got := s.StaysLearner(id); got != strings.Contains(strings.Join(want, ""), id) {
				t.Errorf("%s: StaysLearner(%s) = %t, want %t", when, id, got, !got)
			}
		}
	}
	before := stateHash(t, s)
	for _, id := range []string{"b", "a", "c", "a"} {
		if err := setMember(id, true, false); err != nil {
			t.Fatal(err)
		}
	}
	check("wished", s, "a", "b", "c")
	if stateHash(t, s) == before {
		t.Error("state hash is unchanged after adding learners, want it to change")
	}
	for _, err := range []error{
		setMember("a", false, false), setMember("b", true, true), setMember("x", false, false),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	check("after a removal", s, "c")
	other := openStore(t, Options{})
	if err := other.Restore(bytes.NewReader(snapshotOf(t, s))); err != nil {
		t.Fatal(err)
	}
	check("restored", other, "c")
	closeStore(t, s)
	check("after a restart", openStore(t, o), "c")
}

// TestBoundCommands changes the staleness bound. It restarts the store after each command, and
// checks that MaxStaleness and EverywhereWithin were persisted.
func TestBoundCommands(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 7, Bound: 2 * time.Second}})
	for _, tt := range []struct {
		name         string
		bound        time.Duration // 0 expires the previous bound
		another      bool          // the expiry refers to an earlier change
		want, within time.Duration
	}{
		{name: "raised", bound: 30 * time.Second, want: 30 * time.Second, within: 30 * time.Second},
		{name: "lowered", bound: 5 * time.Second, want: 5 * time.Second, within: 30 * time.Second},
		{name: "the same", bound: 5 * time.Second, want: 5 * time.Second, within: 30 * time.Second},
		{name: "lowered again", bound: time.Second, want: time.Second, within: 30 * time.Second},
		{name: "an earlier change", another: true, want: time.Second, within: 30 * time.Second},
		{name: "passed", want: time.Second, within: time.Second},
		{name: "passed twice", want: time.Second, within: time.Second},
		{name: "lowered once more", bound: 900 * time.Millisecond, want: 900 * time.Millisecond,
			within: time.Second},
		{name: "raised meanwhile", bound: time.Minute, want: time.Minute, within: time.Minute},
	} {
		at := s.LoweredBound()
		if tt.another {
			at--
		}
		command := Command{
			Bound: &BoundCommand{Bound: tt.bound, LoweredAt: at},
		}
		if err := f.apply(command)[0].Err; err != nil {
			t.Errorf("%s: failed to apply the bound command: %v", tt.name, err)
		}
		closeStore(t, s)
		s = openStore(t, o)
		f.store = s
		if got := s.Head(); got.MaxStaleness != tt.want || got.EverywhereWithin != tt.within {
			t.Errorf("%s: MaxStaleness = %s, EverywhereWithin = %s, want %s, %s",
				tt.name, got.MaxStaleness, got.EverywhereWithin, tt.want, tt.within)
		}
	}
}

func TestLearnersAreBounded(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	f := newFeeder(t, s)
	member := func(id string, stays bool) Command {
		return Command{Member: &MemberCommand{ID: id, StaysLearner: stays}}
	}
	var commands []Command
	for i := range maxLearners {
		commands = append(commands, member(fmt.Sprint(i), true))
	}
	f.apply(commands...)
	for _, tt := range []struct {
		name string
		wish Command
		want error
	}{
		{"one more", member("x", true), errTooManyMembers},
		{"existing member", member("7", true), nil},
		{"no id", member("", true), errMemberID},
		{"a long id", member(strings.Repeat("x", maxMemberID+1), true), errMemberID},
		{"removal", member("7", false), nil},
		{"addition after a removal", member("x", true), nil},
	} {
		if err := f.apply(tt.wish)[0].Err; !errors.Is(err, tt.want) {
			t.Errorf("%s: apply() error = %v, want %v", tt.name, err, tt.want)
		}
	}
}

// TestMetaOfEpochs encodes and decodes metadata with and without a key check value.
func TestMetaOfEpochs(t *testing.T) {
	t.Parallel()
	for ended := range maxEndedEpochs + 2 {
		for _, m := range []meta{
			{applied: 1}, {applied: 1, hasKeyCheck: true, keyCheck: [16]byte{1}},
			{applied: 1, bound: time.Second, formerBound: formerBound{time.Minute, 7}},
		} {
			for epoch := range uint64(ended) {
				m.addEndedEpoch(epoch + 1)
				m.addEndedEpoch(epoch + 1)
			}
			got, err := decodeMeta(m.encode())
			if diff := cmp.Diff(m, got, cmp.AllowUnexported(meta{}, formerBound{})); err != nil || diff != "" ||
				len(got.endedEpochs) != min(ended, maxEndedEpochs) {
				t.Errorf("decodeMeta() with %d ended epochs: error %v, mismatch (-want +got):\n%s",
					ended, err, diff)
			}
		}
	}
}

// The caller of BeginEpoch deletes the Raft log next, so nothing could repeat a lost change.
func TestBeginEpochSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	disk := testcrash.NewDisk()
	s := openStore(t, Options{FS: disk, Dir: "dir"})
	index := newFeeder(t, s).index() + 1
	if err := s.BeginEpoch(9, index); err != nil {
		t.Fatal(err)
	}

	s = openStore(t, Options{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Dir: "dir"})
	if got := s.Head().Revision; got.Epoch != 9 || got.Index != index {
		t.Errorf("revision after a power loss = %+v, want epoch 9 and index %d", got, index)
	}
}
