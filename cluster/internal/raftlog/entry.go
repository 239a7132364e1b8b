package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/codec"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// ErrDamaged is returned for an entry of the log that differs from the entry that was written.
// Continuing after it would make replicas differ.
var ErrDamaged = errors.New("the log is damaged")

// An entry of the log on disk is
//
//	version, type: a byte each
//	term: uvarint
//	appended at: varint, nanoseconds since 1970, 0 for unknown
//	length of the extensions: uvarint
//	extensions, data
//	crc32c, little-endian, over the index (8 bytes, big-endian) and all the above
//
// Pebble checks its blocks. This checksum also detects damage in memory on the way there, and an
// entry under the index of another entry.
const entryVersion = 1

func appendEntry(dst []byte, entry *raft.Log) []byte {
	var appendedAt int64
	if !entry.AppendedAt.IsZero() {
		appendedAt = entry.AppendedAt.UnixNano()
	}

	start := len(dst)
	dst = append(dst, entryVersion, byte(entry.Type))
	dst = binary.AppendUvarint(dst, entry.Term)
	dst = binary.AppendVarint(dst, appendedAt)
	dst = binary.AppendUvarint(dst, uint64(len(entry.Extensions)))
	dst = append(dst, entry.Extensions...)
	dst = append(dst, entry.Data...)
	return codec.AppendChecksum(dst, start, entry.Index)
}

// decodeEntry decodes the entry of an index. Its data and extensions share the memory of encoded.
func decodeEntry(index uint64, encoded []byte, entry *raft.Log) error {
	body, ok := codec.Verify(index, encoded)
	if !ok {
		return fmt.Errorf("entry %d fails its checksum: %w", index, ErrDamaged)
	}
	// The version is checked first, because another version may have other fields.
	if len(body) > 0 && body[0] != entryVersion {
		return fmt.Errorf("%w (entry %d of the log has format %d, and this version reads %d)",
			store.ErrFormat, index, body[0], entryVersion)
	}

	r := codec.Reader{Rest: body}
	r.Byte() // the version
	kind := r.Byte()
	term := r.Uvarint()
	appendedAt := r.Varint()
	extensions := r.Take(r.Uvarint())
	if r.Short {
		return fmt.Errorf("entry %d ends too early: %w", index, ErrDamaged)
	}

	// Empty fields keep their zero values, as in the entry that Raft has stored.
	*entry = raft.Log{Index: index, Term: term, Type: raft.LogType(kind)}
	if len(extensions) > 0 {
		entry.Extensions = extensions
	}
	if len(r.Rest) > 0 {
		entry.Data = r.Rest
	}
	if appendedAt != 0 {
		entry.AppendedAt = time.Unix(0, appendedAt)
	}
	return nil
}
