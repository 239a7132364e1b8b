package cluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/internal/logs"
)

// failStop keeps the node's first fatal error. An error is fatal if the node could return wrong
// answers after it. failStop ends the freshness proofs at once, so that nothing is written or
// answered between the error and the end of the process.
type failStop struct {
	log    *slog.Logger
	proofs *readIndexLoop                   // the first error closes it
	others interface{ announceStop(error) } // tells the other replicas; may be nil

	first atomic.Pointer[error]
	told  chan struct{} // closed once the other replicas were told
	fatal chan error    // receives the first error

	// limiter is needed because a failing database retries, and fails, without a delay.
	limiter *logs.Limiter
}

func newFailStop(log *slog.Logger, proofs *readIndexLoop) *failStop {
	return &failStop{
		log: log, proofs: proofs, told: make(chan struct{}), fatal: make(chan error, 1),
		limiter: logs.NewLimiter(logs.ErrorInterval, time.Now),
	}
}

// report records a fatal error, and tells the other replicas. Later errors are only logged, each
// message at most once per 10 s. All calls return after the others were told, because the process
// may end then.
func (f *failStop) report(err error) {
	if f.first.CompareAndSwap(nil, &err) {
		f.proofs.close()
		if f.others != nil {
			f.others.announceStop(err)
		}
		f.fatal <- err
		close(f.told)
	}
	<-f.told

	// Logging comes last, because the log may be on the disk that hangs.
	if f.limiter.Allow(err.Error()) {
		f.log.Error("replica failed, stopping", "error", err)
	}
}

// err returns the first fatal error, or nil.
func (f *failStop) err() error {
	if err := f.first.Load(); err != nil {
		return *err
	}
	return nil
}

// failStopFS is the file system of the databases. It keeps disk errors away from Pebble, which
// handles them differently for each operation: with a panic (holding locks that it no longer has),
// with endless retries, or not at all.
//
// A failed write ends the process, because the state on disk is unknown then, and a later
// successful sync would prove nothing. After a restart the databases recover everything that they
// have acknowledged. A failed read is reported as fatal and returned to its caller; it changes
// nothing on disk.
type failStopFS struct {
	vfs.FS
	failStop *failStop
	exit     func() // ends the process; tests replace it
	space    *diskSpace
	syncs    *histogram // receives the durations of syncs; may be nil
	exitOnce sync.Once
}

// databaseFS returns the file system for a database.
func (n *Node) databaseFS(syncs *histogram) vfs.FS {
	return &failStopFS{
		FS: n.dir.fs, failStop: n.failStop, exit: n.options.tuning.exit, space: n.space,
		syncs: syncs,
	}
}

func (s *failStopFS) Unwrap() vfs.FS { return s.FS }

// checkWrite handles the result of a write. It doesn't return if the write failed.
func (s *failStopFS) checkWrite(operation, path string, err error) error {
	if isHarmless(err) {
		return err
	}

	// Other goroutines with a failed write block here until the process ends.
	s.exitOnce.Do(func() {
		s.failStop.report(diskError(operation, path, err))
		s.exit()
	})
	return err
}

// checkRead reports the error of a read, if there is one, and returns it.
func (s *failStopFS) checkRead(operation, path string, err error) error {
	if !isHarmless(err) {
		s.failStop.report(diskError(operation, path, err))
	}
	return err
}

// isHarmless reports whether a result is one that a healthy disk gives too.
func isHarmless(err error) bool {
	return nodeerr.IsAny(err, nil, io.EOF, fs.ErrNotExist, fs.ErrExist, fs.ErrClosed, vfs.ErrUnsupported)
}

// diskError adds the operation, the path and advice to an error.
func diskError(operation, path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // the operation and path would be repeated
	}
	fault, advice := repairHint(err)
	return fmt.Errorf("%s: %s %s: %w: %s", fault, operation, path, err, advice)
}

func (s *failStopFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, category)
	return s.wrap(f, name), s.checkWrite("creating", name, err)
}

func (s *failStopFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, options...)
	return s.wrap(f, name), s.checkRead("opening", name, err)
}

func (s *failStopFS) OpenReadWrite(
	name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption,
) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name, category, options...)
	return s.wrap(f, name), s.checkWrite("opening", name, err)
}

func (s *failStopFS) OpenDir(name string) (vfs.File, error) {
	f, err := s.FS.OpenDir(name)
	return s.wrap(f, name), s.checkRead("opening", name, err)
}

func (s *failStopFS) ReuseForWrite(
	from, to string, category vfs.DiskWriteCategory,
) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(from, to, category)
	return s.wrap(f, to), s.checkWrite("renaming "+from+" to", to, err)
}

// Link implements vfs.FS. Pebble copies a file that it can't link, except after an EPERM, which is
// how Linux says that a file system has no hard links.
func (s *failStopFS) Link(from, to string) error {
	err := s.FS.Link(from, to)
	if errors.Is(err, syscall.EPERM) {
		return vfs.ErrUnsupported
	}
	return err
}

func (s *failStopFS) Remove(name string) error {
	return s.checkWrite("removing", name, s.FS.Remove(name))
}

func (s *failStopFS) RemoveAll(name string) error {
	return s.checkWrite("removing", name, s.FS.RemoveAll(name))
}

func (s *failStopFS) Rename(from, to string) error {
	return s.checkWrite("renaming "+from+" to", to, s.FS.Rename(from, to))
}

func (s *failStopFS) MkdirAll(name string, mode os.FileMode) error {
	return s.checkWrite("making", name, s.FS.MkdirAll(name, mode))
}

func (s *failStopFS) List(name string) ([]string, error) {
	names, err := s.FS.List(name)
	return names, s.checkRead("listing", name, err)
}

func (s *failStopFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := s.FS.Stat(name)
	return info, s.checkRead("looking at", name, err)
}

// wrap returns a file whose errors are checked too, or nil for the nil of a failed opening.
func (s *failStopFS) wrap(f vfs.File, name string) vfs.File {
	if f == nil {
		return nil
	}
	return &failStopFile{File: f, fs: s, name: name}
}

// failStopFile is a file of a failStopFS.
type failStopFile struct {
	vfs.File
	fs   *failStopFS
	name string
}

// fullReserve is how much Pebble reserves for a log while the disk is nearly full. If another
// program takes the rest, writes go on until the ballast is given up.
const fullReserve = 1 << 20

// Preallocate implements vfs.File. On a nearly full disk it reserves less: Pebble asks for 18 MB
// whenever it begins a log, and that is space for a hundred thousand blocking events.
func (f *failStopFile) Preallocate(offset, length int64) error {
	if f.fs.space.full.Load() {
		length = min(length, fullReserve)
	}
	return f.File.Preallocate(offset, length)
}

func (f *failStopFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	return n, f.fs.checkRead("reading", f.name, err)
}

func (f *failStopFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(p, at)
	return n, f.fs.checkRead("reading", f.name, err)
}

func (f *failStopFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	return n, f.fs.checkWrite("writing", f.name, err)
}

func (f *failStopFile) WriteAt(p []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(p, at)
	return n, f.fs.checkWrite("writing", f.name, err)
}

func (f *failStopFile) Sync() error { return f.timedSync(f.File.Sync) }

func (f *failStopFile) SyncData() error { return f.timedSync(f.File.SyncData) }

// SyncTo implements vfs.File. Its duration isn't measured, because it may only start the sync.
func (f *failStopFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.fs.checkWrite("syncing", f.name, err)
}

func (f *failStopFile) timedSync(sync func() error) error {
	began := time.Now()
	err := sync()
	if f.fs.syncs != nil {
		f.fs.syncs.observe(time.Since(began))
	}
	return f.fs.checkWrite("syncing", f.name, err)
}
