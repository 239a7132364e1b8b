package failstop

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
)

// FSOptions configure the file system of a database.
type FSOptions struct {
	Space  interface{ IsFull() bool } // reports whether the disk is full
	Exit   func()                     // terminates the process
	OnSync func(took time.Duration)   // called after each sync; may be nil
}

// Wrap returns a file system that handles disk errors before Pebble sees them. Pebble's own
// handling is inconsistent: depending on the operation, it panics, retries forever or ignores the
// error.
//
// A failed write terminates the process, because the on-disk state is then unknown even if a later
// sync succeeds. After a restart, the databases recover all acknowledged writes. A failed read
// changes nothing on disk, so it is reported as fatal and returned to the caller.
func (g *Guard) Wrap(fs vfs.FS, o FSOptions) vfs.FS {
	return &guardedFS{FS: fs, guard: g, options: o}
}

// guardedFS implements Guard.Wrap.
type guardedFS struct {
	vfs.FS
	guard    *Guard
	options  FSOptions
	exitOnce sync.Once
}

func (s *guardedFS) Unwrap() vfs.FS { return s.FS }

// checkWrite handles the result of a write. It doesn't return if the write failed.
func (s *guardedFS) checkWrite(operation, path string, err error) error {
	if isHarmless(err) {
		return err
	}

	// Other goroutines with a failed write block here until the process ends.
	s.exitOnce.Do(func() {
		s.guard.Report(datadir.ExplainIO(operation, path, err))
		s.options.Exit()
	})
	return err
}

// checkRead reports a read error as fatal unless it is harmless, and returns it.
func (s *guardedFS) checkRead(operation, path string, err error) error {
	if !isHarmless(err) {
		s.guard.Report(datadir.ExplainIO(operation, path, err))
	}
	return err
}

// isHarmless reports whether err can also occur on a healthy disk.
func isHarmless(err error) bool {
	return nodeerr.IsAny(err, nil, io.EOF, fs.ErrNotExist, fs.ErrExist, fs.ErrClosed,
		vfs.ErrUnsupported)
}

func (s *guardedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, category)
	return s.wrap(f, name), s.checkWrite("creating", name, err)
}

func (s *guardedFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, options...)
	return s.wrap(f, name), s.checkRead("opening", name, err)
}

func (s *guardedFS) OpenReadWrite(
	name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption,
) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name, category, options...)
	return s.wrap(f, name), s.checkWrite("opening", name, err)
}

func (s *guardedFS) OpenDir(name string) (vfs.File, error) {
	f, err := s.FS.OpenDir(name)
	return s.wrap(f, name), s.checkRead("opening", name, err)
}

func (s *guardedFS) ReuseForWrite(
	from, to string, category vfs.DiskWriteCategory,
) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(from, to, category)
	return s.wrap(f, to), s.checkWrite("renaming "+from+" to", to, err)
}

// Link implements vfs.FS. Linux returns EPERM if the file system doesn't support hard links. Link
// converts that to vfs.ErrUnsupported, so that Pebble falls back to copying the file.
func (s *guardedFS) Link(from, to string) error {
	err := s.FS.Link(from, to)
	if errors.Is(err, syscall.EPERM) {
		return vfs.ErrUnsupported
	}
	return err
}

func (s *guardedFS) Remove(name string) error {
	return s.checkWrite("removing", name, s.FS.Remove(name))
}

func (s *guardedFS) RemoveAll(name string) error {
	return s.checkWrite("removing", name, s.FS.RemoveAll(name))
}

func (s *guardedFS) Rename(from, to string) error {
	return s.checkWrite("renaming "+from+" to", to, s.FS.Rename(from, to))
}

func (s *guardedFS) MkdirAll(name string, mode os.FileMode) error {
	return s.checkWrite("creating", name, s.FS.MkdirAll(name, mode))
}

func (s *guardedFS) List(name string) ([]string, error) {
	names, err := s.FS.List(name)
	return names, s.checkRead("listing", name, err)
}

func (s *guardedFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := s.FS.Stat(name)
	return info, s.checkRead("stat", name, err)
}

// wrap adds error checking to f. It returns nil if f is nil.
func (s *guardedFS) wrap(f vfs.File, name string) vfs.File {
	if f == nil {
		return nil
	}
	return &guardedFile{File: f, fs: s, name: name}
}

// guardedFile passes a file's I/O errors to its guardedFS.
type guardedFile struct {
	vfs.File
	fs   *guardedFS
	name string
}

// fullReserve is how much Pebble preallocates for a WAL on a nearly full disk. If another program
// fills the disk, this space lets writes continue until the ballast is deleted.
const fullReserve = 1 << 20

// Preallocate implements vfs.File. It caps the allocation on a nearly full disk, where Pebble's
// usual 18 MB per WAL would use up the space for 100,000 blocking events.
func (f *guardedFile) Preallocate(offset, length int64) error {
	if f.fs.options.Space.IsFull() {
		length = min(length, fullReserve)
	}
	return f.File.Preallocate(offset, length)
}

func (f *guardedFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	return n, f.fs.checkRead("reading", f.name, err)
}

func (f *guardedFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(p, at)
	return n, f.fs.checkRead("reading", f.name, err)
}

func (f *guardedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.checkWrite("writing", f.name, err)
}

func (f *guardedFile) WriteAt(p []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(p, at)
	return n, f.fs.checkWrite("writing", f.name, err)
}

func (f *guardedFile) Sync() error { return f.timedSync(f.File.Sync) }

func (f *guardedFile) SyncData() error { return f.timedSync(f.File.SyncData) }

// SyncTo implements vfs.File. Its duration isn't measured, because it may only start the sync.
func (f *guardedFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.fs.checkWrite("syncing", f.name, err)
}

func (f *guardedFile) timedSync(sync func() error) error {
	began := time.Now()
	err := sync()
	if onSync := f.fs.options.OnSync; onSync != nil {
		onSync(time.Since(began))
	}
	return f.fs.checkWrite("syncing", f.name, err)
}
