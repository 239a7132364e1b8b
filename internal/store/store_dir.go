package store

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
	"github.com/consentd/consentd/internal/lib/durable"
)

const (
	lockName     = "LOCK"
	markerName   = "ledger"
	ledgerPrefix = "ledger-"
)

// storeDir is a store's directory. It contains a lock file, the ledger, and a marker that points to
// the ledger. A restore creates additional ledgers. At startup, all but the marked one are removed.
type storeDir struct {
	fs     vfs.FS
	dir    string
	lock   io.Closer
	marker *atomicfs.Marker
	number uint64 // number of the ledger that the marker points to
	newest uint64 // highest ledger number assigned so far
}

// openStoreDir locks or creates a directory, and removes leftovers of interrupted restores.
func openStoreDir(fs vfs.FS, dir string) (_ *storeDir, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("opening the store in %s: %w", dir, err)
		}
	}()

	if err := durable.MakeDir(fs, dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := fs.Lock(fs.PathJoin(dir, lockName))
	if err != nil {
		return nil, err
	}

	d := &storeDir{fs: fs, dir: dir, lock: lock}
	if err := d.findCurrent(); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// findCurrent reads the marker file that names the current ledger, and removes all other ledgers.
// In a new directory, it creates the marker.
func (d *storeDir) findCurrent() error {
	marker, value, err := atomicfs.LocateMarker(d.fs, d.dir, markerName)
	if err != nil {
		return err
	}
	d.marker = marker

	names, err := d.fs.List(d.dir)
	if err != nil {
		return err
	}
	ledgers := slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasPrefix(name, ledgerPrefix)
	})

	// The marker is durable before ledger 1 is created, so a ledger without a marker indicates
	// damage rather than an interrupted restore.
	if value == "" {
		if len(ledgers) > 0 {
			return fmt.Errorf("%w: found %s, but the marker file marker.%s.* is missing",
				errMissingMarker, ledgers[0], markerName)
		}
		return d.setCurrent(1)
	}

	if d.number, err = strconv.ParseUint(value, 10, 64); err != nil {
		return fmt.Errorf("invalid ledger marker: %w", err)
	}
	d.newest = d.number
	return d.removeLeftovers(ledgers)
}

// removeLeftovers removes obsolete marker files, and all ledgers except the current one.
func (d *storeDir) removeLeftovers(ledgers []string) error {
	if err := d.marker.RemoveObsolete(); err != nil {
		return err
	}

	for _, name := range ledgers {
		if name == ledgerName(d.number) {
			continue
		}
		if err := d.fs.RemoveAll(d.fs.PathJoin(d.dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// setCurrent durably selects the ledger to open at the next startup.
func (d *storeDir) setCurrent(number uint64) error {
	if err := d.marker.Move(strconv.FormatUint(number, 10)); err != nil {
		return err
	}
	d.number = number
	d.newest = max(d.newest, number)
	return nil
}

// nextNumber returns the number for a new ledger.
func (d *storeDir) nextNumber() uint64 {
	d.newest++
	return d.newest
}

func ledgerName(number uint64) string { return fmt.Sprintf("%s%06d", ledgerPrefix, number) }

func (d *storeDir) ledgerPath(number uint64) string {
	return d.fs.PathJoin(d.dir, ledgerName(number))
}

func (d *storeDir) currentLedger() string { return d.ledgerPath(d.number) }

// close releases the lock. The files were only read, so no error is worth reporting.
func (d *storeDir) close() {
	if d.marker != nil {
		_ = d.marker.Close()
	}
	_ = d.lock.Close()
}

// stepwiseRemoval is a file system that removes a directory file by file. A replica stops if a
// single disk operation takes too long, which removing a large ledger in one call could trigger.
type stepwiseRemoval struct{ vfs.FS }

// RemoveAll implements vfs.FS.
func (fs stepwiseRemoval) RemoveAll(path string) error {
	if info, err := fs.Stat(path); err != nil || !info.IsDir() {
		return fs.FS.RemoveAll(path)
	}

	names, err := fs.List(path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := fs.FS.RemoveAll(fs.PathJoin(path, name)); err != nil {
			return err
		}
	}
	return fs.FS.RemoveAll(path)
}

// Unwrap implements vfs.FS.
func (fs stepwiseRemoval) Unwrap() vfs.FS { return fs.FS }
