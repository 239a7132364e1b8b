package raftlog

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// entryWith returns an entry that contains a small command followed by the given command.
func entryWith(index uint64, command store.Command) *raft.Log {
	small := store.Command{Member: &store.MemberCommand{ID: "n1"}}
	times := store.EntryTimes{Stamp: event.MinTime, Now: event.MinTime, DueBy: event.MinTime}
	data := store.EncodeClockedEntry(times, "test", []store.Command{small, command})
	return &raft.Log{Index: index, Term: 2, Data: data}
}

func largePiece() store.Command {
	piece := bytes.Repeat([]byte("a backup "), 10_000)
	restore := &store.RestoreCommand{Epoch: 1, Piece: piece}
	return store.Command{Rules: version.NewestRules, Restore: restore}
}

func TestOnlyPiecesAreCompressed(t *testing.T) {
	refold := store.Command{Rules: version.LinkedReplayRules}
	refold.Refold = &store.RefoldCommand{Subjects: make([]store.Key, 5000)}
	for name, tt := range map[string]struct {
		command      store.Command
		isCompressed bool
	}{
		"a piece":               {largePiece(), true},
		"another large command": {refold, false},
	} {
		s := openTestLog(t, vfs.NewMem())
		want := entryWith(1, tt.command)
		if err := s.StoreLog(want); err != nil {
			t.Fatal(err)
		}
		stored, err := s.get(entryKey(1))
		if err != nil {
			t.Fatal(err)
		}

		isSmall := len(stored) < len(want.Data)/10
		isPlain := bytes.Equal(stored, appendEntry(nil, want))
		if isSmall != tt.isCompressed || isPlain == tt.isCompressed {
			t.Errorf("%s: %d bytes stored as %d: small = %t, encoded = %t, want both %t",
				name, len(want.Data), len(stored), isSmall, !isPlain, tt.isCompressed)
		}
		got := new(raft.Log)
		if err := decodeEntry(1, stored, got); err != nil || !cmp.Equal(want, got) {
			t.Errorf("%s: decodeEntry() did not return the original entry (err = %v)", name, err)
		}
	}
}

// FuzzCompressedEntry round-trips arbitrary data through the encoder. It also decodes the raw data
// as a compressed entry.
func FuzzCompressedEntry(f *testing.F) {
	f.Add(entryWith(1, largePiece()).Data)
	f.Add(bytes.Repeat([]byte{3, 0xff}, 20_000))
	f.Add([]byte{0x28, 0xb5, 0x2f, 0xfd})
	var encoder entryEncoder
	f.Fuzz(func(t *testing.T, data []byte) {
		var got raft.Log
		entry := &raft.Log{Index: 1, Data: data}
		encoded, err := encoder.append(nil, entry)
		if err := errors.Join(err, decodeEntry(1, encoded, &got)); err != nil ||
			!bytes.Equal(got.Data, data) {
			t.Errorf("round trip of %d bytes = %d bytes, %v, want the original data",
				len(data), len(got.Data), err)
		}

		framed := append(appendEntryHeader(nil, compressedVersion, entry), data...)
		err = decodeEntry(1, codec.AppendChecksum(framed, 0, 1), &got)
		if err != nil && !errors.Is(err, ErrDamaged) {
			t.Errorf("decodeEntry(arbitrary compressed data) = %v, want nil or %v", err, ErrDamaged)
		}
	})
}

func TestReclaim(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	s.options.Retention.MaxBytes = DefaultRetention
	for index := uint64(1); index <= 10; index++ {
		if err := s.StoreLog(&raft.Log{Index: index}); err != nil {
			t.Fatal(err)
		}
	}

	for _, tt := range []struct{ before, first uint64 }{{0, 1}, {5, 5}, {3, 5}, {99, 10}} {
		if err := s.Reclaim(tt.before); err != nil {
			t.Fatal(err)
		}
		if first, last := s.Bounds(); first != tt.first || last != 10 {
			t.Errorf("Bounds() after Reclaim(%d) = %d, %d, want %d, 10",
				tt.before, first, last, tt.first)
		}
	}
}
