package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// The first release reads and writes entries of format 2:
//
//	2 | stamp | commands, each preceded by its length | CRC-32C of everything before, 4 bytes
//
// Versions that support version.RetractionRules also read format 3:
//
//	3 | length and version of the writing program | stamp | now | due by | commands | CRC-32C
//
// Timestamps are 8 bytes. Later formats must begin like format 3 and end with the same checksum, so
// that an older version can report which version is required.
const (
	plainFormat   = 2
	clockedFormat = 3

	timeBytes     = 8
	checksumBytes = crc32.Size
	minEntryBytes = 1 + timeBytes + checksumBytes
)

// EntryTimes holds the timestamps of a format 3 log entry.
type EntryTimes struct {
	// Stamp is a timestamp that strictly increases from one entry to the next.
	Stamp consent.Time
	// Now is the cluster time, which may move backward between entries.
	Now consent.Time
	// DueBy is the expiry cutoff: the entry removes retained evidence that is due by then.
	DueBy consent.Time
}

// EncodeEntry encodes commands as an entry of format 2, stamped with the leader's time.
func EncodeEntry(stamp consent.Time, commands []Command) []byte {
	return EntryOf(stamp, encodeAll(commands))
}

// EntryOf is EncodeEntry for commands encoded by EncodeCommand.
func EntryOf(stamp consent.Time, commands [][]byte) []byte {
	var space [1 + timeBytes]byte
	header := appendTime(append(space[:0], plainFormat), stamp)
	return sealEntry(header, commands)
}

// EncodeClockedEntry returns an entry of format 3. writer is the version of the running program.
// Every replica that applies the entry must know version.RetractionRules.
func EncodeClockedEntry(times EntryTimes, writer string, commands []Command) []byte {
	return ClockedEntryOf(times, writer, encodeAll(commands))
}

// ClockedEntryOf is EncodeClockedEntry for commands encoded by EncodeCommand.
func ClockedEntryOf(times EntryTimes, writer string, commands [][]byte) []byte {
	var space [64]byte // usually enough to avoid an allocation
	header := appendBytes(append(space[:0], clockedFormat), writer)
	header = appendTime(header, times.Stamp)
	header = appendTime(header, times.Now)
	header = appendTime(header, times.DueBy)
	return sealEntry(header, commands)
}

func encodeAll(commands []Command) [][]byte {
	encoded := make([][]byte, len(commands))
	for i := range commands {
		encoded[i] = EncodeCommand(commands[i])
	}
	return encoded
}

// sealEntry returns an entry with a header, the commands and the checksum.
func sealEntry(header []byte, commands [][]byte) []byte {
	size := len(header) + checksumBytes
	for _, command := range commands {
		size += binary.MaxVarintLen32 + len(command)
	}

	entry := append(make([]byte, 0, size), header...)
	for _, command := range commands {
		entry = appendBytes(entry, command)
	}
	return binary.LittleEndian.AppendUint32(entry, crc32.Checksum(entry, codec.Castagnoli))
}

// decodedEntry is a decoded log entry. In format 2, Now and DueBy equal Stamp.
type decodedEntry struct {
	EntryTimes
	clocked  bool // Now and DueBy were encoded separately from Stamp (format 3)
	commands []decodedCommand
}

// decodeEntry returns the content of an entry. It returns errEntry if the entry is damaged, or if a
// command needs a newer rules version than the given one.
func decodeEntry(entry []byte, known version.Rules) (decodedEntry, error) {
	if len(entry) < minEntryBytes {
		return decodedEntry{}, fmt.Errorf("%w: too short (%d bytes)", errEntry, len(entry))
	}

	body := entry[:len(entry)-checksumBytes]
	checksum := binary.LittleEndian.Uint32(entry[len(body):])
	if crc32.Checksum(body, codec.Castagnoli) != checksum {
		return decodedEntry{}, fmt.Errorf("%w: checksum mismatch (%d bytes)", errEntry, len(entry))
	}

	reader := readFields(body)
	decoded := readEntryHeader(&reader, known)
	decoded.commands = slices.Grow(decoded.commands, countCommands(reader))
	for reader.more() {
		// A truncated command is read as empty, so decodeCommand fails.
		command, err := decodeCommand(reader.Bytes(), known)
		if err != nil {
			return decodedEntry{}, fmt.Errorf("%w: command %d: %w",
				errEntry, len(decoded.commands), err)
		}
		decoded.commands = append(decoded.commands, command)
	}
	if reader.Err != nil {
		return decodedEntry{}, fmt.Errorf("%w: %w", errEntry, reader.Err)
	}
	return decoded, nil
}

// countCommands counts the commands up to the first truncated one, on a copy of the reader.
func countCommands(reader fieldReader) int {
	count := 0
	for len(reader.Rest) > 0 && len(reader.Bytes()) > 0 {
		count++
	}
	return count
}

// readEntryHeader reads the fields that precede an entry's commands. It sets the reader's error if
// the entry's format requires a newer rules version than the given one.
func readEntryHeader(reader *fieldReader, known version.Rules) (decoded decodedEntry) {
	// Without support for RetractionRules, format 3 is treated as an unknown future format.
	switch format := reader.Byte(); {
	case format == plainFormat:
		stamp := reader.time()
		decoded.EntryTimes = EntryTimes{Stamp: stamp, Now: stamp, DueBy: stamp}
	case format == clockedFormat && known >= version.RetractionRules:
		decoded.clocked = true
		reader.Bytes() // the writer's version
		decoded.Stamp = readValidTime(reader)
		decoded.Now = readValidTime(reader)
		decoded.DueBy = readValidTime(reader)
	case format > plainFormat:
		// All future formats begin with the writer's version, so the error can name it.
		reader.Fail(&newerVersionError{
			writer: reader.Text(),
			item:   fmt.Sprintf("an entry of format %d", format),
		})
	default:
		reader.Fail(fmt.Errorf("unknown entry format %d", format))
	}
	return decoded
}

// readValidTime reads a timestamp, and fails if it is outside the valid range for events.
func readValidTime(reader *fieldReader) consent.Time {
	t := reader.time()
	if t < event.MinTime || t > event.MaxTime {
		reader.Fail(fmt.Errorf(
			"timestamp %d is outside the years 1970 to 2248: correct the leader's clock", t))
	}
	return t
}
