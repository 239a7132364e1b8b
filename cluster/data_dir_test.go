package cluster

import (
	"bytes"
	"errors"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/hashicorp/raft"
)

// TestNewerFormatsAreNamed bumps each format version that is read at startup, in an otherwise
// intact directory. Open must report a version mismatch and must not suggest moving any files. With
// the original version restored, Open must succeed.
func TestNewerFormatsAreNamed(t *testing.T) {
	testlong.Skip(t)
	ledger := "data/" + datadir.LedgerDir + "/ledger-000001"
	tests := []struct {
		name string
		path func(t *testing.T, fs vfs.FS) string // locates the versioned file
		to   func(path string, contents []byte) (string, []byte)
	}{
		{"FORMAT", file("data", formatFile), replaced("format "+format, "format 3")},
		{"the log's database", file("data/"+datadir.LogDir, "marker.format-version."), renamed},
		{"the ledger's database", file(ledger, "marker.format-version."), renamed},
		{
			"the order of the ledger's keys", file(ledger, "OPTIONS-"),
			replaced("consentd.ledger.1", "consentd.ledger.2"),
		},
		{"the marker of a snapshot", file("data/"+datadir.SnapshotsDir, ""), raisedMarker},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			fs := vfs.NewMem()
			o := memoryOptions(t, fs)
			useDataDir(t, o)
			path := tt.path(t, fs)
			contents, err := durable.ReadFile(fs, path)
			if err != nil {
				t.Fatal(err)
			}
			newer, changed := tt.to(path, contents)
			if newer == path && bytes.Equal(changed, contents) {
				t.Fatalf("found no format version to bump in %s: %q", path, contents)
			}
			replaceFile(t, fs, path, newer, changed)
			for range 2 {
				wantOtherVersion(t, o)
			}
			replaceFile(t, fs, newer, path, contents)
			openNode(t, o)
		})
	}
}

func raisedMarker(path string, contents []byte) (string, []byte) {
	body := bytes.Clone(contents[:len(contents)-codec.ChecksumBytes])
	body[0]++
	return path, codec.AppendChecksum(body, 0, 0)
}

// file returns a function that finds the newest file in dir with the given prefix.
func file(dir, prefix string) func(*testing.T, vfs.FS) string {
	return func(t *testing.T, fs vfs.FS) string {
		t.Helper()
		names, err := fs.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		var found string
		for _, name := range names {
			if strings.HasPrefix(name, prefix) && name > found { // newer files sort last
				found = name
			}
		}
		if found == "" {
			t.Fatalf("List(%s) = %q, want a file with prefix %q", dir, names, prefix)
		}
		return fs.PathJoin(dir, found)
	}
}

func replaced(old, with string) func(string, []byte) (string, []byte) {
	return func(path string, contents []byte) (string, []byte) {
		return path, bytes.ReplaceAll(contents, []byte(old), []byte(with))
	}
}

var formatInName = regexp.MustCompile(`\.[0-9]+$`)

func renamed(path string, contents []byte) (string, []byte) {
	return formatInName.ReplaceAllString(path, ".999"), contents
}

// replaceFile removes the file old and writes contents to path.
func replaceFile(t *testing.T, fs vfs.FS, old, path string, contents []byte) {
	t.Helper()
	if err := fs.Remove(old); err != nil {
		t.Fatal(err)
	}
	if err := durable.WriteFile(fs, fs.PathDir(path), fs.PathBase(path), contents); err != nil {
		t.Fatal(err)
	}
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool {
		return strings.Contains(text, part)
	})
}

func wantOtherVersion(t *testing.T, o Options) {
	t.Helper()
	n, err := Open(t.Context(), o)
	if err == nil {
		closeNode(t, n)
		t.Fatal("Open(newer format) succeeded, want datadir.ErrUnusable")
	}
	message := err.Error()
	advised := strings.Contains(message, "run that version") ||
		strings.Contains(message, "run the version that")
	if !errors.Is(err, datadir.ErrUnusable) || !advised ||
		containsAny(message, repairAdvice, "damaged") {
		t.Errorf("Open(newer format) = %v, want %v advising to run the matching version",
			err, datadir.ErrUnusable)
	}
}

// TestLostFormatFile checks that a data directory with a missing FORMAT file is still recognized as
// a consentd directory.
func TestLostFormatFile(t *testing.T) {
	fs := vfs.NewMem()
	// Leave enough space for a ballast file.
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 10 << 30, TotalBytes: 10 << 30})
	o := memoryOptions(t, fs)
	useDataDir(t, o)
	if err := fs.Remove("data/" + formatFile); err != nil {
		t.Fatal(err)
	}
	_, err := Open(t.Context(), o)
	wantError(t, err, datadir.ErrUnusable, "FORMAT is missing", repairAdvice)
}

// joiningNode returns a node that is bound to a cluster but hasn't started Raft.
func joiningNode(t *testing.T, fs vfs.FS) *Node {
	t.Helper()
	d, err := datadir.Open(fs, "data", "n1")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := d.Bind("7c9e6679-7425-40de-944b-e07fc1f90ae7", ""); err != nil {
		t.Fatal(err)
	}
	n := &Node{
		dir: d, logs: openTestLog(t, fs, "log"),
		failStop: newTestFailStop(),
	}
	n.logs.SetBeforeAck(n.becomeMember)
	return n
}

// TestFirstWriteMakesAMember checks that a replica becomes a member when it first persists a term,
// vote or entry that it could acknowledge to a peer.
func TestFirstWriteMakesAMember(t *testing.T) {
	tests := []struct {
		name  string
		write func(*raftlog.Store) error
		want  datadir.State
	}{
		{"a term", func(s *raftlog.Store) error {
			return s.SetUint64(raftlog.CurrentTermKey, 1)
		}, datadir.StateMember},
		{"a vote", func(s *raftlog.Store) error {
			return s.Set([]byte("LastVoteCand"), []byte("n2"))
		}, datadir.StateMember},
		{"a vote's term", func(s *raftlog.Store) error {
			return s.SetUint64([]byte("LastVoteTerm"), 1)
		}, datadir.StateMember},
		{"an entry", func(s *raftlog.Store) error {
			return s.StoreLog(&raft.Log{Index: 1, Term: 1})
		}, datadir.StateMember},
		{"no term yet", func(s *raftlog.Store) error {
			return s.SetUint64(raftlog.CurrentTermKey, 0)
		}, datadir.StateJoining},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := joiningNode(t, vfs.NewMem())
			if err := tt.write(n.logs); err != nil {
				t.Fatal(err)
			}
			if got := n.dir.Binding().State; got != tt.want {
				t.Errorf("Binding().State = %s, want %s", got, tt.want)
			}
		})
	}
}

// TestFailedMemberTransitionIsFatal checks that a disk error during the transition to StateMember
// is fatal. The replica acknowledges no further writes, even if the disk recovers.
func TestFailedMemberTransitionIsFatal(t *testing.T) {
	var fails atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if fails.Load() && op.Kind == errorfs.OpFileSync && strings.Contains(op.Path, formatFile) {
			return errorfs.ErrInjected
		}
		return nil
	}))
	n := joiningNode(t, fs)
	fails.Store(true)
	if err := n.logs.SetUint64(raftlog.CurrentTermKey, 1); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("SetUint64(CurrentTermKey, 1) = %v, want ErrInjected", err)
	}
	if err := n.failStop.Err(); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("failStop.Err() = %v, want ErrInjected", err)
	}
	fails.Store(false)
	if err := n.logs.StoreLog(&raft.Log{Index: 1, Term: 1}); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("StoreLog() after a fatal disk error = %v, want ErrInjected", err)
	}
	if got := n.dir.Binding().State; got != datadir.StateJoining {
		t.Errorf("Binding().State = %s, want StateJoining", got)
	}
}

// wantLostLog checks that Open fails with a lost-log error on two consecutive attempts.
func wantLostLog(t *testing.T, o Options, message string) {
	t.Helper()
	for range 2 {
		n, err := Open(t.Context(), o)
		if err == nil {
			closeNode(t, n)
			t.Fatal("Open() with a lost log succeeded, want datadir.ErrUnusable")
		}
		for _, part := range []string{message, "could vote twice", repairAdvice} {
			if !errors.Is(err, datadir.ErrUnusable) || !strings.Contains(err.Error(), part) {
				t.Errorf("Open() = %v, want %v containing %q", err, datadir.ErrUnusable, part)
			}
		}
	}
}

// TestLogLostAfterPowerLoss deletes the log after a power loss has discarded unsynced ledger data.
// The log held the only copy of the writes acknowledged since the snapshot.
func TestLogLostAfterPowerLoss(t *testing.T) {
	fs := testcrash.NewDisk()
	o := memoryOptions(t, fs)
	o.tuning.trailingLogs = 1
	n := openNode(t, o)
	mustWrite(t, n, grant(t, "anna"))
	takeSnapshot(t, n)
	for range 5 {
		mustWrite(t, n, grant(t, "bert"))
	}
	after := fs.CrashClone(vfs.CrashCloneCfg{})
	closeNode(t, n)
	if err := after.RemoveAll("data/" + datadir.LogDir); err != nil {
		t.Fatal(err)
	}
	o.FS = after
	wantLostLog(t, o, "log is missing")
}

// TestOlderLog checks that Open rejects a log that is partly lost or was replaced by an older copy.
func TestOlderLog(t *testing.T) {
	testlong.Skip(t)
	tests := []struct {
		name    string
		damage  func(*raftlog.Store) error
		message string
	}{
		{"no term", func(s *raftlog.Store) error {
			return s.Set(raftlog.CurrentTermKey, nil)
		}, "log is missing"},
		{"a term before the last entry's", func(s *raftlog.Store) error {
			return putTerm(s, 1)
		}, "has term 1"},
		{"a term before the snapshot's", func(s *raftlog.Store) error {
			return errors.Join(putTerm(s, 1), s.DeleteRange(0, math.MaxUint64))
		}, "has term 1"},
		{"the end of the log", func(s *raftlog.Store) error {
			return s.DeleteRange(0, math.MaxUint64)
		}, "it ends at 0"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			fs := vfs.NewMem()
			o := memoryOptions(t, fs)
			useDataDir(t, o)
			logs := openTestLog(t, fs, "data/"+datadir.LogDir)
			if err := errors.Join(tt.damage(logs), logs.Close()); err != nil {
				t.Fatal(err)
			}
			wantLostLog(t, o, tt.message)
		})
	}
}

// TestClosedDirectoryIsNotWritten checks that writes fail after Close. A peer RPC may still be in
// flight at that point, when another process may already own the directory.
func TestClosedDirectoryIsNotWritten(t *testing.T) {
	fs := vfs.NewMem()
	n, err := New(memoryOptions(t, fs))
	if err == nil {
		err = n.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	before := fs.String()
	for name, err := range map[string]error{
		"a start of a member": n.notes.NoteStart("n2", "start"),
		"a binding":           n.dir.Bind("7c9e6679-7425-40de-944b-e07fc1f90ae7", ""),
		"a note of a policy":  n.NotePolicy("shop", PolicyNote{Version: 1}),
	} {
		if !errors.Is(err, os.ErrClosed) {
			t.Errorf("writing %s after Close = %v, want %v", name, err, os.ErrClosed)
		}
	}
	if after := fs.String(); after != before {
		t.Errorf("files changed after Close:\ngot:\n%s\nwant:\n%s", after, before)
	}
}
