package xlsx

import (
	"bufio"
	"bytes"
	"errors"
	"html"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// sheetDecoder reads the elements of a sheet, three times as fast as encoding/xml. It holds at most
// one cell in memory. Names lose their namespace prefix, which doesn't matter here.
type sheetDecoder struct {
	in        *bufio.Reader
	text      []byte // character data between the last two tags
	last      tag
	isEmpty   bool // the last tag is self-closing, so its end tag is returned next
	struckOut bool // the text that was last read contains strikethrough
}

// tag is a start or end tag. It is valid until the next tag is read.
type tag struct {
	name, attributes []byte
	isEnd            bool
}

func newSheetDecoder(in io.Reader) *sheetDecoder {
	return &sheetDecoder{in: bufio.NewReaderSize(in, 64<<10)}
}

// cut consumes the input through the given delimiter, and appends the bytes before the delimiter to
// the buffer.
func (d *sheetDecoder) cut(to []byte, end string) ([]byte, error) {
	for start := len(to); ; {
		part, err := d.in.ReadSlice(end[len(end)-1])
		if to = append(to, part...); len(to) > 4*textfile.RowBytes {
			return to, textfile.ErrRowTooLong
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return to, err
		}
		if err == nil && bytes.HasSuffix(to[start:], []byte(end)) {
			return to[:len(to)-len(end)], nil
		}
	}
}

// next returns the next tag, with the text before it in d.text.
func (d *sheetDecoder) next() (tag, error) {
	d.text = d.text[:0]
	if d.isEmpty {
		// Synthesize the end tag of a self-closing element such as <c/>.
		d.isEmpty = false
		d.last.isEnd = true
		return d.last, nil
	}

	for {
		if err := d.readText(); err != nil {
			return tag{}, err
		}
		markup, err := d.readMarkup()
		if err != nil {
			return tag{}, err
		}
		d.last.attributes = markup

		// Comments, declarations and instructions such as <?xml?> are skipped.
		switch {
		case bytes.HasPrefix(markup, []byte("![CDATA[")):
			err = d.readCDATA(markup)
		case bytes.HasPrefix(markup, []byte("!--")) && !bytes.HasSuffix(markup, []byte("--")):
			// The comment contains a ">", so skip to its real end.
			_, err = d.cut(nil, "-->")
		case len(markup) == 0 || (markup[0] != '!' && markup[0] != '?'):
			d.parseTag(markup)
			return d.last, nil
		}
		if err != nil {
			return tag{}, err
		}
	}
}

// readText appends the text up to the next "<" to d.text, with its entities replaced.
func (d *sheetDecoder) readText() (err error) {
	from := len(d.text)
	d.text, err = d.cut(d.text, "<")
	if err != nil {
		return err
	}

	if bytes.IndexByte(d.text[from:], '&') >= 0 {
		d.text = append(d.text[:from], html.UnescapeString(string(d.text[from:]))...)
	}
	return nil
}

// readMarkup returns the bytes up to the next ">" outside quotes. They are valid until the next
// read.
func (d *sheetDecoder) readMarkup() ([]byte, error) {
	markup, err := d.in.ReadSlice('>')
	if err == nil {
		markup = markup[:len(markup)-1]
	}

	// Keep reading if the markup filled the buffer, or if the ">" was inside quotes.
	for errors.Is(err, bufio.ErrBufferFull) || bytes.Count(markup, []byte(`"`))%2 != 0 {
		markup = slices.Clone(markup)
		if err == nil {
			markup = append(markup, '>')
		}
		markup, err = d.cut(markup, ">")
		if err != nil {
			return nil, err
		}
	}
	return markup, err
}

// readCDATA appends a CDATA section to d.text. The argument is the part that was already read, up
// to the first ">".
func (d *sheetDecoder) readCDATA(markup []byte) (err error) {
	markup = append(markup, '>')
	if !bytes.HasSuffix(markup, []byte("]]>")) {
		markup, err = d.cut(markup, "]]>")
		if err != nil {
			return err
		}
		markup = append(markup, "]]>"...)
	}

	d.text = append(d.text, markup[len("![CDATA["):len(markup)-len("]]>")]...)
	return nil
}

// parseTag parses markup into the current tag's name and kind.
func (d *sheetDecoder) parseTag(markup []byte) {
	markup, d.isEmpty = bytes.CutSuffix(markup, []byte("/"))
	markup, d.last.isEnd = bytes.CutPrefix(markup, []byte("/"))
	if end := bytes.IndexAny(markup, " \t\r\n"); end >= 0 {
		markup = markup[:end]
	}
	d.last.name = markup[bytes.IndexByte(markup, ':')+1:]
}

// element advances to the next start tag with the given name. It reports false if it reaches the
// end tag of the enclosing element first.
func (d *sheetDecoder) element(name, around string) (start tag, found bool, err error) {
	for {
		t, err := d.next()
		switch {
		case err != nil:
			return t, false, err
		case !t.isEnd && string(t.name) == name:
			return t, true, nil
		case t.isEnd && string(t.name) == around:
			return t, false, nil
		}
	}
}

// attribute returns the value of an attribute without a prefix, or "".
func (t *tag) attribute(name string) string {
	for rest := t.attributes[len(t.name):]; ; {
		at := bytes.IndexByte(rest, '=')
		if at < 0 {
			return ""
		}

		key := bytes.TrimSpace(rest[:at])
		value := bytes.TrimLeft(rest[at+1:], " \t\r\n")
		end := 0
		if len(value) > 0 {
			end = bytes.IndexByte(value[1:], value[0]) + 1
		}
		if end == 0 {
			return ""
		}

		// Match by suffix, because the first key may still include the end of the tag name.
		start := len(key) - len(name)
		endsWithName := start >= 0 && string(key[start:]) == name
		if endsWithName && (start == 0 || key[start-1] <= ' ') {
			return html.UnescapeString(string(value[1:end]))
		}
		rest = value[end+1:]
	}
}

// content returns the text of the current element, joining its rich-text runs, and whether it
// contains a formula. It omits phonetic hints.
func (d *sheetDecoder) content(name string) (text string, formula bool, err error) {
	var b strings.Builder
	phonetic := false
	d.struckOut = false

	for {
		t, err := d.next()
		if err != nil {
			return "", formula, err
		}
		switch inner := string(t.name); {
		case !t.isEnd:
			formula = formula || inner == "f"
			phonetic = phonetic || inner == "rPh"
			d.struckOut = d.struckOut || (inner == "strike" && isSet(t.attribute("val")))
		case inner == name:
			return unescape(b.String()), formula, nil
		case inner == "rPh":
			phonetic = false
		case inner == "t", inner == "v":
			if !phonetic && b.Len() <= textfile.RowBytes {
				b.Write(d.text)
			}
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
