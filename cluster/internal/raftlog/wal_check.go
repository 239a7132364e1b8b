package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/store"
)

// errDamagedWAL is returned when synced data in Pebble's write-ahead log (WAL) is corrupt or
// missing.
var errDamagedWAL = errors.New("the Raft log's write-ahead file is damaged")

// Pebble's WAL has one record per commit. Records are split into chunks that don't cross block
// boundaries. A chunk has this layout, with sizes in bytes:
//
//	checksum (4) | length (2) | type (1) | file number (4) | sync offset (8) | data
//
// The checksum is a rotated CRC-32C of everything after the length. Only the newer chunk format has
// the sync offset.
const (
	walBlock = 32 << 10

	// Field offsets within a chunk header, and the header sizes of both formats.
	walLengthAt   = 4
	walTypeAt     = walLengthAt + 2
	walNumberAt   = walTypeAt + 1
	walHeader     = walNumberAt + 4
	walSyncHeader = walHeader + 8

	// Each chunk format has four consecutive type codes: full, first, middle and last.
	walTypesPerFormat = 4
	walMiddle         = 2 // type offset of a middle chunk; lower offsets start a record
	walOldFormat      = 5 // first type code of the format without a sync offset
	walSyncFormat     = 9 // first type code of the format with a sync offset

	walChecksumDelta = 0xa282ead8
)

// checkWAL returns an error if a Pebble WAL file is corrupt anywhere before its last record.
//
// Pebble (v2.1.7) treats a corrupt chunk as the end of the WAL, and silently drops the acknowledged
// writes after it. It always does so in the older chunk format, and within the last blocks in the
// newer format. The Store syncs each record before writing the next, so a crash can only tear the
// last one. A corrupt chunk followed by a valid record is therefore real corruption.
//
// A corrupt last record and a truncated file both look like a torn write, and go undetected. Other
// replicas still have the affected writes, but a single-replica cluster loses them.
func checkWAL(fs vfs.FS, dir string) error {
	// Check the format first, because a newer database may use unknown chunk types.
	if err := store.CheckDatabaseFormat(fs, dir); err != nil {
		return err
	}
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	hasTables, hasLogs := false, false
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			hasTables = true
		}
		if number, isLog := walNumber(name); isLog {
			hasLogs = true
			if err := checkWALFile(fs, fs.PathJoin(dir, name), number); err != nil {
				return err
			}
		}
	}

	// A database with SSTables always has a WAL file, so a missing one means data loss.
	if hasTables && !hasLogs {
		return fmt.Errorf("%w: the .log file is missing from %s", errDamagedWAL, dir)
	}
	return nil
}

// checkWALFile checks one WAL file. number is the file number from its name.
func checkWALFile(fs vfs.FS, path string, number uint32) error {
	contents, err := durable.ReadFile(fs, path)
	if err != nil {
		return err
	}
	if at, damaged := walDamage(contents, number); damaged {
		return fmt.Errorf("%w: %s at byte %d, followed by valid records", errDamagedWAL, path, at)
	}
	return nil
}

// walKeepingFS keeps a database's last .log file until Pebble has created the next file.
//
// While opening a database, Pebble may delete the old WAL before creating the new one. A crash in
// between would leave no WAL, which checkWAL would permanently report as data loss.
type walKeepingFS struct {
	vfs.FS
	dir string

	mu   sync.Mutex
	kept string // path of the file whose deletion was deferred
}

// Remove implements vfs.FS. It defers deleting the last remaining WAL file until removeKept is
// called.
func (f *walKeepingFS) Remove(path string) error {
	if _, isWAL := walNumber(path); !isWAL {
		return f.FS.Remove(path)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	names, err := f.List(f.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, isWAL := walNumber(name); isWAL && name != f.PathBase(path) {
			// This isn't the last WAL file, so delete it now.
			return f.FS.Remove(path)
		}
	}
	f.kept = path
	return nil
}

// removeKept performs the deletion that Remove deferred. Call it after the database is open.
func (f *walKeepingFS) removeKept() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.kept == "" {
		return nil
	}
	return f.FS.Remove(f.kept)
}

// walNumber returns the number in the name of a .log file, and false for any other file.
func walNumber(name string) (number uint32, ok bool) {
	digits, isLog := strings.CutSuffix(filepath.Base(name), ".log")
	n, err := strconv.ParseUint(digits, 10, 32)
	return uint32(n), isLog && err == nil
}

// walDamage returns the offset of a file's first unreadable chunk, and whether a record follows it.
func walDamage(file []byte, number uint32) (at int, damaged bool) {
	for at < len(file) {
		size, _ := walChunk(file, at, number)
		if size == 0 {
			break
		}
		at += size
	}

	// Try every later offset, because a damaged chunk's length can't be trusted.
	for from := at + 1; from+walHeader <= len(file); from++ {
		if binary.LittleEndian.Uint32(file[from+walNumberAt:]) != number {
			continue
		}
		if _, begins := walChunk(file, from, number); begins {
			return at, true
		}
	}
	return at, false
}

// walChunk returns the size of the valid chunk or padding at the given offset, or 0 if there is
// none. It also reports whether the chunk starts a record.
func walChunk(file []byte, at int, number uint32) (size int, begins bool) {
	blockEnd := (at/walBlock + 1) * walBlock
	chunk := file[at:min(len(file), blockEnd)]

	// Skip the zero padding at the end of a block, where no chunk header would fit.
	if len(chunk) < walSyncHeader && len(bytes.Trim(chunk, "\x00")) == 0 {
		return len(chunk), false
	}
	if len(chunk) < walHeader {
		return 0, false
	}

	part, headerBytes, known := walType(chunk[walTypeAt])
	size = headerBytes + int(binary.LittleEndian.Uint16(chunk[walLengthAt:]))
	if !known || size > len(chunk) {
		return 0, false
	}

	// Pebble recycles WAL files, so a chunk with a different file number is stale data.
	if binary.LittleEndian.Uint32(chunk[walNumberAt:]) != number {
		return 0, false
	}

	sum := crc32.Checksum(chunk[walTypeAt:size], codec.Castagnoli)
	if (sum>>15|sum<<17)+walChecksumDelta != binary.LittleEndian.Uint32(chunk) {
		return 0, false
	}
	return size, part < walMiddle
}

// walType decodes a chunk type into its position (full, first, middle or last) and header size.
// known is false for an unrecognized type.
func walType(chunkType byte) (part, headerBytes int, known bool) {
	switch t := int(chunkType); {
	case t >= walOldFormat && t < walOldFormat+walTypesPerFormat:
		return t - walOldFormat, walHeader, true
	case t >= walSyncFormat && t < walSyncFormat+walTypesPerFormat:
		return t - walSyncFormat, walSyncHeader, true
	default:
		return 0, 0, false
	}
}
