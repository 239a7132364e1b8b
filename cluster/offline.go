package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/store"
	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// OfflineOptions select the stopped replica for an offline operation.
type OfflineOptions struct {
	DataDir string // of the replica
	// Logger receives messages. Without it they are discarded.
	Logger *slog.Logger
	FS     vfs.FS // of DataDir. nil: the operating system's
}

// LastState describes the data of a stopped replica. It contains everything that its cluster
// acknowledged up to Index. Later writes that other replicas acknowledged are missing.
type LastState struct {
	NodeID    string
	ClusterID string
	Others    []string // the other members of its cluster, as far as the replica knows
	// LastCopies are the members that may have acknowledged writes which this replica lacks. They
	// have stopped for that reason.
	LastCopies []string
	// Learner is true if the replica doesn't vote. The cluster acknowledges writes without
	// learners.
	Learner     bool
	Index, Term uint64    // position of the newest log entry
	WrittenAt   time.Time // when the leader created the newest entry; zero if there is none
	Tenants     int
	Subjects    int
}

// BackUpStopped writes a backup of a stopped replica's data. It leaves the directory unchanged,
// except for a temporary copy in it. If the disk is read-only, the copy is in os.TempDir. It
// returns ErrDataDir if the data can't be read.
//
// The backup contains all entries of the log, as if the cluster continued from this replica. The
// replica can't know whether the last ones were acknowledged: a majority may have them, and the
// leader may have answered its callers. Omitting an entry could lose a withdrawal. An additional
// one is a write whose caller received no error.
func BackUpStopped(ctx context.Context, o OfflineOptions, w io.Writer) (_ LastState, err error) {
	r, err := openStopped(o)
	if errors.Is(err, syscall.EROFS) {
		if o.DataDir, err = copyReadOnly(o); err != nil {
			return LastState{}, err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(o.DataDir)) }()
		r, err = openStopped(o)
	}
	if err != nil {
		return LastState{}, err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	check, keyed := r.store.KeyCheck()
	if !keyed {
		return r.state, fmt.Errorf("%w: %s has no data, because it never had a leader", ErrDataDir,
			o.DataDir)
	}
	if _, err := r.store.Sync(); err != nil { // also writes the index of the state
		return r.state, err
	}
	head := &backupHeader{
		madeAt: r.state.WrittenAt, keyCheck: check,
		clusterID: r.state.ClusterID + "/" + r.state.NodeID,
	}
	return r.state, writeBackup(ctx, r.store, head, w)
}

// copyReadOnly copies a data directory from a read-only disk to a temporary one, without the files
// that are never written again: they get symbolic links. It needs no lock, because nobody writes to
// such a disk.
func copyReadOnly(o OfflineOptions) (dir string, err error) {
	from, err := filepath.Abs(o.DataDir)
	if err != nil {
		return "", err
	}
	if dir, err = os.MkdirTemp("", "consentd-backup-"); err != nil {
		return "", err
	}
	disk := cmp.Or(o.FS, vfs.Default)
	err = vfs.Copy(disk, filepath.Join(from, formatFile), filepath.Join(dir, formatFile))
	if err == nil {
		err = copyDatabases(disk, from, dir, os.Symlink)
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("%w: copying it from a read-only disk to %s: %w: make "+
			"space there, or set TMPDIR to a directory on another disk", ErrDataDir, dir, err),
			os.RemoveAll(dir))
	}
	return dir, nil
}

// stoppedReplica is a copy of the databases of a stopped replica, with the whole log applied.
type stoppedReplica struct {
	*Node             // opened on the copy, without Raft
	original *dataDir // the replica's own directory, locked
	state    LastState
	self     raft.Server // its entry in the cluster's configuration
}

// openStopped copies a replica's databases, and applies the whole log to the copy.
func openStopped(o OfflineOptions) (_ *stoppedReplica, err error) {
	o.FS = cmp.Or(o.FS, vfs.Default)
	names, err := o.FS.List(o.DataDir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, fmt.Errorf("%w: %s doesn't exist: use the data directory of a replica",
			ErrDataDir, o.DataDir)
	case err != nil:
		return nil, dataDirError(err)
	case !slices.ContainsFunc(names, func(name string) bool {
		return name == formatFile || name == logDir || name == ledgerDir
	}):
		return nil, fmt.Errorf("%w: %s isn't a data directory: use the data directory of a replica",
			ErrDataDir, o.DataDir)
	}
	original, err := openDataDir(durable.ManifestFS{FS: o.FS}, o.DataDir, "")
	if err != nil {
		return nil, err
	}
	r := &stoppedReplica{original: original}
	copied := Options{DataDir: original.join(offlineDir), FS: original.fs, Logger: o.Logger}
	copied = copied.withDefaults()
	r.Node = &Node{
		options: copied, log: copied.Logger, freshness: newReadIndexLoop(nil, copied.Logger),
		space: &diskSpace{}, dir: &dataDir{
			fs: original.fs, path: copied.DataDir, nodeID: original.nodeID,
			bound: original.binding(),
		},
	}
	r.failStop = newFailStop(copied.Logger, r.freshness)
	defer func() {
		if err != nil {
			err = errors.Join(err, r.close())
		}
	}()
	if original.binding().state != stateMember {
		return nil, fmt.Errorf("%w: %s has no data, because %s was never in a cluster", ErrDataDir,
			o.DataDir, original.nodeID)
	}
	if err := copyDatabases(original.fs, o.DataDir, copied.DataDir, original.fs.Link); err != nil {
		return nil, dataDirError(err)
	}
	r.pseudonyms = readOwnKey(original)
	if err = r.openDatabases(); err == nil {
		err = r.checkDatabases()
	}
	if err == nil {
		err = r.replay()
	}
	if err != nil {
		return nil, fmt.Errorf("the copy of its databases in %s: %w", copied.DataDir,
			dataDirError(err))
	}
	return r, nil
}

// readOwnKey returns the pseudonym key in a data directory. If the key is kept elsewhere, it
// returns the zero key, with which the store migrates nothing.
func readOwnKey(dir *dataDir) store.Pseudonymizer {
	text, _ := dir.read(keyFile)
	key, err := parseKey(dir.join(keyFile), text)
	if err != nil {
		return store.Pseudonymizer{}
	}
	return store.NewPseudonymizer(key)
}

// replay applies the log, and describes the result. It applies all entries: see BackUpStopped.
func (r *stoppedReplica) replay() error {
	newest, s := cmp.Or(r.snapshots.Latest(), &snapshot.Info{}), &r.state
	s.Index, s.Term = newest.Meta.Index, newest.Meta.Term
	machine := &fsm{store: r.store, failStop: r.failStop}
	if err := r.logs.Verify(s.Index+1, func(entry *raft.Log) error {
		s.Index, s.Term = entry.Index, entry.Term
		err, _ := machine.Apply(entry).(error)
		return err
	}); err != nil {
		return err
	}
	self, others := splitMembers(*r.lastMembers.Load(), r.dir.nodeID)
	r.self, s.Learner = self, self.Suffrage != raft.Voter
	s.NodeID, s.ClusterID = r.dir.nodeID, r.ClusterID()
	_, stopped := r.original.readMemberNotes()
	for _, other := range others {
		id := string(other.ID)
		if s.Others = append(s.Others, id); stopped[id].GetStop().GetHasLastCopy() {
			s.LastCopies = append(s.LastCopies, id)
		}
	}
	held := r.store.Stats()
	s.Tenants, s.Subjects = held.Tenants, held.Subjects
	// Without an entry, as after a snapshot from another replica, it is the state's timestamp,
	// which may be ahead of all clocks.
	s.WrittenAt = r.store.Head().Stamp.Std()
	var entry raft.Log
	if err := r.logs.GetLog(s.Index, &entry); err == nil && !entry.AppendedAt.IsZero() {
		s.WrittenAt = entry.AppendedAt.UTC().Truncate(time.Millisecond)
	}
	return nil
}

// close removes the copy and unlocks the directory.
func (r *stoppedReplica) close() error {
	return errors.Join(r.Close(), r.original.removeOffline(), r.original.Close())
}

// Offline operations never open a replica's own databases, because opening one writes to it, and a
// change of the state can't be undone. They copy the databases into offlineDir. The result either
// replaces the originals atomically or is deleted. Immutable files are hard-linked, which saves
// time and space.
//
// The switch happens when FORMAT has the number exchangeFormat and the id of the new cluster.
// Versions without support for it refuse to start then; others complete the exchange first. Before
// the switch the directory is unchanged.
const (
	offlineDir     = "offline"
	exchangeFormat = "65535" // no regular format has this number
)

// databases are the directories of a replica's state.
var databases = []string{logDir, ledgerDir, snapshotsDir}

// copyDatabases copies the databases of one directory to another, in place of its own.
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
	if err := eachEntry(fs, from, func(name string, isDir bool) error {
		source, target := fs.PathJoin(from, name), fs.PathJoin(to, name)
		switch {
		case isDir:
			return copyTree(fs, source, target, link)
		case name == lockFile,
			slices.Contains(immutable, filepath.Ext(name)) && link(source, target) == nil:
			return nil
		default: // also on file systems without links
			return vfs.Copy(fs, source, target) // syncs the copy
		}
	}); err != nil {
		return err
	}
	return durable.SyncDir(fs, to)
}

func syncTree(fs vfs.FS, dir string) error {
	return errors.Join(eachEntry(fs, dir, func(name string, isDir bool) error {
		if isDir {
			return syncTree(fs, fs.PathJoin(dir, name))
		}
		f, err := fs.Open(fs.PathJoin(dir, name))
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	}), durable.SyncDir(fs, dir))
}

// eachEntry calls visit for the entries of a directory, until the first error.
func eachEntry(fs vfs.FS, dir string, visit func(name string, isDir bool) error) error {
	names, err := fs.List(dir)
	for i := 0; err == nil && i < len(names); i++ {
		var info vfs.FileInfo
		if info, err = fs.Stat(fs.PathJoin(dir, names[i])); err == nil {
			err = visit(names[i], info.IsDir())
		}
	}
	return err
}

// exchange replaces the databases by those in offlineDir, with a binding to another cluster. After
// a crash the directory belongs to the old cluster, or the next process that opens it completes the
// exchange.
func (d *dataDir) exchange(to binding) error {
	if err := syncTree(d.fs, d.join(offlineDir)); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exchanging = true // before the write, because a failed one may still have reached the disk
	if err := d.save(exchangeFormat, to); err != nil {
		return err
	}
	d.bound = to
	return d.finishExchange()
}

func (d *dataDir) finishExchange() error {
	if err := copyDatabases(d.fs, d.join(offlineDir), d.path, d.fs.Link); err != nil {
		return err
	}
	if err := d.fs.RemoveAll(d.join(lastCopyFile)); err != nil { // of the old cluster
		return err
	}
	notes, err := d.read(d.fs.PathJoin(offlineDir, memberNotesFile))
	if err != nil {
		return err
	}
	if err := d.write(memberNotesFile, notes); err != nil {
		return err
	}
	if err := durable.SyncDir(d.fs, d.path); err != nil {
		return err
	}
	if err := d.save(format, d.bound); err != nil {
		return err
	}
	d.exchanging = false
	return d.removeOffline()
}

func (d *dataDir) removeOffline() error {
	if d.exchanging {
		return nil
	}
	return d.fs.RemoveAll(d.join(offlineDir))
}

// ForceNewCluster makes a stopped replica the only member of a new cluster with the same data. It
// is meant for the last copy of a cluster that has lost its majority for ever. It returns the
// previous state and the id of the new cluster. Afterwards the replica starts as usual.
//
// ForceNewCluster calls confirm before it changes anything, and returns its error. A crash at any
// time leaves the directory of the old cluster, or one that the next start turns into the new
// cluster's.
//
// The new cluster keeps the pseudonym key, the request ids and the learner preferences. It gets a
// new epoch, because the lost replicas may have issued revisions that would now refer to other
// states. It gets a new cluster id, so that members of the old cluster can't join with their old
// data. If the old cluster knew of lost writes, the new one answers no check either, until they are
// restored or given up.
func ForceNewCluster(o OfflineOptions, confirm func(LastState) error) (
	was LastState, clusterID string, err error,
) {
	r, err := openStopped(o)
	if err != nil {
		return was, "", err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	unfit := ""
	switch {
	case r.self.ID == "":
		unfit = "isn't a member of its cluster any more"
	case r.state.Learner:
		unfit = "is a learner, and writes are acknowledged without it"
	}
	if unfit != "" {
		return r.state, "", fmt.Errorf("%w: %s %s: use the data directory of a voter. If there is "+
			"none, run 'consentd cluster backup FILE --data-dir %s', and restore the backup into "+
			"a new cluster", ErrDataDir, r.state.NodeID, unfit, r.original.path)
	}
	if err := confirm(r.state); err != nil {
		return r.state, "", err
	}
	if err := errors.Join(r.resetLog(), r.Close()); err != nil {
		return r.state, "", fmt.Errorf("creating the new cluster in %s: %w", r.options.DataDir, err)
	}

	_, stopped := r.original.readMemberNotes()
	losses := carriedLosses(stopped, r.state.NodeID, r.state.ClusterID)
	if err := r.dir.writeMemberNotes(nil, losses); err != nil {
		return r.state, "", dataDirError(err)
	}

	clusterID = uuid.NewString()
	return r.state, clusterID, r.original.exchange(binding{
		state: stateMember, clusterID: clusterID,
	})
}

// resetLog replaces the log of the copy by a snapshot of the whole state and a single entry, which
// makes this replica the only member. New members then receive the snapshot, because no older entry
// is left from which they could build a state of the old epoch.
func (r *stoppedReplica) resetLog() error {
	oldFirst, oldLast := r.logs.Bounds()
	last := max(r.state.Index, oldLast, r.store.Applied()) + 1
	term, err := r.term()
	if err != nil {
		return err
	}
	term = max(term, r.state.Term) + 1
	if err := r.store.BeginEpoch(randomEpoch(), last); err != nil {
		return err
	}
	r.self.Suffrage = raft.Voter
	alone := raft.Configuration{Servers: []raft.Server{r.self}}
	if oldLast != 0 {
		if err := r.logs.DeleteRange(oldFirst, oldLast); err != nil {
			return err
		}
	}
	if err := r.logs.SetUint64(raftlog.CurrentTermKey, term); err != nil {
		return err
	}
	if err := r.logs.StoreLog(&raft.Log{
		Index: last, Term: term, AppendedAt: time.Now(),
		Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(alone),
	}); err != nil {
		return err
	}
	return r.snapshots.Publish(&snapshot.Info{Covers: last, Meta: raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, Index: last, Term: term,
		Configuration: alone, ConfigurationIndex: last,
	}})
}
