package subjectid

import (
	"encoding/hex"
	"strings"
)

// unescape decodes percent-encoding and HTML entities for @. Unlike url.PathUnescape, it leaves
// invalid % sequences unchanged.
func unescape(text string) string {
	var space [64]byte
	decoded, copied := space[:0], 0
	for i := range len(text) {
		if text[i] != '%' && text[i] != '&' {
			continue
		}
		if char, size := readEscape(text[i:]); size > 0 {
			decoded = append(append(decoded, text[copied:i]...), char)
			copied = i + size
		}
	}

	if copied == 0 {
		return text
	}
	return string(append(decoded, text[copied:]...))
}

// readEscape decodes the escape sequence at the start of text. size is its length, or 0 if there is
// none.
func readEscape(text string) (char byte, size int) {
	if text[0] == '&' {
		for _, at := range [...]string{"&#64;", "&#x40;", "&#X40;", "&commat;"} {
			if strings.HasPrefix(text, at) {
				return '@', len(at)
			}
		}
		return 0, 0
	}

	const urlSize = len("%40")
	var code [1]byte
	if len(text) < urlSize {
		return 0, 0
	}
	if _, err := hex.Decode(code[:], []byte(text[1:urlSize])); err != nil {
		return 0, 0
	}
	return code[0], urlSize
}

// mayEncodeAt reports whether unescaping text, possibly repeatedly, could produce an @. It returns
// false for URL-escaped Base64, whose escapes (such as %3D) never can.
func mayEncodeAt(text string) bool {
	if strings.IndexByte(text, '&') >= 0 {
		return true
	}
	for at := strings.IndexByte(text, '%'); at >= 0; at = strings.IndexByte(text, '%') {
		if char, _ := readEscape(text[at:]); atOrEscapePart.has(char) {
			return true
		}
		text = text[at+1:]
	}
	return false
}

var atOrEscapePart = newCharSet("@%&0123456789ABCDEFabcdef")
