package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/hashicorp/raft"
)

// OfflineDir is the directory for temporary databases. Open removes it.
//
// Offline operations never open a replica's own databases, because opening one writes to it, and
// state changes can't be undone. They work on copies in OfflineDir, which either replace the
// originals atomically or are deleted. Immutable files are hard-linked to save time and space.
//
// The replacement is committed by writing exchangeFormat and the new cluster id to FORMAT. Until
// then, the original databases are unchanged. After that, a restart completes the replacement, or
// fails if its version doesn't support exchangeFormat.
const OfflineDir = "offline"

// exchangeFormat is a reserved format number that marks a directory whose databases are being
// replaced by Dir.Exchange.
const exchangeFormat = "65535"

// databases lists the subdirectories that store a replica's state.
var databases = []string{LogDir, LedgerDir, SnapshotsDir}

// OfflineCopy returns a view of OfflineDir as a data directory with the same node id and binding.
// CopyDatabases fills it. The view has no lock of its own, and must not be closed.
func (d *Dir) OfflineCopy() *Dir {
	return &Dir{fs: d.fs, path: d.Join(OfflineDir), nodeID: d.nodeID, bound: d.Binding()}
}

// CopyDatabases copies the databases into OfflineDir.
func (d *Dir) CopyDatabases() error {
	return copyDatabases(d.fs, d.path, d.Join(OfflineDir), d.fs.Link)
}

// copyDatabases copies the databases between two data directories, replacing any at the
// destination. It calls link for immutable files.
func copyDatabases(fs vfs.FS, from, to string, link func(source, target string) error) error {
	if err := durable.MakeDir(fs, to, privateMode); err != nil {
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

// immutable lists the extensions of database files that are never modified.
var immutable = []string{".sst", ".blob", snapshot.StreamSuffix}

// copyTree copies a directory durably, without lock files. It links the immutable files.
func copyTree(fs vfs.FS, from, to string, link func(source, target string) error) error {
	if err := fs.MkdirAll(to, privateMode); err != nil {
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

// Exchange replaces the databases with their copies in OfflineDir, and rebinds the directory to
// another cluster. After a crash, either the directory still belongs to the old cluster, or the
// next Open completes the exchange.
func (d *Dir) Exchange(to Binding) error {
	if err := syncTree(d.fs, d.Join(OfflineDir)); err != nil {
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

// finishExchange completes an exchange that was committed in FORMAT. OfflineDir stays intact until
// the end, so every step can be retried after a crash.
func (d *Dir) finishExchange() error {
	if err := copyDatabases(d.fs, d.Join(OfflineDir), d.path, d.fs.Link); err != nil {
		return err
	}

	// LastCopyFile and NotesFile belong to the old cluster.
	if err := d.fs.RemoveAll(d.Join(LastCopyFile)); err != nil {
		return err
	}
	notes, err := d.Read(d.fs.PathJoin(OfflineDir, NotesFile))
	if err != nil {
		return err
	}
	if err := d.Write(NotesFile, notes); err != nil {
		return err
	}

	// Sync everything before marking the exchange as complete in FORMAT.
	if err := durable.SyncDir(d.fs, d.path); err != nil {
		return err
	}
	if err := d.save(format, d.bound); err != nil {
		return err
	}
	d.exchanging = false
	return d.RemoveOffline()
}

// RemoveOffline removes OfflineDir, unless an unfinished Dir.Exchange still needs the database
// copies in it.
func (d *Dir) RemoveOffline() error {
	if d.exchanging {
		return nil
	}
	return d.fs.RemoveAll(d.Join(OfflineDir))
}

// CheckExists returns ErrUnusable unless path is an existing data directory. Call it before Open to
// avoid creating a new directory at a mistyped path.
func CheckExists(fs vfs.FS, path string) error {
	// Accept a directory that has databases but no formatFile, so that Open can report the problem.
	isOfReplica := func(name string) bool {
		return name == formatFile || name == LogDir || name == LedgerDir
	}

	names, err := fs.List(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w: %s doesn't exist: use the data directory of a replica",
			ErrUnusable, path)
	case err != nil:
		return Explain(err)
	case !slices.ContainsFunc(names, isOfReplica):
		return fmt.Errorf("%w: %s isn't a data directory: use the data directory of a replica",
			ErrUnusable, path)
	default:
		return nil
	}
}

// CopyReadOnly copies a data directory from a read-only disk to a temporary directory, and returns
// its path. Immutable files are symlinked. No lock is needed, because the source can't change.
func CopyReadOnly(fs vfs.FS, path string) (string, error) {
	// The symbolic links need an absolute path.
	from, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "consentd-backup-")
	if err != nil {
		return "", err
	}
	giveUp := func(cause error) error {
		return errors.Join(fmt.Errorf("%w: copying it from a read-only disk to %s: %w: free up "+
			"space there, or set TMPDIR to a directory on another disk", ErrUnusable, dir, cause),
			os.RemoveAll(dir))
	}

	err = vfs.Copy(fs, filepath.Join(from, formatFile), filepath.Join(dir, formatFile))
	if err != nil {
		return "", giveUp(err)
	}
	if err := copyDatabases(fs, from, dir, os.Symlink); err != nil {
		return "", giveUp(err)
	}
	return dir, nil
}

// ReadMembers returns the cluster's members without opening the databases for writing. It returns
// nil if the databases are damaged, which is reported later during startup.
func (d *Dir) ReadMembers() []raft.Server {
	newest, err := snapshot.ReadLatest(d.fs, d.Join(SnapshotsDir))
	if err != nil {
		return nil
	}
	covered := cmp.Or(newest, &snapshot.Info{}).Meta

	// The newest configuration is in the log after the snapshot, or else in the snapshot.
	entry, err := raftlog.ReadConfiguration(raftlog.Options{
		FS:     d.fs,
		Dir:    d.Join(LogDir),
		Logger: logs.Pebble{Log: slog.New(slog.DiscardHandler)},
	}, covered.Index)
	if err != nil {
		return nil
	}
	if entry == nil {
		return covered.Configuration.Servers
	}

	members, _ := raftfix.DecodeConfiguration(entry)
	return members.Servers
}
