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

// ErrDamaged is returned for an entry of the log that differs from the one written. Continuing
// after it would make replicas differ.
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
// entry under another one's index.
const entryVersion = 1

func appendEntry(dst []byte, l *raft.Log) []byte {
	start := len(dst)
	dst = append(dst, entryVersion, byte(l.Type))
	dst = binary.AppendUvarint(dst, l.Term)
	var at int64
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	dst = binary.AppendVarint(dst, at)
	dst = binary.AppendUvarint(dst, uint64(len(l.Extensions)))
	dst = append(dst, l.Extensions...)
	dst = append(dst, l.Data...)
	return codec.AppendChecksum(dst, start, l.Index)
}

// decodeEntry decodes the entry of an index into l, whose data and extensions share entry's memory.
func decodeEntry(index uint64, entry []byte, l *raft.Log) error {
	body, ok := codec.Verify(index, entry)
	if !ok {
		return fmt.Errorf("entry %d fails its checksum: %w", index, ErrDamaged)
	}
	if len(body) > 0 && body[0] != entryVersion { // another version may have other fields
		return fmt.Errorf("%w (entry %d of the log has format %d, and this version reads %d)",
			store.ErrFormat, index, body[0], entryVersion)
	}
	r := codec.Reader{Rest: body}
	_, kind := r.Byte(), r.Byte()
	term, at, extensions := r.Uvarint(), r.Varint(), r.Take(r.Uvarint())
	if r.Short {
		return fmt.Errorf("entry %d ends too early: %w", index, ErrDamaged)
	}
	*l = raft.Log{Index: index, Term: term, Type: raft.LogType(kind)}
	if len(extensions) > 0 {
		l.Extensions = extensions
	}
	if len(r.Rest) > 0 {
		l.Data = r.Rest
	}
	if at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	return nil
}
