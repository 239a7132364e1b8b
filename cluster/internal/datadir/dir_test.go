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

// TestFileSystemWithoutLocks names the file system, because there is no other process to stop.
func TestFileSystemWithoutLocks(t *testing.T) {
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLock {
			return syscall.ENOLCK
		}
		return nil
	}))
	_, err := Open(disk, "data", "n1")
	if !errors.Is(err, ErrUnusable) || !strings.Contains(err.Error(), "can't lock files") {
		t.Errorf("the error is %v", err)
	}
}

// TestDiskErrorAdvice checks the advice for each kind of error. Only some of them mean that the
// disk has failed.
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
				t.Errorf("%v: no %q in %q", cause, want, got)
			}
		}
	}
}

const clusterID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"

// openTestDir opens the directory of a replica n1.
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

// TestBindingSurvivesPowerLoss: a replica belongs to one cluster for ever.
func TestBindingSurvivesPowerLoss(t *testing.T) {
	disk := testcrash.NewDisk()
	if err := openTestDir(t, disk).Bind(clusterID, "n2"); err != nil {
		t.Fatal(err)
	}

	d := openTestDir(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	if want := (Binding{StateJoining, clusterID, "n2"}); d.Binding() != want {
		t.Errorf("the binding is %+v, want %+v", d.Binding(), want)
	}
	if err := d.Bind(clusterID, "n2"); err != nil {
		t.Errorf("the founder's retry: %v", err)
	}
	if err := d.Bind("another", ""); !errors.Is(err, consent.ErrMembership) {
		t.Errorf("another cluster: %v, want %v", err, consent.ErrMembership)
	}
}

// TestCopyLacksLaterStarts compares starts with an old copy of their directory.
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
		t.Error("the copy isn't detected")
	}
	if old.Lacks(shared) || original.Lacks(shared) || old.Lacks(foreign) {
		t.Error("an earlier start, or a start of another directory, is taken for a missing start")
	}
}
