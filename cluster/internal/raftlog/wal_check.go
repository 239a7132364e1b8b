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
	"github.com/consentd/consentd/cluster/internal/codec"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/store"
)

// errDamagedWAL is returned for a file of the log's database that contains synced data which can't
// be read any more.
var errDamagedWAL = errors.New("the log's newest writes are damaged")

// Pebble first writes to its own log, one record for each commit, split into chunks that don't
// cross blocks:
//
//	crc32c, rotated, over all from the type on: 4 bytes | length: 2 | type: 1
//	| number of the file: 4 | in newer types, synced up to: 8 | data
const (
	walBlock = 32 << 10

	// The offsets of the fields in a chunk's header, and the sizes of both forms of the header.
	walLengthAt   = 4
	walTypeAt     = walLengthAt + 2
	walNumberAt   = walTypeAt + 1
	walHeader     = walNumberAt + 4
	walSyncHeader = walHeader + 8

	// Each format has four consecutive types: a whole record, and its first, middle and last part.
	walTypesPerFormat = 4
	walMiddle         = 2 // the types below this type begin a record
	walOldFormat      = 5 // the first type of the format without "synced up to"
	walSyncFormat     = 9 // the first type of the format with that field

	walChecksumDelta = 0xa282ead8
)

// checkWAL returns an error if a file of Pebble's log has been damaged before its end.
//
// Pebble itself takes a damaged chunk for the end of the log, and drops everything after it without
// an error: always in its older chunk format, and within the last blocks in the newer format
// (v2.1.7; the offsets that should reveal the damage lag behind). The dropped writes were
// acknowledged. The log store knows more than Pebble: it commits one record at a time and waits for
// the disk, so a crash can only tear the last record. A damaged chunk with the beginning of a
// record after it is therefore no torn end. Two cases can't be distinguished from a torn end:
// damage to the very last record, and a file that was cut off. Both lose the last writes that this
// replica has acknowledged. Other replicas have them, but a single-replica cluster has lost them.
func checkWAL(fs vfs.FS, dir string) error {
	// A newer database may have other chunks.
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

	// A database with tables always has a log file, unless that was lost.
	if hasTables && !hasLogs {
		return fmt.Errorf("%w: the .log file is missing from %s", errDamagedWAL, dir)
	}
	return nil
}

// checkWALFile is checkWAL for the file with a number.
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
// Pebble deletes its old files in the background while it opens a database, and may do so before it
// creates the new file. A crash in between would leave tables without a .log file, as the loss of
// acknowledged writes does, and checkWAL would refuse the log forever.
type walKeepingFS struct {
	vfs.FS
	dir string

	mu   sync.Mutex
	kept string // path of a file that was to be deleted
}

// Remove implements vfs.FS. It leaves the only .log file to removeKept.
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
			// Another .log file remains.
			return f.FS.Remove(path)
		}
	}
	f.kept = path
	return nil
}

// removeKept deletes the kept file. The database has to be open.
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

	// The length of a damaged chunk can't be trusted, so a record may begin at any later byte.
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

// walChunk returns the size of the valid chunk or the padding at an offset, 0 if there is none, and
// whether a record begins with it.
func walChunk(file []byte, at int, number uint32) (size int, begins bool) {
	blockEnd := (at/walBlock + 1) * walBlock
	chunk := file[at:min(len(file), blockEnd)]

	// The rest of a block that is too small for a chunk is padded with zeros.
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

	// Pebble reuses its files, so a chunk with another number is left from an earlier use.
	if binary.LittleEndian.Uint32(chunk[walNumberAt:]) != number {
		return 0, false
	}

	sum := crc32.Checksum(chunk[walTypeAt:size], codec.Castagnoli)
	if (sum>>15|sum<<17)+walChecksumDelta != binary.LittleEndian.Uint32(chunk) {
		return 0, false
	}
	return size, part < walMiddle
}

// walType returns the position of a chunk's type among the types of its format, and the size of the
// chunk's header. known is false if neither format has the type.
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
