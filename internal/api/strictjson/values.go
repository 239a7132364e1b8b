package strictjson

import (
	"bytes"
	"iter"
)

// part is a piece of the input. It shares the input's memory: a json.Decoder would copy a large
// request several times for each level of nesting.
type part struct {
	text   []byte
	offset int // position of text in the input
}

// trimmed strips leading whitespace, commas and colons.
func (p part) trimmed() part {
	return p.from(len(p.text) - len(bytes.TrimLeft(p.text, " \t\r\n,:")))
}

func (p part) from(start int) part { return part{p.text[start:], p.offset + start} }

// values yields the elements of an array, or the alternating keys and values of an object. The JSON
// must be valid.
func (p part) values() iter.Seq2[int, part] {
	return func(yield func(int, part) bool) {
		rest := p.from(1).trimmed()
		for i := 0; rest.text[0] != ']' && rest.text[0] != '}'; i++ {
			size := valueSize(rest.text)
			if !yield(i, part{rest.text[:size], rest.offset}) {
				return
			}
			rest = rest.from(size).trimmed()
		}
	}
}

// valueSize returns the length of the first JSON value in text, the remainder of an array or
// object.
func valueSize(text []byte) int {
	if first := text[0]; first != '"' && first != '[' && first != '{' {
		return bytes.IndexAny(text, " \t\r\n,]}")
	}

	depth := 0
	isQuoted := false
	for i := 0; ; i++ {
		switch c := text[i]; {
		case c == '"':
			isQuoted = !isQuoted
		case c == '\\':
			i++
		case isQuoted:
			// Ignore brackets inside strings.
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		}
		if depth == 0 && !isQuoted {
			return i + 1
		}
	}
}
