package store

import "github.com/consentd/consentd/consent"

// largePieceBytes is the minimum command size that LargePieceRules inspects.
const largePieceBytes = 16 << 10

// LargePieceRules reports whether a log entry contains a large restore piece, and returns that
// piece's rules version. It decodes only headers, and doesn't verify the entry.
func LargePieceRules(entry []byte) (rules consent.Rules, found bool) {
	if len(entry) < largePieceBytes {
		return 0, false
	}

	reader := fieldReader{rest: entry[:len(entry)-checksumBytes]}
	readEntryHeader(&reader, consent.NewestRules)
	for len(reader.rest) > 0 && reader.err == nil {
		command := fieldReader{rest: reader.bytes()}
		if len(command.rest) < largePieceBytes {
			continue
		}

		var headers commandHeaders
		headers.read(&command, consent.NewestRules)
		if command.err == nil && headers.kind == kindRestore {
			return headers.rules, true
		}
	}
	return 0, false
}
