package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// backupDir is a directory with hourly backups of a node, the oldest first.
type backupDir struct {
	t     *testing.T
	node  *Node
	path  string
	names []string
	file  []byte // the content of each
}

// newBackupDir creates backups without a mark, as the last release does.
func newBackupDir(t *testing.T, count int) *backupDir {
	t.Helper()
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	mustWrite(t, n, grants(t, "anna", 500))
	d := &backupDir{t: t, node: n, path: t.TempDir(), file: compress(t, backupOf(t, n))}

	for age := count; age > 0; age-- {
		at := time.Now().UTC().Add(-time.Duration(age) * time.Hour)
		name := d.scheduler(0).prefix() + at.Format(backupTimeFormat) + backupSuffix
		d.write(name, d.file)
		d.names = append(d.names, name)
	}
	return d
}

// scheduler returns the scheduler of a new process.
func (d *backupDir) scheduler(keep int) *backupScheduler {
	return &backupScheduler{BackupSchedule: BackupSchedule{Dir: d.path, Keep: keep}, node: d.node}
}

func (d *backupDir) write(name string, content []byte) {
	d.t.Helper()
	if err := os.WriteFile(filepath.Join(d.path, name), content, 0o600); err != nil {
		d.t.Fatal(err)
	}
}

func (d *backupDir) verifyAll() {
	d.t.Helper()
	for _, name := range d.names {
		if state, err := d.scheduler(0).verify(d.t.Context(), name); state != backupVerified {
			d.t.Fatalf("%s has the state %d: %v", name, state, err)
		}
	}
}

// deleteOld runs after the newest backup was made. It returns the number of reads from files.
func (d *backupDir) deleteOld(s *backupScheduler) (reads int) {
	d.t.Helper()
	ctx := &countingContext{Context: d.t.Context()}
	files := len(fileNames(d.t, d.path))
	if _, err := s.deleteOld(ctx, d.names[len(d.names)-1]); err != nil {
		d.t.Fatal(err)
	}
	return ctx.calls - (files - 1) // the context is also asked once for each other file
}

// wantLeft compares the directory with some of d.names.
func (d *backupDir) wantLeft(indexes ...int) {
	d.t.Helper()
	want := mapped(indexes, func(i int) string { return d.names[i] })
	if got := fileNames(d.t, d.path); !slices.Equal(got, want) {
		d.t.Errorf("the files %q are left, want %q", got, want)
	}
}

// countingContext counts the calls of Err, one of which precedes each read from a backup.
type countingContext struct {
	context.Context
	calls int
}

func (c *countingContext) Err() error {
	c.calls++
	return c.Context.Err()
}

func TestVerifiedBackupsAreNotReadAgain(t *testing.T) {
	t.Parallel()
	d := newBackupDir(t, 5)
	d.verifyAll()
	if reads := d.deleteOld(d.scheduler(3)); reads != 0 {
		t.Errorf("%d reads after a restart", reads)
	}
	d.wantLeft(2, 3, 4)
}

// TestUnmarkedBackups: of the files of the last release, most are judged by one read of the header.
func TestUnmarkedBackups(t *testing.T) {
	t.Parallel()
	d := newBackupDir(t, 30)
	const readsOfFile = 3
	if reads := d.deleteOld(d.scheduler(3)); reads > 29+readsPerBackup*readsOfFile {
		t.Errorf("%d reads of 29 files", reads)
	}
	d.wantLeft(27, 28, 29)
}

// TestChangedBackupsDoNotCount damages more verified backups than are read at once, behind their
// headers. None of them takes the place of an intact backup.
func TestChangedBackupsDoNotCount(t *testing.T) {
	t.Parallel()
	d := newBackupDir(t, 9)
	d.verifyAll()
	flipped := bytes.Clone(d.file)
	flipped[len(flipped)/2] ^= 1
	for i, content := range [][]byte{flipped, d.file[:len(d.file)-1], flipped, flipped, flipped} {
		d.write(d.names[3+i], content)
	}

	s := d.scheduler(3)
	for range 4 {
		d.deleteOld(s)
		d.wantLeft(1, 2, 3, 4, 5, 6, 7, 8)
	}
}

// TestFullVolume writes backups to a volume with room for some files.
func TestFullVolume(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		room    int
		damaged []int
		left    []int
		isFull  bool
	}{
		"enough room":  {room: 6, left: []int{0, 1, 2, 3, 4}},
		"one too many": {room: 5, left: []int{1, 2, 3, 4}},
		"room for two": {room: 2, left: []int{4}},
		"room for one": {room: 1, left: []int{4}, isFull: true},
		"the newest are damaged": {
			room: 1, damaged: []int{3, 4}, left: []int{2, 3, 4}, isFull: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newBackupDir(t, 5)
			for _, i := range tt.damaged {
				d.write(d.names[i], d.file[:len(d.file)-1])
			}

			err := d.scheduler(5).writeWithRoom(t.Context(), time.Now(), func() error {
				if len(fileNames(t, d.path)) >= tt.room {
					return &os.PathError{Op: "write", Err: syscall.ENOSPC}
				}
				return nil
			})
			if errors.Is(err, syscall.ENOSPC) != tt.isFull {
				t.Errorf("the backup has returned %v", err)
			}
			d.wantLeft(tt.left...)
		})
	}
}

// TestUnfinishedFileMakesRoomFirst: a former leader has left it in a shared directory.
func TestUnfinishedFileMakesRoomFirst(t *testing.T) {
	t.Parallel()
	d := newBackupDir(t, 2)
	s := d.scheduler(2)
	d.write(s.prefix()+"dead"+partSuffix, d.file)
	if _, err := s.makeRoom(t.Context(), time.Now(), 1); err != nil {
		t.Fatal(err)
	}
	d.wantLeft(0, 1)
}

func TestShortageWarning(t *testing.T) {
	t.Parallel()
	const small, huge = 1, 1 << 55
	d := newBackupDir(t, 0)
	s := d.scheduler(72)
	s.reportShortage(1, huge) // a new cluster has few backups
	wantWarning(t, d.node)

	s.isShortOfSpace = true
	s.reportShortage(10, huge)
	wantWarning(t, d.node, "keeps only 10 of 72 backups", "--backup-keep")
	s.reportShortage(10, small) // the volume has room again
	wantWarning(t, d.node)
}

// TestBackupFileKeepsTheWritersError: a full volume isn't mistaken for a damaged backup.
func TestBackupFileKeepsTheWritersError(t *testing.T) {
	d := newBackupDir(t, 0)
	path := filepath.Join(d.path, "backup")
	_, err := WriteBackupFile(t.Context(), path, path+partSuffix, func(w io.Writer) error {
		_, err := io.CopyN(w, UncompressBackup(bytes.NewReader(d.file)), 2*firstBlockBytes)
		return errors.Join(err, syscall.ENOSPC)
	})
	if !isVolumeFull(err) {
		t.Errorf("%v, want %v", err, syscall.ENOSPC)
	}
}
