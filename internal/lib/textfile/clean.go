package textfile

import (
	"strings"
	"unicode"
)

// Clean trims whitespace, quotes and a spreadsheet's leading apostrophe from a cell. It also
// removes invisible characters, and normalizes Unicode spaces.
func Clean(value string) string {
	if !IsPrintableASCII(value) {
		value = strings.Map(CleanRune, value)
	}
	return strings.Trim(value, ` '"`)
}

// IsPrintableASCII reports whether text contains only printable ASCII characters.
func IsPrintableASCII(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c >= 0x7f })
}

// CleanRune is a mapping for strings.Map. It removes invisible characters (zero-width spaces, soft
// hyphens, byte order marks, direction marks), and replaces every space by a plain one.
func CleanRune(r rune) rune {
	switch {
	case unicode.IsSpace(r):
		return ' '
	case unicode.Is(unicode.Cf, r) || unicode.IsControl(r):
		return -1
	}
	return r
}
