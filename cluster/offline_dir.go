package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/durable"
)

// Offline operations never open a replica's own databases, because opening one writes to it, and a
// change of the state can't be undone. They copy the databases into offlineDir. The result either
// replaces the originals atomically or is deleted. Immutable files are hard-linked, which saves
// time and space.
//
// The switch happens when FORMAT has the number exchangeFormat and the id of the new cluster.
// Versions without support for it refuse to start then; other versions complete the exchange first.
// Before the switch the directory is unchanged.
const (
	offlineDir     = "offline"
	exchangeFormat = "65535" // no regular format has this number
)

// databases are the directories of a replica's state.
var databases = []string{logDir, ledgerDir, snapshotsDir}

// copyDatabases copies the databases of one directory to another directory, and replaces the
// databases there. link is used for the immutable files.
func copyDatabases(fs vfs.FS, from, to string, link func(source, target string) error) error {
	if err := durable.MakeDir(fs, to, 0o750); err != nil {
		return err
	}
	for _, name := range databases {
		source, target := fs.PathJoin(from, name), fs.PathJoin(to, name)
		if err := fs.RemoveAll(target); err != nil {
			return err
		}
		if err := copyTree(fs, source, target, link); err != nil {
			return fmt.Errorf("copying %s to %s: %w", source, target, err)
		}
	}
	return nil
}

// immutable are the extensions of the files of a database that are never written again.
var immutable = []string{".sst", ".blob", snapshot.StreamSuffix}

// copyTree copies a directory durably, without lock files. It links the immutable files.
func copyTree(fs vfs.FS, from, to string, link func(source, target string) error) error {
	if err := fs.MkdirAll(to, 0o750); err != nil {
		return err
	}

	err := eachEntry(fs, from, func(name string, isDir bool) error {
		source, target := fs.PathJoin(from, name), fs.PathJoin(to, name)
		if isDir {
			return copyTree(fs, source, target, link)
		}
		if name == lockFile {
			return nil
		}

		// On a file system without links, the immutable files are copied too.
		if slices.Contains(immutable, filepath.Ext(name)) && link(source, target) == nil {
			return nil
		}
		return vfs.Copy(fs, source, target) // Copy syncs the target
	})
	if err != nil {
		return err
	}
	return durable.SyncDir(fs, to)
}

// syncTree syncs a directory, and all files and directories in it.
func syncTree(fs vfs.FS, dir string) error {
	err := eachEntry(fs, dir, func(name string, isDir bool) error {
		path := fs.PathJoin(dir, name)
		if isDir {
			return syncTree(fs, path)
		}

		file, err := fs.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), file.Close())
	})
	return errors.Join(err, durable.SyncDir(fs, dir))
}

// eachEntry calls visit for the entries of a directory, until the first error.
func eachEntry(fs vfs.FS, dir string, visit func(name string, isDir bool) error) error {
	names, err := fs.List(dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		info, err := fs.Stat(fs.PathJoin(dir, name))
		if err != nil {
			return err
		}
		if err := visit(name, info.IsDir()); err != nil {
			return err
		}
	}
	return nil
}

// exchange replaces the databases by their copies in offlineDir, with a binding to another cluster.
// After a crash the directory belongs to the old cluster, or the next process that opens it
// completes the exchange.
func (d *dataDir) exchange(to binding) error {
	if err := syncTree(d.fs, d.join(offlineDir)); err != nil {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	// The flag is set before the write, because a failed write may still have reached the disk.
	d.exchanging = true
	if err := d.save(exchangeFormat, to); err != nil {
		return err
	}
	d.bound = to
	return d.finishExchange()
}

// finishExchange makes the steps of an exchange that follow the switch. offlineDir stays intact
// until the end, so all steps can be repeated after a crash.
func (d *dataDir) finishExchange() error {
	if err := copyDatabases(d.fs, d.join(offlineDir), d.path, d.fs.Link); err != nil {
		return err
	}

	// The mark of a last copy and the notes about members belong to the old cluster.
	if err := d.fs.RemoveAll(d.join(lastCopyFile)); err != nil {
		return err
	}
	notes, err := d.read(d.fs.PathJoin(offlineDir, memberNotesFile))
	if err != nil {
		return err
	}
	if err := d.write(memberNotesFile, notes); err != nil {
		return err
	}

	// Everything has to be durable before FORMAT says that the exchange is over.
	if err := durable.SyncDir(d.fs, d.path); err != nil {
		return err
	}
	if err := d.save(format, d.bound); err != nil {
		return err
	}
	d.exchanging = false
	return d.removeOffline()
}

// removeOffline removes offlineDir, unless an unfinished exchange still needs it.
func (d *dataDir) removeOffline() error {
	if d.exchanging {
		return nil
	}
	return d.fs.RemoveAll(d.join(offlineDir))
}
