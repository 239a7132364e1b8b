package subjectid

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"
)

// stableCharacters has the characters of Unicode 15, with which the first ids were stored.
var stableCharacters = rangetable.Assigned("15.0.0")

// convertStable applies a case mapping or a normalization to text, but keeps the characters that
// Unicode added after version 15, as that version does.
//
// Records are stored under a hash of the id, so its canonical form must never change. For example,
// Go 1.27 lowercases U+A7CB, and Go 1.26 doesn't. An opt-out of an address with that letter would
// be lost in an upgrade, and replicas would disagree during one.
func convertStable(text string, convert func(string) string) string {
	var converted strings.Builder
	for {
		at := strings.IndexFunc(text, isNewer)
		if at < 0 {
			return converted.String() + convert(text)
		}

		_, size := utf8.DecodeRuneInString(text[at:])
		converted.WriteString(convert(text[:at]))
		converted.WriteString(text[at : at+size])
		text = text[at+size:]
	}
}

func isNewer(r rune) bool { return r >= firstMark && !unicode.Is(stableCharacters, r) }
