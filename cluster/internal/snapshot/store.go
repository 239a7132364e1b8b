// Package snapshot stores the snapshots of a replica, and sends its state to others.
package snapshot

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/codec"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// StreamSuffix ends the names of files with the stream of a snapshot from another replica.
const StreamSuffix = ".state"

const (
	markerSuffix   = ".snapshot" // Raft's metadata of a snapshot
	snapshotFormat = 1
)

// Store keeps the newest snapshot. It implements raft.SnapshotStore.
//
// A snapshot taken by this replica is only a marker; its stream is built when a follower needs it.
// A snapshot from another replica is kept as a stream beside its marker, until the next snapshot.
type Store struct {
	fs      vfs.FS
	dir     string
	options Options

	publishMu sync.Mutex           // held while a snapshot becomes the newest
	newest    atomic.Pointer[Info] // nil for none
	created   atomic.Int64         // number of streams and snapshots so far, for unique names
}

// Info is the contents of a marker.
type Info struct {
	Meta     raft.SnapshotMeta
	Covers   uint64 // the store's index that was durable, or is in the stream if that is higher
	Streamed bool   // received from another replica
}

// Options configure a Store.
type Options struct {
	FS     vfs.FS
	Dir    string
	Source *store.Store // the state that is sent to other replicas
	// RetainLog keeps the log after an index for a receiver; nil in tests of snapshots alone.
	RetainLog func(index uint64) (release func())
	// OnBuild is called after each stream that was built for another replica; nil for none.
	OnBuild func(took time.Duration, bytes int64)
}

// OpenStore opens or creates the snapshots in a directory.
func OpenStore(o Options) (*Store, error) {
	fs, dir := o.FS, o.Dir
	if err := durable.MakeDir(fs, dir, 0o750); err != nil {
		return nil, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	ss := &Store{fs: fs, dir: dir, options: o}
	for _, name := range names {
		if strings.HasSuffix(name, durable.TemporarySuffix) { // left by a crash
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
	err = ss.removeOld()
	return ss, err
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
			return nil, fmt.Errorf("the snapshot %s %w", path, err)
		}

		info.Meta.ID = id
		if newest == nil || newest.olderThan(info) {
			newest = info
		}
	}
	return newest, nil
}

// olderThan reports whether another snapshot is newer: at a later index, or at the same with more.
func (s *Info) olderThan(other *Info) bool {
	a, b := s.Meta, other.Meta
	return a.Index < b.Index || a.Index == b.Index && s.Covers < other.Covers
}

// Create implements raft.SnapshotStore.
func (ss *Store) Create(
	version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshots of version %d aren't supported", version)
	}
	return &sink{store: ss, info: Info{Meta: raft.SnapshotMeta{
		Version: version, ID: ss.name(index, term), Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex,
	}}}, nil
}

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

// Open implements raft.SnapshotStore. The log is kept from the snapshot's last entry on, until the
// stream has been sent.
func (ss *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	release := func() {}
	if info := ss.Latest(); info != nil && ss.options.RetainLog != nil {
		// Raft reads the snapshot's last entry before it sends the next one.
		release = ss.options.RetainLog(info.Meta.Index - 1)
	}
	info := ss.Latest()
	if info == nil || info.Meta.ID != id {
		release()
		return nil, nil, fmt.Errorf("snapshot %s is gone", id)
	}
	meta, path := info.Meta, ss.path(id+StreamSuffix)
	remove := func() error { return nil }
	var err error
	if !info.Streamed {
		path = ss.path(ss.name(meta.Index, meta.Term) + StreamSuffix + durable.TemporarySuffix)
		remove = func() error { return ss.fs.Remove(path) }
		meta.Size, err = ss.buildStream(path, info.Covers)
	}
	var f vfs.File
	if err == nil {
		f, err = ss.fs.Open(path)
	}
	if err != nil {
		release()
		return nil, nil, errors.Join(err, remove())
	}
	return &meta, &openedStream{f, sync.OnceValue(func() error {
		defer release()
		return errors.Join(f.Close(), remove())
	})}, nil
}

// openedStream is a stream that is being sent. Close may be called again.
type openedStream struct {
	vfs.File
	close func() error
}

func (s *openedStream) Close() error { return s.close() }

// buildStream writes the stream of a snapshot that is only a marker to a file, because Raft needs
// the exact size in advance. The stream covers at least as much as the marker.
func (ss *Store) buildStream(path string, covered uint64) (size int64, err error) {
	f, err := ss.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, err
	}
	began := time.Now()
	covers, err := WriteStream(ss.options.Source, &durable.Writer{File: f})
	if err == nil && covers < covered {
		err = fmt.Errorf("the state is at index %d, but its snapshot at %d", covers, covered)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return 0, err
	}
	written, err := ss.fs.Stat(path)
	if err != nil {
		return 0, err
	}
	if ss.options.OnBuild != nil {
		ss.options.OnBuild(time.Since(began), written.Size())
	}
	return written.Size(), nil
}

// ErrNewer is returned for a snapshot taken by this replica if a newer one came from
// another replica meanwhile. Raft has removed its log for the newer one, so the older one mustn't
// replace it: the next start would take the log for lost.
//
// That orders the markers, but not the index that Raft keeps in memory. Raft sets it after Publish
// has returned, so a snapshot that is received in between can be overwritten by the older index.
// This loses nothing. Raft then understates its log, but only by entries that a majority of other
// voters has committed, and no candidate wins without these. Requests are compared with the marker,
// and the next entry or snapshot corrects the index.
var ErrNewer = errors.New("a newer snapshot came from another replica meanwhile")

// Publish makes a snapshot the newest, durably, and removes the one before. A snapshot taken by
// this replica is dropped if it has nothing new.
func (ss *Store) Publish(info *Info) error {
	info.Meta.ID = cmp.Or(info.Meta.ID, ss.name(info.Meta.Index, info.Meta.Term))
	ss.publishMu.Lock()
	defer ss.publishMu.Unlock()
	switch newest := cmp.Or(ss.Latest(), &Info{}); {
	case info.Streamed: // under the lock, or removeOld would take the stream for an old one
		info.Covers = max(info.Covers, newest.Covers) // the ledger doesn't go back
		stream := ss.path(info.Meta.ID + StreamSuffix)
		err := ss.fs.Rename(stream+durable.TemporarySuffix, stream)
		if err := errors.Join(err, durable.SyncDir(ss.fs, ss.dir)); err != nil {
			return err
		}
	case newest.Streamed && newest.Meta.Index > info.Meta.Index:
		return ErrNewer
	case newest.Streamed && newest.Meta.Index == info.Meta.Index:
		return nil
	}
	if err := durable.WriteFile(
		ss.fs, ss.dir, info.Meta.ID+markerSuffix, info.encode(),
	); err != nil {
		return fmt.Errorf("keeping snapshot %s: %w", info.Meta.ID, err)
	}
	ss.newest.Store(info)
	return ss.removeOld()
}

// removeOld removes everything but the newest snapshot and files that are being written.
func (ss *Store) removeOld() error {
	names, err := ss.fs.List(ss.dir)
	if err != nil {
		return err
	}
	newest := ss.Latest()
	slices.Sort(names) // a marker before its stream
	for _, name := range names {
		isNewest := newest != nil && strings.HasPrefix(name, newest.Meta.ID+".")
		isMarkerOrStream := strings.HasSuffix(name, markerSuffix) ||
			strings.HasSuffix(name, StreamSuffix)
		if !isMarkerOrStream || isNewest {
			continue
		}
		if err := ss.fs.Remove(ss.path(name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (ss *Store) path(name string) string { return ss.fs.PathJoin(ss.dir, name) }

// encode returns the contents of a marker: format, index, term, covered index, the stream's size or
// 0, the configuration's index and the configuration; then crc32c.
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

// decodeSnapshot returns an error if another version of consentd wrote a marker, or it is damaged.
func decodeSnapshot(contents []byte) (*Info, error) {
	body, whole := codec.Verify(0, contents)
	r := codec.Reader{Rest: body}
	format := r.Byte()
	if len(body) > 0 && whole && format != snapshotFormat {
		return nil, fmt.Errorf("can't be read: %w (it has form %d, and this version reads %d)",
			store.ErrFormat, format, snapshotFormat)
	}
	index, term, covers, size := r.Uvarint(), r.Uvarint(), r.Uvarint(), r.Uvarint()
	configurationIndex := r.Uvarint()
	configuration, ok := raftfix.DecodeConfiguration(r.Rest)
	if !whole || r.Short || !ok {
		return nil, errors.New("is damaged")
	}
	return &Info{
		Meta: raft.SnapshotMeta{
			Version: raft.SnapshotVersionMax, Index: index, Term: term, Size: int64(size),
			Configuration: configuration, ConfigurationIndex: configurationIndex,
		},
		Covers: covers, Streamed: size > 0,
	}, nil
}
