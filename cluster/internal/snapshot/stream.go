package snapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// New returns a snapshot of the state up to the applied index.
func New(s *store.Store) raft.FSMSnapshot { return &marker{store: s, covers: s.Applied()} }

// marker implements raft.FSMSnapshot. It records only an index, because the state is already in the
// ledger and just needs to be synced.
//
// The snapshot includes no state hash, which would detect divergence but require a full scan each
// time. Tests compare store.StateHash instead, and streamed snapshots have their own checksums.
type marker struct {
	store  *store.Store
	covers uint64 // the applied index when the snapshot was taken
}

// Persist implements raft.FSMSnapshot. Entries continue to be applied while it runs. Raft truncates
// the log only after it returns.
func (m *marker) Persist(s raft.SnapshotSink) error {
	own, ok := s.(*sink)
	if !ok {
		return fmt.Errorf("unexpected snapshot sink type %T", s)
	}

	synced, err := m.store.Sync()
	if err != nil {
		return fmt.Errorf("syncing the ledger: %w", err)
	}
	if synced < m.covers {
		return fmt.Errorf("the ledger is synced only up to index %d, but the snapshot covers %d",
			synced, m.covers)
	}

	own.info.Covers = m.covers
	return own.Close()
}

func (m *marker) Release() {}

// A snapshot stream consists of a header followed by the store's data. The header holds the last
// log index included in the state. That index is at least the Raft snapshot's, and often higher,
// because the state is read when the stream is built. The receiver skips entries up to that index.
//
//	magic: 8 bytes
//	covers: 8 bytes, big-endian
//	crc32c of both: 4 bytes, big-endian
//
// The last byte of the magic is the format version.
const (
	streamMagicPrefix = "cnsntd\x00"
	streamMagic       = streamMagicPrefix + "\x01"
	HeaderBytes       = len(streamMagic) + 8 + 4 // size of a snapshot stream's header
)

// errStream is returned for an invalid or corrupt snapshot stream.
var errStream = errors.New("invalid or damaged snapshot stream")

func encodeStreamHeader(magic string, covers uint64) []byte {
	head := binary.BigEndian.AppendUint64([]byte(magic), covers)
	return binary.BigEndian.AppendUint32(head, crc32.Checksum(head, codec.Castagnoli))
}

// ReadStreamHeader returns the index that a stream covers.
func ReadStreamHeader(r io.Reader) (covers uint64, err error) {
	head := make([]byte, HeaderBytes)
	if _, err := io.ReadFull(r, head); err != nil {
		return 0, fmt.Errorf("%w: %w", errStream, err)
	}

	magic := string(head[:len(streamMagic)])
	covers = binary.BigEndian.Uint64(head[len(streamMagic):])
	checksumMatches := bytes.Equal(head, encodeStreamHeader(magic, covers))
	switch {
	case !strings.HasPrefix(magic, streamMagicPrefix), !checksumMatches:
		return 0, errStream
	case magic != streamMagic:
		return 0, fmt.Errorf("%w (the snapshot's stream begins with %q, but this version reads %q)",
			store.ErrFormat, magic, streamMagic)
	}
	return covers, nil
}

// WriteStream writes the current state of the store, and returns the index that it covers.
func WriteStream(s *store.Store, w io.Writer) (covers uint64, err error) {
	snapshot, err := s.Snapshot()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, snapshot.Close()) }()

	return snapshot.Index(), writeState(snapshot, w)
}

// writeState writes a pinned state to w as a snapshot stream.
func writeState(state *store.Snapshot, w io.Writer) error {
	if _, err := w.Write(encodeStreamHeader(streamMagic, state.Index())); err != nil {
		return err
	}
	_, err := state.WriteTo(w)
	return err
}

// Restore replaces the store's state with a snapshot stream. It does nothing if the store is
// already at least as new: Raft may deliver a snapshot late, and rolling back would invalidate
// freshness proofs.
func Restore(s *store.Store, stream io.Reader) error {
	covers, err := ReadStreamHeader(stream)
	if err != nil {
		return err
	}
	if s.Applied() >= covers {
		return nil
	}

	if err := s.Restore(stream); err != nil {
		return err
	}
	if applied := s.Applied(); applied != covers {
		return fmt.Errorf("the restored state is at index %d instead of %d: %w",
			applied, covers, errStream)
	}
	return nil
}
