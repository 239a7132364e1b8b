package snapshot

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/store"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

func TestSnapshotMarkerRoundTrip(t *testing.T) {
	want := &Info{
		Meta: raft.SnapshotMeta{
			Version: raft.SnapshotVersionMax, Index: 70_000, Term: 3, Size: 12,
			ConfigurationIndex: 5,
			Configuration: raft.Configuration{
				Servers: []raft.Server{{ID: "a", Address: "b", Suffrage: raft.Nonvoter}},
			},
		},
		Covers: 70_001, Streamed: true,
	}
	got, err := decodeSnapshot(want.encode())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("decodeSnapshot() mismatch (-want +got):\n%s", diff)
	}
}

// FuzzDecodeSnapshot round-trips a snapshot marker, then truncates it and appends arbitrary data.
// It recomputes the checksum so that the input reaches the decoder.
func FuzzDecodeSnapshot(f *testing.F) {
	f.Add(uint64(1), uint64(1), uint64(2), uint64(0), uint64(1), "a", uint(7), "\x81")
	f.Add(uint64(1)<<63, uint64(1)<<40, uint64(0), uint64(1)<<62, uint64(127), "", uint(0), "")
	f.Fuzz(func(t *testing.T, index, term, covers, size, configurationIndex uint64, id string,
		cut uint, tail string) {
		want := &Info{Covers: covers, Streamed: size > 0, Meta: raft.SnapshotMeta{
			Version: raft.SnapshotVersionMax, Index: index, Term: term, Size: int64(size),
			ConfigurationIndex: configurationIndex,
			Configuration: raft.Configuration{
				Servers: []raft.Server{{ID: raft.ServerID(id), Address: "b"}},
			},
		}}
		sealed := want.encode()
		got, err := decodeSnapshot(sealed)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("decodeSnapshot() error = %v, mismatch (-want +got):\n%s", err, diff)
		}
		cut %= uint(len(sealed) - 4)
		body := append(bytes.Clone(sealed[:cut]), tail...)
		if got, err := decodeSnapshot(
			codec.AppendChecksum(body, 0, 0),
		); err == nil && tail == "" {
			t.Errorf("decodeSnapshot(first %d of %d bytes) = %+v, want an error",
				cut, len(sealed)-4, got)
		}
	})
}

// Crash recovery reads the stream of a received snapshot, so a newer format must be distinguishable
// from corruption.
func TestNewerStreamVersionReturnsErrFormat(t *testing.T) {
	newer := encodeStreamHeader(streamMagicPrefix+"\x02", 5)
	if _, err := ReadStreamHeader(bytes.NewReader(newer)); !errors.Is(err, store.ErrFormat) {
		t.Errorf("ReadStreamHeader(newer version) = %v, want %v", err, store.ErrFormat)
	}
	newer[len(streamMagic)+3] ^= 1
	if _, err := ReadStreamHeader(bytes.NewReader(newer)); !errors.Is(err, errStream) {
		t.Errorf("ReadStreamHeader(corrupt header) = %v, want %v", err, errStream)
	}
}

// A crash may leave two snapshot markers on disk. If their indexes are equal, the snapshot that
// covers more entries is newer.
func TestOlderThan(t *testing.T) {
	marker := func(index, covers uint64) *Info {
		return &Info{Meta: raft.SnapshotMeta{Index: index}, Covers: covers}
	}
	for _, tt := range []struct {
		a, b *Info
		want bool
	}{
		{marker(8, 8), marker(9, 9), true},
		{marker(8, 10), marker(9, 9), true},
		{marker(9, 9), marker(8, 10), false},
		{marker(9, 9), marker(9, 10), true},
		{marker(9, 10), marker(9, 9), false},
		{marker(9, 9), marker(9, 9), false},
	} {
		if got := tt.a.olderThan(tt.b); got != tt.want {
			t.Errorf("marker(%d, %d).olderThan(marker(%d, %d)) = %t, want %t",
				tt.a.Meta.Index, tt.a.Covers, tt.b.Meta.Index, tt.b.Covers, got, tt.want)
		}
	}
}

// A failed Open must release its hold on the log, because the snapshot won't be sent.
func TestFailedOpenReleasesLog(t *testing.T) {
	held := 0
	s, err := OpenStore(Options{
		FS: vfs.NewMem(), Dir: "snapshots",
		RetainLog: func(uint64) func() { held++; return func() { held-- } },
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Publish(&Info{Meta: raft.SnapshotMeta{Index: 5, Term: 1}, Covers: 5}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.Open("9-1-1"); err == nil || held != 0 {
		t.Errorf("Open(missing snapshot) = %v with %d holds on the log, want an error and none",
			err, held)
	}
}

// TestDamagedMarker flips a bit in each byte of a marker.
func TestDamagedMarker(t *testing.T) {
	contents := (&Info{Meta: raft.SnapshotMeta{Index: 70_000, Term: 3}, Covers: 70_001}).encode()
	for at := range contents {
		contents[at] ^= 0x20
		if _, err := decodeSnapshot(contents); err == nil {
			t.Errorf("decodeSnapshot() with byte %d corrupted succeeded, want an error", at)
		}
		contents[at] ^= 0x20
	}
}

// TestLocalSnapshotDuringReceive publishes a local snapshot at each file operation involved in
// storing a received snapshot. The received stream must never be deleted.
func TestLocalSnapshotDuringReceive(t *testing.T) {
	source, err := store.Open(store.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = source.Close() })
	left := 0 // file operations left before the local snapshot
	for at := 1; left <= 0; at++ {
		var s *Store
		disk := vfs.NewMem()
		fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
			if left--; left != 0 || !s.publishMu.TryLock() { // Publish would block on the lock.
				return nil
			}
			s.publishMu.Unlock()
			return s.Publish(&Info{Meta: raft.SnapshotMeta{Index: 5, Term: 1}})
		}))
		if s, err = OpenStore(Options{FS: fs, Dir: "snapshots"}); err != nil {
			t.Fatal(err)
		}
		received, err := s.Create(raft.SnapshotVersionMax, 9, 1, raft.Configuration{}, 1, nil)
		if err == nil {
			_, err = WriteStream(source, received)
		}
		left = at
		if err := errors.Join(err, received.Close()); err != nil {
			t.Errorf("local snapshot at operation %d: failed to store the received snapshot: %v",
				at, err)
		} else if _, err := disk.Stat(s.path(received.ID() + StreamSuffix)); err != nil {
			t.Errorf("local snapshot at operation %d: Stat(received stream) = %v, want nil",
				at, err)
		}
	}
}

// If a second snapshot covers fewer entries than the first, the ledger stays at the higher index.
// The marker must keep that index, or a restart would treat the entries in between as lost.
func TestSecondStreamCoversLess(t *testing.T) {
	fs := vfs.NewMem()
	s, err := OpenStore(Options{FS: fs, Dir: "snapshots"})
	for _, info := range []*Info{
		{Meta: raft.SnapshotMeta{ID: "a", Index: 9, Size: 1}, Covers: 18, Streamed: true},
		{Meta: raft.SnapshotMeta{ID: "b", Index: 12, Size: 1}, Covers: 12, Streamed: true},
	} {
		if err != nil {
			t.Fatal(err)
		}
		stream := info.Meta.ID + StreamSuffix + durable.TemporarySuffix
		err = errors.Join(durable.WriteFile(fs, "snapshots", stream, nil), s.Publish(info))
	}
	if got := s.Latest(); err != nil || got.Meta.Index != 12 || got.Covers != 18 {
		t.Errorf("Latest() = %+v (err = %v), want Index 12 and Covers 18", got, err)
	}
}
