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
	in        io.LimitedReader // bounds the size of a token
	text      []byte           // character data between the last two tags
	struckOut bool             // the text that was last read contains strikethrough

	runs, value []byte // buffers of content
}

// tag is a start or end tag. Its name has no namespace prefix.
type tag struct {
	name       string
	attributes []xml.Attr
	isEnd      bool
}

func newSheetDecoder(in io.Reader) *sheetDecoder {
	d := &sheetDecoder{in: io.LimitedReader{R: in}}
	d.xml = xml.NewDecoder(&d.in)
	return d
}

// next returns the next tag, with the text before it in d.text.
func (d *sheetDecoder) next() (tag, error) {
	d.text = d.text[:0]
	d.in.N = maxTagBytes

	for {
		// Unlike Token, RawToken keeps no stack of open elements, which a file could make deep.
		token, err := d.xml.RawToken()
		if err != nil && d.in.N == 0 {
			err = textfile.ErrRowTooLong
		}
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
