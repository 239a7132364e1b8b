package textfile

import (
	"bytes"
	"encoding/json"
	"io"
	"iter"
	"unicode/utf8"
)

// JSONLinesFile marks a destination that takes rows from JSON as JSON Lines instead of CSV.
type JSONLinesFile struct{ io.Writer }

// Members returns the keys and values of an object, or the items of an array with empty keys. The
// text must be valid JSON, as Values returns it. Unlike a map, the result keeps the order and
// repeated keys, and it is several times faster than the tokens of a json.Decoder.
func Members(text []byte) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		value, rest := cutValue(text[1 : len(text)-1])
		for len(value) > 0 {
			key := ""
			if text[0] == '{' {
				key = ValueText(value)
				value, rest = cutValue(rest)
			}
			if !yield(key, value) {
				return
			}
			value, rest = cutValue(rest)
		}
	}
}

// cutValue cuts valid JSON at the first comma or colon outside of strings and brackets.
func cutValue(text []byte) (value, rest []byte) {
	depth := 0
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		case depth == 0 && (c == ',' || c == ':'):
			return bytes.TrimSpace(text[:i]), text[i+1:]
		}
	}
	return bytes.TrimSpace(text), nil
}

// ValueText returns the content of a valid JSON string, "" for null, and the JSON of other values,
// so that numbers keep all digits. Invalid UTF-8 isn't replaced, so that IsValid detects it.
func ValueText(value []byte) string {
	switch {
	case value[0] == 'n':
		return ""
	case value[0] != '"':
		return string(value)
	case bytes.IndexByte(value, '\\') < 0, !utf8.Valid(value):
		return string(value[1 : len(value)-1])
	}

	var text string
	_ = json.Unmarshal(value, &text) // it is valid
	return text
}
