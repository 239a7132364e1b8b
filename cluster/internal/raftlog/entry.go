package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/zstd"
)

// ErrDamaged is returned for a corrupt log entry. It is fatal, because continuing would make the
// replicas diverge.
var ErrDamaged = errors.New("the log is damaged")

// The on-disk format of a log entry is:
//
//	version, type: a byte each
//	term: uvarint
//	appended at: varint, nanoseconds since 1970, 0 for unknown
//	length of the extensions: uvarint
//	extensions, data
//	crc32c, little-endian, over the index (8 bytes, big-endian) and all the above
//
// Pebble checksums its blocks. This checksum also detects corruption in memory before the write,
// and an entry stored under the wrong index.
const entryVersion = 1

// compressedVersion is the version of an entry whose data is a zstd frame.
const compressedVersion = 0x80 | entryVersion

// maxDecodedBytes limits the decompressed size of an entry. Real entries are far smaller.
const maxDecodedBytes = 256 << 20

// entryEncoder encodes log entries, and compresses those that carry backup data for a restore.
// Those entries stay in the log until the restore ends, and with only Pebble's Snappy compression
// they would take as much space as the ledger.
//
// Enabling zstd in Pebble instead would recompress them in every compaction, and slow down ordinary
// entries.
type entryEncoder struct {
	mu   sync.Mutex
	zstd *zstd.Encoder // created on first use
}

func (e *entryEncoder) append(dst []byte, entry *raft.Log) ([]byte, error) {
	_, isPiece := store.LargePieceRules(entry.Data)
	if entry.Type != raft.LogCommand || !isPiece {
		return appendEntry(dst, entry), nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	if e.zstd == nil {
		// zstd's CRC is off, because the entry already has a checksum.
		encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest),
			zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20), zstd.WithEncoderCRC(false))
		if err != nil {
			return nil, err
		}
		e.zstd = encoder
	}

	start := len(dst)
	dst = appendEntryHeader(dst, compressedVersion, entry)
	dst = e.zstd.EncodeAll(entry.Data, dst)
	return codec.AppendChecksum(dst, start, entry.Index), nil
}

// appendEntry appends an entry without compressing it.
func appendEntry(dst []byte, entry *raft.Log) []byte {
	start := len(dst)
	dst = appendEntryHeader(dst, entryVersion, entry)
	dst = append(dst, entry.Data...)
	return codec.AppendChecksum(dst, start, entry.Index)
}

// appendEntryHeader appends the fields before an entry's data.
func appendEntryHeader(dst []byte, version byte, entry *raft.Log) []byte {
	var appendedAt int64
	if !entry.AppendedAt.IsZero() {
		appendedAt = entry.AppendedAt.UnixNano()
	}

	dst = append(dst, version, byte(entry.Type))
	dst = binary.AppendUvarint(dst, entry.Term)
	dst = binary.AppendVarint(dst, appendedAt)
	dst = binary.AppendUvarint(dst, uint64(len(entry.Extensions)))
	return append(dst, entry.Extensions...)
}

// decodeEntry decodes the entry stored at index. Its fields may alias encoded.
func decodeEntry(index uint64, encoded []byte, entry *raft.Log) error {
	body, ok := codec.Verify(index, encoded)
	if !ok {
		return fmt.Errorf("checksum mismatch in entry %d: %w", index, ErrDamaged)
	}
	// Check the version first, because the remaining fields depend on it.
	if len(body) > 0 && body[0] != entryVersion && body[0] != compressedVersion {
		return fmt.Errorf("%w (entry %d of the log has format %d, but this version reads %d)",
			store.ErrFormat, index, body[0], entryVersion)
	}

	r := codec.Reader{Rest: body}
	version := r.Byte()
	kind := r.Byte()
	term := r.Uvarint()
	appendedAt := r.Varint()
	extensions := r.Take(r.Uvarint())
	if r.Err != nil {
		return fmt.Errorf("entry %d is truncated: %w", index, ErrDamaged)
	}

	data := r.Rest
	if version == compressedVersion {
		var err error
		if data, err = decompress(data); err != nil {
			return fmt.Errorf("entry %d can't be decompressed: %w: %w", index, err, ErrDamaged)
		}
	}

	// Leave empty fields at their zero values, so that entries round-trip exactly.
	*entry = raft.Log{Index: index, Term: term, Type: raft.LogType(kind)}
	if len(extensions) > 0 {
		entry.Extensions = extensions
	}
	if len(data) > 0 {
		entry.Data = data
	}
	if appendedAt != 0 {
		entry.AppendedAt = time.Unix(0, appendedAt)
	}
	return nil
}

// decompress returns the content of a zstd frame.
func decompress(frame []byte) ([]byte, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(maxDecodedBytes))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	return decoder.DecodeAll(frame, nil)
}
