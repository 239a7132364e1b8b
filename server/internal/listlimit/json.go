package listlimit

import (
	"bytes"
	"encoding/hex"

	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// framing is the minimum size of a tag and a length in the binary encoding.
	framing = 2
	// maxKeyBytes is an upper bound on the length of a field name.
	maxKeyBytes = 64
	// unicodeEscape is the size of an escape such as \u0061.
	unicodeEscape = 6
)

// CountJSON counts the list elements in a JSON request.
func (s *Schema) CountJSON(text []byte) Result {
	c := jsonCounter{counter: counter{schema: s}, text: text}
	if c.peek() == '{' {
		c.object(s.root, new(lengths))
	}
	return Result{MinSize: c.minSize, Violation: c.violation()}
}

// jsonCounter scans JSON leniently, treating commas and colons as whitespace.
type jsonCounter struct {
	counter
	text    []byte
	at      int // the index of the next byte to read
	minSize int // see Result.MinSize
}

// peek skips to the next token, and returns its first byte. It returns '}' at the end of the text.
func (c *jsonCounter) peek() byte {
	for ; c.at < len(c.text); c.at++ {
		if b := c.text[c.at]; !isSeparator(b) {
			return b
		}
	}
	return '}'
}

func isSeparator(b byte) bool { return b <= ' ' || b == ',' || b == ':' }

func isOpening(b byte) bool { return b == '{' || b == '[' }

func isClosing(b byte) bool { return b == '}' || b == ']' }

// object scans a JSON object, starting at its opening brace.
func (c *jsonCounter) object(m *message, lens *lengths) {
	c.at++
	for !isClosing(c.peek()) {
		var f *field
		if c.peek() == '"' {
			f = m.byKey(c.quoted())
		}

		switch {
		case f == nil:
			// The key is unknown, or isn't a string.
			c.skipValue()
		case !f.isList:
			c.value(f, lens)
		case c.peek() == '[':
			c.list(f, lens)
		default:
			// A null or invalid list has no elements to count.
			c.skipValue()
		}
	}
	c.at++
}

// list scans a JSON array, starting at its opening bracket.
func (c *jsonCounter) list(f *field, lens *lengths) {
	c.at++
	for !isClosing(c.peek()) {
		c.add(f, lens, 1)
		c.value(f, lens)
	}
	c.at++
}

// value reads the value of a field, or an element of its list.
func (c *jsonCounter) value(f *field, lens *lengths) {
	first := c.peek()
	isText := f.kind == protoreflect.StringKind || f.kind == protoreflect.BytesKind
	switch {
	case first == '{' && f.message != nil:
		c.minSize += framing
		c.nested(f, lens)
	case first == '"' && isText:
		// The binary encoding omits an empty string, unless it is a list element.
		size := minTextSize(c.quoted(), f.kind)
		if size > 0 || f.isList {
			c.minSize += framing + size
		}
	case f.isList:
		// Any other element takes at least a byte.
		c.minSize++
		c.skipValue()
	default:
		c.skipValue()
	}
}

// nested scans a nested message, starting at its opening brace.
func (c *jsonCounter) nested(f *field, lens *lengths) {
	if !c.enter(f, lens) {
		c.skipValue()
		return
	}

	// Each element of a repeated field counts the lengths of its own lists. A singular message adds
	// to its parent's counts.
	if f.isList {
		var own lengths
		c.object(f.message, &own)
	} else {
		c.object(f.message, lens)
	}
	c.leave()
}

// skipValue skips a value of any depth. It skips nothing at a closing bracket.
func (c *jsonCounter) skipValue() {
	depth := 0
	for {
		b := c.peek()
		isPastValue := c.at >= len(c.text) || (isClosing(b) && depth == 0)

		switch {
		case isPastValue:
			return
		case isClosing(b):
			depth--
			c.at++
		case isOpening(b):
			depth++
			c.at++
		case b == '"':
			c.quoted()
		default:
			c.skipLiteral()
		}

		if depth == 0 {
			return
		}
	}
}

// skipLiteral skips a number, true, false or null.
func (c *jsonCounter) skipLiteral() {
	for ; c.at < len(c.text); c.at++ {
		b := c.text[c.at]
		startsToken := isOpening(b) || isClosing(b) || b == '"'
		if isSeparator(b) || startsToken {
			return
		}
	}
}

// quoted reads a string, and returns the text between its quotes.
func (c *jsonCounter) quoted() []byte {
	rest := c.text[c.at+1:]
	end := 0
	for ; end < len(rest) && rest[end] != '"'; end++ {
		if rest[end] == '\\' {
			end++ // skips the escaped character, which may be a quote
		}
	}

	c.at += end + len(`""`)
	return rest[:min(end, len(rest))]
}

// minTextSize returns a lower bound on the decoded size of a JSON string.
func minTextSize(quoted []byte, kind protoreflect.Kind) int {
	plain, escapes := 0, 0
	for {
		before, after, found := bytes.Cut(quoted, []byte(`\`))
		plain += len(before)
		if !found || len(after) == 0 {
			break
		}

		escapes++
		quoted = after[1:]
		if after[0] == 'u' {
			quoted = after[min(unicodeEscape-1, len(after)):]
		}
	}

	// Each escape stands for at least one byte.
	if kind == protoreflect.StringKind {
		return plain + escapes
	}

	// Base64 decodes 4 characters to 3 bytes. Don't count escapes, which may be newlines that the
	// decoder skips, or the last two characters, which may be padding.
	return max(plain-2, 0) * 3 / 4
}

// byKey returns the field for a raw JSON key, or nil.
func (m *message) byKey(quoted []byte) *field {
	var buffer [maxKeyBytes]byte
	key := quoted
	if bytes.IndexByte(quoted, '\\') >= 0 {
		key = unescapeKey(buffer[:0], quoted)
	}

	for _, f := range m.fields {
		if string(key) == f.name || string(key) == f.jsonName {
			return f
		}
	}
	return nil
}

// unescapeKey appends the unescaped form of quoted to key. It returns nil if the result can't be a
// field name. Field names contain only ASCII letters, digits and underscores, so only \uXXXX
// escapes are possible.
func unescapeKey(key, quoted []byte) []byte {
	for len(quoted) > 0 {
		if len(key) == maxKeyBytes {
			return nil
		}
		if quoted[0] != '\\' {
			key = append(key, quoted[0])
			quoted = quoted[1:]
			continue
		}

		digits, isASCII := bytes.CutPrefix(quoted, []byte(`\u00`))
		if !isASCII || len(digits) < 2 {
			return nil
		}
		var character [1]byte
		if _, err := hex.Decode(character[:], digits[:2]); err != nil {
			return nil
		}
		key = append(key, character[0])
		quoted = digits[2:]
	}
	return key
}
