// Package durable writes files and directories that survive a power loss.
package durable

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/internal/lib/fileowner"
)

// TemporarySuffix is the file name suffix for incomplete files.
const TemporarySuffix = ".tmp"

// WriteFile atomically creates or replaces a file.
func WriteFile(fs vfs.FS, dir, name string, contents []byte) error {
	path := fs.PathJoin(dir, name)
	temporary := path + TemporarySuffix
	f, err := fs.Create(temporary, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(contents)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("writing %s: %w", temporary, err)
	}
	if err := fs.Rename(temporary, path); err != nil {
		return err
	}
	return SyncDir(fs, dir)
}

// MakeDir creates a directory and its parents with the given mode. It syncs the directory entry
// even if it already exists, because a killed process may have left it unsynced.
func MakeDir(disk vfs.FS, path string, mode os.FileMode) error {
	_, err := disk.Stat(path)
	existed := err == nil

	// Sync the parent of each new directory to persist its directory entry.
	parents := []string{disk.PathDir(path)}
	for dir := parents[0]; !existed && disk.PathDir(dir) != dir; dir = disk.PathDir(dir) {
		if _, err := disk.Stat(dir); err == nil {
			break
		}
		parents = append(parents, disk.PathDir(dir))
	}

	if err := disk.MkdirAll(path, mode); err != nil {
		return err
	}

	for _, parent := range parents {
		// Tolerate a parent that can't be opened or synced if the directory already existed,
		// because an operator may have created it there.
		err := SyncDir(disk, parent)
		cannotSync := errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) ||
			errors.Is(err, syscall.EINVAL)
		isExcused := existed && cannotSync
		if err != nil && !isExcused {
			return err
		}
	}
	return nil
}

// SyncDir fsyncs dir, making file creations, renames and removals durable.
func SyncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// ReadFile returns the contents of a file.
func ReadFile(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	contents, err := io.ReadAll(f)
	return contents, errors.Join(err, f.Close())
}

// Writer is an io.Writer for a file. It copies the data, because a vfs.File may modify its
// argument.
type Writer struct {
	File  vfs.File
	space []byte
}

func (w *Writer) Write(p []byte) (int, error) {
	w.space = append(w.space[:0], p...)
	return w.File.Write(w.space)
}

// ManifestFS syncs the directory entry of each new Pebble manifest. Pebble itself syncs the
// directory only after updating the manifest marker. A power loss in between could leave the marker
// pointing to a missing manifest, and the database would fail to open. Common Linux file systems
// persist the two entries in order, but don't guarantee it.
type ManifestFS struct{ vfs.FS }

// Create implements vfs.FS.
func (fs ManifestFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasPrefix(fs.PathBase(name), "MANIFEST-") {
		return f, err
	}
	return &manifestFile{
		File: f,
		syncName: func() error {
			return SyncDir(fs.FS, fs.PathDir(name))
		},
	}, nil
}

func (fs ManifestFS) Unwrap() vfs.FS { return fs.FS }

// manifestFile wraps a Pebble manifest. It needs no lock, because Pebble never syncs it
// concurrently.
type manifestFile struct {
	vfs.File
	syncName func() error // nil once the directory entry has been synced
}

func (f *manifestFile) Sync() error {
	if err := f.File.Sync(); err != nil || f.syncName == nil {
		return err
	}
	if err := f.syncName(); err != nil {
		return err
	}
	f.syncName = nil
	return nil
}

// ownedFS sets the owner of new files and directories.
type ownedFS struct {
	vfs.FS
	base        string // directory that contains all affected paths
	user, group int
}

// KeepOwner returns a file system for dir, which needn't exist. If the process runs as root and
// another user owns dir, new files get that owner. The server couldn't open them otherwise.
func KeepOwner(disk vfs.FS, dir string) vfs.FS {
	if os.Geteuid() != 0 || vfs.Root(disk) != vfs.Default {
		return disk
	}
	existing, err := os.Stat(dir)
	for errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir {
		dir = filepath.Dir(dir)
		existing, err = os.Stat(dir)
	}
	if err != nil {
		return disk // the error will surface when the directory is first used
	}
	user, group := fileowner.Of(existing)
	if user <= 0 {
		return disk
	}
	return ownedFS{FS: disk, base: dir, user: user, group: group}
}

// chown changes the owner of a path. It never follows a symlink out of the directory, because the
// directory's owner could plant one to take over a root-owned file. Errors are ignored, because
// some file systems have no owners.
func (o ownedFS) chown(path string) {
	root, err := os.OpenRoot(o.base)
	if err != nil {
		return
	}
	defer root.Close() //nolint:errcheck // read-only
	if within, err := filepath.Rel(o.base, path); err == nil {
		_ = root.Lchown(within, o.user, o.group)
	}
}

func (o ownedFS) Unwrap() vfs.FS { return o.FS }

func (o ownedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := o.FS.Create(name, category)
	if err == nil {
		o.chown(name)
	}
	return f, err
}

func (o ownedFS) Lock(name string) (io.Closer, error) {
	lock, err := o.FS.Lock(name)
	if err == nil {
		o.chown(name)
	}
	return lock, err
}

func (o ownedFS) MkdirAll(dir string, mode os.FileMode) error {
	var created []string
	for parent := dir; parent != o.base; parent = filepath.Dir(parent) {
		if _, err := o.Stat(parent); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		created = append(created, parent)
	}
	err := o.FS.MkdirAll(dir, mode)
	for _, path := range created {
		o.chown(path)
	}
	return err
}
