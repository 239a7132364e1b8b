package datadir

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testcrash"
)

// TestFileSystemWithoutLocks checks that ENOLCK is reported as a file system limitation rather than
// as a lock held by another process.
func TestFileSystemWithoutLocks(t *testing.T) {
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLock {
			return syscall.ENOLCK
		}
		return nil
	}))
	_, err := Open(disk, "data", "n1")
	if !errors.Is(err, ErrUnusable) || !strings.Contains(err.Error(), "can't lock files") {
		t.Errorf("Open() = %v, want ErrUnusable containing \"can't lock files\"", err)
	}
}

// TestDiskErrorAdvice checks the suggested remedy for each errno. Only some errors indicate a
// failed disk.
func TestDiskErrorAdvice(t *testing.T) {
	for cause, words := range map[syscall.Errno][2]string{
		syscall.EIO:     {"disk I/O error", "check the disk"},
		syscall.EROFS:   {"the disk is read-only", "cluster backup"},
		syscall.ENOSPC:  {"the disk is full", "free up space"},
		syscall.EMFILE:  {"too many open files", "LimitNOFILE"},
		syscall.EACCES:  {"can't be used", "read and write"},
		syscall.EISDIR:  {"is damaged", "consentd cluster restore"},
		syscall.ENOTDIR: {"is damaged", "consentd cluster restore"},
	} {
		got := ExplainIO("reading", "data/log/000001.log",
			&os.PathError{Op: "read", Path: "data/log/000001.log", Err: cause}).Error()
		for _, want := range append(words[:], "reading data/log/000001.log", cause.Error()) {
			if !strings.Contains(got, want) {
				t.Errorf("ExplainIO(%v) = %q, want it to contain %q", cause, got, want)
			}
		}
	}
}

const clusterID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"

// openTestDir opens a data directory for replica n1.
func openTestDir(t *testing.T, fs vfs.FS) *Dir {
	t.Helper()
	d, err := Open(fs, "data", "n1")
	if err != nil {
		t.Fatal(err)
	}
	if err := d.LoadStarts(); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestBindingSurvivesPowerLoss checks that a replica's binding to a cluster is durable and can't be
// changed.
func TestBindingSurvivesPowerLoss(t *testing.T) {
	disk := testcrash.NewDisk()
	if err := openTestDir(t, disk).Bind(clusterID, "n2"); err != nil {
		t.Fatal(err)
	}

	d := openTestDir(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	if want := (Binding{StateJoining, clusterID, "n2"}); d.Binding() != want {
		t.Errorf("Binding() after a power loss = %+v, want %+v", d.Binding(), want)
	}
	if err := d.Bind(clusterID, "n2"); err != nil {
		t.Errorf("Bind(same cluster) = %v, want nil", err)
	}
	if err := d.Bind("another", ""); !errors.Is(err, consent.ErrMembership) {
		t.Errorf("Bind(different cluster) = %v, want %v", err, consent.ErrMembership)
	}
}

// TestCopyLacksLaterStarts checks that a stale copy of a data directory is detected by its missing
// start records.
func TestCopyLacksLaterStarts(t *testing.T) {
	addStart := func(d *Dir, number byte) []byte {
		t.Helper()
		if err := d.AddStart(bytes.Repeat([]byte{number}, startBytes)); err != nil {
			t.Fatal(err)
		}
		return d.Start()
	}
	disk := testcrash.NewDisk()
	original := openTestDir(t, disk)
	shared := addStart(original, 1)
	old := openTestDir(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	later := addStart(original, 2)
	foreign := addStart(openTestDir(t, vfs.NewMem()), 3)

	if !old.Lacks(later) {
		t.Error("old.Lacks(later) = false, want true")
	}
	if old.Lacks(shared) || original.Lacks(shared) || old.Lacks(foreign) {
		t.Error("Lacks(shared or foreign start) = true, want false")
	}
}

func TestNewDirectoryMayHaveHiddenFiles(t *testing.T) {
	for name, want := range map[string]error{
		".snapshot":  nil,
		".gitkeep":   nil,
		"lost+found": nil,
		"notes.txt":  ErrUnusable,
	} {
		disk := vfs.NewMem()
		if err := disk.MkdirAll(disk.PathJoin("data", name), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(disk, "data", "n1"); !errors.Is(err, want) {
			t.Errorf("Open(directory with %s) = %v, want %v", name, err, want)
		}
	}
}
