package xlsx

import (
	"encoding/xml"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// maxTagBytes limits a tag together with the text before it.
const maxTagBytes = 4 * textfile.RowBytes

// sheetDecoder reads the elements of a sheet. It holds at most one cell in memory.
type sheetDecoder struct {
	xml       *xml.Decoder
	in        tokenInput
	text      []byte // character data between the last two tags
	struckOut bool   // the text that was last read contains strikethrough

	// mayOweEnd is set after xml has returned a start tag, whose end tag it may return without
	// input.
	mayOweEnd bool

	attributes  []xml.Attr // the buffer of nextPlain
	runs, value []byte     // the buffers of content
}

// tag is a start or end tag. Its name has no namespace prefix.
type tag struct {
	name       string
	attributes []xml.Attr
	isEnd      bool
}

func newSheetDecoder(in io.Reader) *sheetDecoder {
	d := &sheetDecoder{in: tokenInput{Reader: in, buffer: make([]byte, textfile.SampleBytes)}}
	d.xml = xml.NewDecoder(&d.in)
	return d
}

// tokenInput is a decoder's buffer, which bounds the size of a token.
type tokenInput struct {
	io.Reader
	buffer  []byte
	at, end int // the unread part of buffer
	left    int // the bytes that the current token may still read
}

// ReadByte implements io.ByteReader.
func (t *tokenInput) ReadByte() (byte, error) {
	if t.at == t.end {
		if err := t.fill(); err != nil {
			return 0, err
		}
	}
	t.at++
	return t.buffer[t.at-1], nil
}

func (t *tokenInput) fill() (err error) {
	if t.left <= 0 {
		return textfile.ErrRowTooLong
	}
	t.at = 0
	t.end, err = io.ReadAtLeast(t.Reader, t.buffer, 1)
	t.left -= t.end
	return err
}

// next returns the next tag, with the text before it in d.text. Both are valid until the next call.
func (d *sheetDecoder) next() (tag, error) {
	if t, isPlain := d.nextPlain(); isPlain {
		return t, nil
	}

	t, err := d.nextAny()
	d.mayOweEnd = !t.isEnd
	return t, err
}

// nextPlain is a shortcut of nextAny for the text and tags that fill nearly all of a sheet, such as
// 17</v> and <c r="A1" t="s">. encoding/xml needs three times as long for them. It consumes nothing
// unless it returns true.
func (d *sheetDecoder) nextPlain() (t tag, isPlain bool) {
	unread := d.in.buffer[d.in.at:d.in.end]
	open := plainLength(unread)
	if d.mayOweEnd || open == len(unread) || unread[open] != '<' {
		return t, false
	}
	end := open + 1 + plainLength(unread[open+1:])
	if end == len(unread) || unread[end] != '>' {
		return t, false
	}

	var rest string
	rest, t.isEnd = strings.CutPrefix(string(unread[open+1:end]), "/")
	t.name, rest = cutName(rest)
	for t.attributes = d.attributes[:0]; rest != "" && rest[0] == ' ' && !t.isEnd; {
		name, quoted := cutName(rest[1:])
		quoted, hasValue := strings.CutPrefix(quoted, `="`)
		value, after, isClosed := strings.Cut(quoted, `"`)
		if name == "" || !hasValue || !isClosed {
			return t, false
		}
		t.attributes = append(t.attributes, xml.Attr{Name: xml.Name{Local: name}, Value: value})
		rest = after
	}
	if t.name == "" || rest != "" {
		return t, false
	}

	d.attributes, d.text = t.attributes, append(d.text[:0], unread[:open]...)
	d.in.at += end + 1
	return t, true
}

// plainLength returns the number of leading bytes that are printable ASCII, and no markup.
func plainLength(text []byte) int {
	for i, c := range text {
		if c < ' ' || c > '~' || c == '<' || c == '>' || c == '&' {
			return i
		}
	}
	return len(text)
}

// cutName splits the ASCII letters off the start of a text.
func cutName(text string) (name, rest string) {
	n := 0
	for n < len(text) && 'a' <= text[n]|' ' && text[n]|' ' <= 'z' {
		n++
	}
	return text[:n], text[n:]
}

// nextAny is like next for any XML.
func (d *sheetDecoder) nextAny() (tag, error) {
	d.text = d.text[:0]
	d.in.left = maxTagBytes

	for {
		// Unlike Token, RawToken keeps no stack of open elements, which a file could make deep.
		token, err := d.xml.RawToken()
		if err != nil {
			return tag{}, err
		}

		switch token := token.(type) {
		case xml.StartElement:
			return tag{name: token.Name.Local, attributes: token.Attr}, nil
		case xml.EndElement:
			return tag{name: token.Name.Local, isEnd: true}, nil
		case xml.CharData:
			d.text = append(d.text, token...)
		}
	}
}

// element advances to the next start tag with the given name. It reports false if it reaches the
// end tag of the enclosing element first.
func (d *sheetDecoder) element(name, around string) (start tag, found bool, err error) {
	for {
		t, err := d.next()
		switch {
		case err != nil:
			return t, false, err
		case !t.isEnd && t.name == name:
			return t, true, nil
		case t.isEnd && t.name == around:
			return t, false, nil
		}
	}
}

// attribute returns the value of an attribute without a prefix, or "".
func (t *tag) attribute(name string) string {
	for _, a := range t.attributes {
		if a.Name == (xml.Name{Local: name}) {
			return a.Value
		}
	}
	return ""
}

// content returns the text of the current element, joining its rich-text runs, and whether it
// contains a formula. It omits phonetic hints and extensions. If a cell has its value both as a
// string and in a v element, the string counts.
func (d *sheetDecoder) content(name string) (text string, formula bool, err error) {
	d.runs, d.value = d.runs[:0], d.value[:0]
	d.struckOut = false
	omitted := "" // the element whose text is being omitted
	for {
		t, err := d.next()
		if err != nil {
			return "", formula, err
		}

		switch inner := t.name; {
		case omitted != "":
			if t.isEnd && inner == omitted {
				omitted = ""
			}
		case !t.isEnd && (inner == "rPh" || inner == "extLst"):
			omitted = inner
		case !t.isEnd:
			formula = formula || inner == "f"
			d.struckOut = d.struckOut || (inner == "strike" && isSet(t.attribute("val")))
		case inner == "t" && len(d.runs) <= textfile.RowBytes:
			d.runs = append(d.runs, d.text...)
		case inner == "v":
			d.value = append(d.value[:0], d.text...)
		case inner == name && len(d.runs) > 0:
			return unescape(string(d.runs)), formula, nil
		case inner == name:
			return unescape(string(d.value)), formula, nil
		}
	}
}

var escapedCharacter = regexp.MustCompile(`_x[0-9A-Fa-f]{4}_`)

// unescape replaces the escape sequences of characters that XML doesn't allow, such as _x000D_ for
// a carriage return.
func unescape(text string) string {
	if !strings.Contains(text, "_x") {
		return text
	}
	return escapedCharacter.ReplaceAllStringFunc(text, func(escaped string) string {
		code, err := strconv.ParseInt(escaped[2:6], 16, 32)
		if c := rune(code); err == nil && utf8.ValidRune(c) {
			return string(c)
		}
		return escaped
	})
}

// isSet reports whether the value of a boolean property such as <strike/> means true.
func isSet(value string) bool { return value != "0" && value != "false" }
