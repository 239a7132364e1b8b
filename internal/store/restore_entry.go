package store

import "github.com/consentd/consentd/internal/rules/version"

// largePieceBytes is the minimum command size that LargePieceRules inspects.
const largePieceBytes = 16 << 10

// LargePieceRules reports whether a log entry contains a large restore piece, and returns that
// piece's rules version. It decodes only headers, and doesn't verify the entry.
func LargePieceRules(entry []byte) (rules version.Rules, found bool) {
	if len(entry) < largePieceBytes {
		return 0, false
	}

	reader := readFields(entry[:len(entry)-checksumBytes])
	readEntryHeader(&reader, version.NewestRules)
	for len(reader.Rest) > 0 && reader.Err == nil {
		command := readFields(reader.Bytes())
		if len(command.Rest) < largePieceBytes {
			continue
		}

		var headers commandHeaders
		headers.read(&command, version.NewestRules)
		if command.Err == nil && headers.kind == kindRestore {
			return headers.rules, true
		}
	}
	return 0, false
}
