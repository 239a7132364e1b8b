// Package snapshot stores the snapshots of a replica, and sends its state to other replicas.
package snapshot

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// StreamSuffix is the file extension of snapshot data received from another replica.
const StreamSuffix = ".state"

const (
	markerSuffix   = ".snapshot" // file extension of snapshot metadata
	snapshotFormat = 1
)

// Store keeps the newest snapshot. It implements raft.SnapshotStore.
//
// A local snapshot consists only of a metadata file, called a marker, because the data is streamed
// to followers directly from the ledger. A received snapshot also has a data file until it is
// installed.
type Store struct {
	fs      vfs.FS
	dir     string
	options Options

	sendCtx   context.Context // cancels outgoing streams
	interrupt context.CancelFunc

	publishMu sync.Mutex           // serializes publishing snapshots
	newest    atomic.Pointer[Info] // nil if there is no snapshot
	created   atomic.Int64         // number of streams and snapshots so far, for unique names
}

// Info is a snapshot's metadata, as stored in its marker file.
type Info struct {
	Meta raft.SnapshotMeta
	// Covers is the last log index included in the snapshot's state. It may exceed Meta.Index.
	Covers uint64
	// Streamed is set if the snapshot was received from another replica.
	Streamed bool
}

// Options configure a Store.
type Options struct {
	FS     vfs.FS
	Dir    string
	Source *store.Store // the state to send and replace; may be nil in tests
	Logger *slog.Logger // logs transfer progress; may be nil
	// ReserveBytes is the disk space that has to stay free when a snapshot is installed.
	ReserveBytes uint64
	// RetainLog retains the log entries after index for a follower. It may be nil in tests.
	RetainLog func(index uint64) (release func())
	// OnBuild is called after an outgoing snapshot's size is computed. It may be nil.
	OnBuild func(took time.Duration, bytes int64)
	// OnReceive is called with the result of storing an incoming snapshot. It may be nil.
	OnReceive func(error)
}

// OpenStore opens or creates a snapshot store.
func OpenStore(o Options) (*Store, error) {
	fs, dir := o.FS, o.Dir
	if err := durable.MakeDir(fs, dir, 0o700); err != nil {
		return nil, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}

	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	ss := &Store{fs: fs, dir: dir, options: o}
	ss.sendCtx, ss.interrupt = context.WithCancel(context.Background())

	// Remove temporary files left by a crash.
	for _, name := range names {
		if strings.HasSuffix(name, durable.TemporarySuffix) {
			if err := fs.Remove(ss.path(name)); err != nil {
				return nil, err
			}
		}
	}

	newest, err := ReadLatest(fs, dir)
	if err != nil {
		return nil, err
	}
	ss.newest.Store(newest)
	if err := ss.removeOld(); err != nil {
		return nil, err
	}
	if err := ss.removeInstalled(newest); err != nil {
		return nil, err
	}
	return ss, nil
}

// Interrupt permanently cancels all snapshot transfers and installations, for a shutdown.
func (ss *Store) Interrupt() {
	ss.interrupt()
	ss.options.Source.Interrupt()
}

// ReadLatest returns the newest snapshot in a directory, or nil. It changes no file.
func ReadLatest(fs vfs.FS, dir string) (newest *Info, err error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		id, isMarker := strings.CutSuffix(name, markerSuffix)
		if !isMarker {
			continue
		}
		path := fs.PathJoin(dir, name)
		contents, err := durable.ReadFile(fs, path)
		if err != nil {
			return nil, err
		}
		info, err := decodeSnapshot(contents)
		if err != nil {
			return nil, fmt.Errorf("reading snapshot %s: %w", path, err)
		}

		info.Meta.ID = id
		if newest == nil || newest.olderThan(info) {
			newest = info
		}
	}
	return newest, nil
}

// olderThan reports whether s is older than other, comparing by index and then by Covers.
func (s *Info) olderThan(other *Info) bool {
	if s.Meta.Index != other.Meta.Index {
		return s.Meta.Index < other.Meta.Index
	}
	return s.Covers < other.Covers
}

// Create implements raft.SnapshotStore.
func (ss *Store) Create(
	version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshots of version %d aren't supported", version)
	}
	return &sink{
		store: ss,
		info: Info{Meta: raft.SnapshotMeta{
			Version:            version,
			ID:                 ss.name(index, term),
			Index:              index,
			Term:               term,
			Configuration:      configuration,
			ConfigurationIndex: configurationIndex,
		}},
	}, nil
}

// name returns an unused snapshot id. It checks for a collision with the existing snapshot, because
// the counter resets on restart.
func (ss *Store) name(index, term uint64) string {
	for {
		id := fmt.Sprintf("%d-%d-%d", index, term, ss.created.Add(1))
		if newest := ss.Latest(); newest == nil || newest.Meta.ID != id {
			return id
		}
	}
}

// List implements raft.SnapshotStore.
func (ss *Store) List() ([]*raft.SnapshotMeta, error) {
	if info := ss.Latest(); info != nil {
		return []*raft.SnapshotMeta{new(info.Meta)}, nil
	}
	return nil, nil
}

// Latest returns the newest snapshot, or nil.
func (ss *Store) Latest() *Info { return ss.newest.Load() }

// Open implements raft.SnapshotStore. Raft calls it to install a received snapshot, or to send the
// state to a follower. When sending, it retains the log starting at the snapshot's last entry.
// Closing the stream is idempotent.
func (ss *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if info := ss.Latest(); ss.HasStream(info) && info.Meta.ID == id {
		stream, err := ss.openReceived(info)
		return new(info.Meta), stream, err
	}

	release := func() {}
	if info := ss.Latest(); info != nil && ss.options.RetainLog != nil {
		// Retain the snapshot's last entry too, because Raft reads it to build the next request.
		release = ss.options.RetainLog(info.Meta.Index - 1)
	}

	// Look up the snapshot again, in case a newer one truncated the log before the hold took
	// effect.
	info := ss.Latest()
	if info == nil || info.Meta.ID != id {
		release()
		return nil, nil, fmt.Errorf("snapshot %s no longer exists", id)
	}

	stream, err := ss.openOutgoing(info, release)
	if err != nil {
		release()
		return nil, nil, err
	}

	meta := info.Meta
	meta.Size = stream.size
	return &meta, stream, nil
}

// HasStream reports whether a snapshot was received, and has yet to be installed. info may be nil.
func (ss *Store) HasStream(info *Info) bool {
	if info == nil || !info.Streamed {
		return false
	}

	// Assume that the file exists on other errors, so that opening it reports the cause.
	_, err := ss.fs.Stat(ss.path(info.Meta.ID + StreamSuffix))
	return !errors.Is(err, os.ErrNotExist)
}

// isApplied reports whether the ledger already includes the snapshot's state.
func (ss *Store) isApplied(info *Info) bool {
	return ss.options.Source != nil && ss.options.Source.Applied() >= info.Covers
}

// removeInstalled deletes a received snapshot's data file once its state is durable in the ledger.
func (ss *Store) removeInstalled(info *Info) error {
	if !ss.HasStream(info) || !ss.isApplied(info) {
		return nil
	}

	// Sync first: if the ledger caught up from the log instead, its state may not be durable yet.
	synced, err := ss.options.Source.Sync()
	if err != nil || synced < info.Covers {
		return err
	}
	return ss.remove(info.Meta.ID + StreamSuffix)
}

// ErrNewer is returned when a local snapshot is superseded by a newer one received from another
// replica. Raft has already deleted its log for the newer snapshot, so publishing the older one
// would look like data loss at the next start.
//
// A race remains for Raft's in-memory snapshot index, which it sets after Publish returns, possibly
// overwriting a newer value. That is harmless: Raft then underreports its log only by entries that
// a majority of other voters has committed, and no candidate can win without those. Requests are
// checked against the snapshot on disk, and the next entry or snapshot corrects the index.
var ErrNewer = errors.New("superseded by a newer snapshot from another replica")

// Publish durably records info as the newest snapshot, and removes the previous one. A redundant
// local snapshot is discarded.
func (ss *Store) Publish(info *Info) error {
	info.Meta.ID = cmp.Or(info.Meta.ID, ss.name(info.Meta.Index, info.Meta.Term))
	ss.publishMu.Lock()
	defer ss.publishMu.Unlock()

	switch newest := cmp.Or(ss.Latest(), &Info{}); {
	case info.Streamed:
		// Keep the higher index, because an older snapshot never rolls the ledger back.
		info.Covers = max(info.Covers, newest.Covers)
		if err := ss.keepStream(info.Meta.ID); err != nil {
			return err
		}
	case newest.Streamed && newest.Meta.Index > info.Meta.Index:
		return ErrNewer
	case newest.Streamed && newest.Meta.Index == info.Meta.Index:
		// Keep the received snapshot: it has the same index, but may contain newer state.
		return nil
	}

	return ss.writeMarker(info)
}

// writeMarker durably records info as the newest snapshot. The caller holds publishMu.
func (ss *Store) writeMarker(info *Info) error {
	err := durable.WriteFile(ss.fs, ss.dir, info.Meta.ID+markerSuffix, info.encode())
	if err != nil {
		return fmt.Errorf("saving snapshot %s: %w", info.Meta.ID, err)
	}
	ss.newest.Store(info)
	return ss.removeOld()
}

// keepStream durably renames a received stream to its final name. The caller must hold publishMu,
// so that removeOld can't delete the file as obsolete.
func (ss *Store) keepStream(id string) error {
	stream := ss.path(id + StreamSuffix)
	err := ss.fs.Rename(stream+durable.TemporarySuffix, stream)
	return errors.Join(err, durable.SyncDir(ss.fs, ss.dir))
}

// removeOld removes everything but the newest snapshot and files that are being written.
func (ss *Store) removeOld() error {
	names, err := ss.fs.List(ss.dir)
	if err != nil {
		return err
	}
	newest := ss.Latest()

	// Sort so that metadata files are deleted before their data files, in case of a crash in
	// between.
	slices.Sort(names)
	for _, name := range names {
		isNewest := newest != nil && strings.HasPrefix(name, newest.Meta.ID+".")
		isMarkerOrStream := strings.HasSuffix(name, markerSuffix) ||
			strings.HasSuffix(name, StreamSuffix)
		if !isMarkerOrStream || isNewest {
			continue
		}
		if err := ss.remove(name); err != nil {
			return err
		}
	}
	return nil
}

// remove removes a file, unless it is gone already.
func (ss *Store) remove(name string) error {
	if err := ss.fs.Remove(ss.path(name)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (ss *Store) path(name string) string { return ss.fs.PathJoin(ss.dir, name) }

// encode serializes the snapshot metadata: the format byte, index, term, covered index, stream size
// (or 0), configuration index and configuration, followed by a CRC-32C.
func (s *Info) encode() []byte {
	dst := []byte{snapshotFormat}
	for _, n := range []uint64{
		s.Meta.Index, s.Meta.Term, s.Covers, uint64(s.Meta.Size), s.Meta.ConfigurationIndex,
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	dst = append(dst, raft.EncodeConfiguration(s.Meta.Configuration)...)
	return codec.AppendChecksum(dst, 0, 0)
}

// decodeSnapshot decodes a snapshot metadata file. It returns an error if the file is corrupt or
// has an unsupported format.
func decodeSnapshot(contents []byte) (*Info, error) {
	body, intact := codec.Verify(0, contents)
	r := codec.Reader{Rest: body}

	// Report an unsupported format only if the checksum is valid. Otherwise the file is corrupt.
	format := r.Byte()
	if len(body) > 0 && intact && format != snapshotFormat {
		return nil, fmt.Errorf("%w (got format %d, expected %d)",
			store.ErrFormat, format, snapshotFormat)
	}

	index := r.Uvarint()
	term := r.Uvarint()
	covers := r.Uvarint()
	size := r.Uvarint()
	configurationIndex := r.Uvarint()
	configuration, ok := raftfix.DecodeConfiguration(r.Rest)
	if !intact || r.Err != nil || !ok {
		return nil, errors.New("the file is damaged")
	}

	return &Info{
		Meta: raft.SnapshotMeta{
			Version:            raft.SnapshotVersionMax,
			Index:              index,
			Term:               term,
			Size:               int64(size),
			Configuration:      configuration,
			ConfigurationIndex: configurationIndex,
		},
		Covers:   covers,
		Streamed: size > 0,
	}, nil
}
