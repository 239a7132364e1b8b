package snapshot

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// advance moves the store's applied index to index and syncs the store.
func advance(s *store.Store, index uint64) {
	s.Advance(index)
	must(s.Sync())
}

// openAt opens a snapshot store for a replica with the given applied index.
func openAt(t *testing.T, index uint64, o Options) *Store {
	t.Helper()
	o.Dir = "snapshots"
	o.Source = must(store.Open(store.Options{Logger: slog.New(slog.DiscardHandler)}))
	t.Cleanup(func() { _ = o.Source.Close() })
	advance(o.Source, index)
	return must(OpenStore(o))
}

// streamAt returns the snapshot stream of a store with the given applied index.
func streamAt(t *testing.T, index uint64) []byte {
	t.Helper()
	var stream bytes.Buffer
	must(WriteStream(openAt(t, index, Options{FS: vfs.NewMem()}).options.Source, &stream))
	return stream.Bytes()
}

// receive stores a stream as the snapshot at index 9, and returns its id.
func receive(t *testing.T, ss *Store, stream []byte) string {
	t.Helper()
	sink := must(ss.Create(raft.SnapshotVersionMax, 9, 1, raft.Configuration{}, 1, nil))
	must(sink.Write(stream))
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	return sink.ID()
}

// install opens and restores a received snapshot, as Raft does.
func install(t *testing.T, ss *Store, id string) {
	t.Helper()
	_, stream, err := ss.Open(id)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(Restore(ss.options.Source, stream), stream.Close()); err != nil {
		t.Fatal(err)
	}
}

func files(ss *Store) []string { return must(ss.fs.List(ss.dir)) }

func TestSendingNeedsNoFile(t *testing.T) {
	ss := openAt(t, 9, Options{FS: vfs.NewMem()})
	if err := ss.Publish(&Info{Meta: raft.SnapshotMeta{Index: 9, Term: 1}, Covers: 9}); err != nil {
		t.Fatal(err)
	}
	meta, stream, err := ss.Open(ss.Latest().Meta.ID)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if names := files(ss); len(names) != 1 {
		t.Errorf("snapshot files = %q, want only the marker", names)
	}

	// The stream reflects the state at the time its size was computed.
	advance(ss.options.Source, 1<<20)
	sent := must(io.ReadAll(stream))
	if !bytes.Equal(sent, streamAt(t, 9)) || meta.Size != int64(len(sent)) {
		t.Errorf("got size %d and stream %x, want the state at index 9 with a matching size",
			meta.Size, sent)
	}
}

// Closing the store waits for all pinned states, so a leaked pin makes this test deadlock.
func TestSendingUnpinsTheState(t *testing.T) {
	for name, send := range map[string]func(*Store) error{
		"the follower installs the stream": func(ss *Store) error {
			_, stream, err := ss.Open(ss.Latest().Meta.ID)
			must(io.Copy(io.Discard, stream))
			return err
		},
		"the follower dies": func(ss *Store) error {
			_, stream, err := ss.Open(ss.Latest().Meta.ID)
			must(stream.Read(make([]byte, 1)))
			return errors.Join(err, stream.Close(), stream.Close())
		},
		"the leader stops": func(ss *Store) error {
			ss.Interrupt()
			if _, _, err := ss.Open(ss.Latest().Meta.ID); !errors.Is(err, context.Canceled) {
				return errors.Join(errors.New("the measuring went on"), err)
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ss := openAt(t, 9, Options{FS: vfs.NewMem()})
				err := ss.Publish(&Info{Meta: raft.SnapshotMeta{Index: 9, Term: 1}, Covers: 9})
				if err := errors.Join(err, send(ss), ss.options.Source.Close()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestInstalledStreamIsRemoved(t *testing.T) {
	ss := openAt(t, 1, Options{FS: vfs.NewMem()})
	id := receive(t, ss, streamAt(t, 9))

	// The stream is kept so that a failed or interrupted install can be retried.
	_, stream, err := ss.Open(id)
	if err := errors.Join(err, stream.Close()); err != nil {
		t.Fatal(err)
	}
	if ss = must(OpenStore(ss.options)); !ss.HasStream(ss.Latest()) {
		t.Fatal("HasStream() before the install = false, want true")
	}

	install(t, ss, id)
	if names := files(ss); len(names) != 1 {
		t.Errorf("snapshot files after the install = %q, want only the marker", names)
	}

	// If this replica becomes leader, it sends its current state.
	advance(ss.options.Source, 12)
	_, stream, err = ss.Open(id)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if covers := must(ReadStreamHeader(stream)); covers != 12 {
		t.Errorf("ReadStreamHeader() = %d, want 12", covers)
	}
}

// TestPlainStream opens a store that contains an uncompressed stream, as written by release 0.5.0.
func TestPlainStream(t *testing.T) {
	for name, applied := range map[string]uint64{"not installed": 1, "installed": 9} {
		t.Run(name, func(t *testing.T) {
			ss := openAt(t, applied, Options{FS: vfs.NewMem()})
			stream := streamAt(t, 9)
			id := receive(t, ss, stream)
			if err := durable.WriteFile(ss.fs, ss.dir, id+StreamSuffix, stream); err != nil {
				t.Fatal(err)
			}

			ss = must(OpenStore(ss.options))
			if applied < 9 {
				install(t, ss, id)
			}
			if names := files(ss); len(names) != 1 || ss.options.Source.Applied() != 9 {
				t.Errorf("Applied() = %d with files %q, want 9 and only the marker",
					ss.options.Source.Applied(), names)
			}
		})
	}
}

// smallDisk simulates a disk with limited capacity for the snapshot directory.
type smallDisk struct {
	vfs.FS
	capacity int64
	peak     int64
}

func (d *smallDisk) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	var used int64
	for _, name := range must(d.List(dir)) {
		used += must(d.Stat(d.PathJoin(dir, name))).Size()
	}
	d.peak = max(d.peak, used)
	return vfs.DiskUsage{AvailBytes: uint64(max(d.capacity-used, 0))}, nil
}

func TestReceiverChecksItsDisk(t *testing.T) {
	const size = 3 * syncBytes
	noise := make([]byte, 1<<20)
	must(rand.NewChaCha8([32]byte{}).Read(noise))

	for _, tt := range []struct {
		name    string
		part    []byte
		reserve uint64
		want    string // error substring; empty for success
	}{
		{"incompressible", noise, 0, "needs about 54 MiB in snapshots, and 16 MiB are free"},
		{"compressible", make([]byte, len(noise)), 0, ""},
		{"only the reserve is free", make([]byte, len(noise)), 2 * syncBytes, "16 MiB are free"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			disk := &smallDisk{FS: vfs.NewMem(), capacity: 2 * syncBytes}
			var reported error
			ss := openAt(t, 1, Options{
				FS: disk, ReserveBytes: tt.reserve, OnReceive: func(err error) { reported = err },
			})
			created := must(ss.Create(raft.SnapshotVersionMax, 9, 1, raft.Configuration{}, 1, nil))
			s := created.(*sink)
			s.SetSize(size)

			var err error
			for written := 0; written < size && err == nil; written += len(tt.part) {
				_, err = s.Write(tt.part)
			}
			if err == nil {
				err = s.Sync()
			}

			isRefused := errors.Is(err, ErrNoSpace) && errors.Is(reported, ErrNoSpace) &&
				strings.Contains(err.Error(), tt.want)
			if tt.want == "" && err != nil || tt.want != "" && !isRefused {
				t.Errorf("write error = %v, OnReceive error = %v, want %q", err, reported, tt.want)
			}
			if err := s.Cancel(); err != nil || len(files(ss)) != 0 || disk.peak >= disk.capacity {
				t.Errorf("Cancel() = %v, files = %q, peak usage = %d, want nil, no files and "+
					"usage below %d", err, files(ss), disk.peak, disk.capacity)
			}
		})
	}
}

func TestProgressIsLoggedAtIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		p := newProgress(slog.New(slog.NewTextHandler(&logged, nil)), "copying", 10*progressStep)
		for range 10 {
			time.Sleep(progressInterval / 5)
			p.add(progressStep)
		}

		text := logged.String()
		if strings.Count(text, "\n") != 2 || !strings.Contains(text, "percent=50") {
			t.Errorf("log = %q, want 2 lines, one with percent=50", text)
		}
	})
}
