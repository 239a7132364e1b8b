package textfile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tidwall/gjson"
)

// JSONLinesFile marks a writer to which rows of JSON input are written as JSON Lines rather than
// CSV.
type JSONLinesFile struct{ io.Writer }

// ValueText returns the content of a JSON string, "" for null, and the JSON of any other value, so
// that a number keeps all its digits.
func ValueText(value gjson.Result) string {
	switch value.Type {
	case gjson.Null:
		return ""
	case gjson.String:
		return value.Str
	}
	return value.Raw
}

// Values streams the values of a JSON array, or a sequence of top-level JSON values.
type Values struct {
	json    *jsontext.Decoder
	in      *tokenReader
	isArray bool
}

// NewValues returns a reader for the JSON values in text.
func NewValues(text *Lines, isArray bool) *Values {
	in := &tokenReader{in: text.in}
	return &Values{json: newDecoder(in), in: in, isArray: isArray}
}

// newDecoder returns a decoder that leaves duplicate keys and lone surrogates to the caller, for
// which they invalidate only one row.
func newDecoder(in io.Reader) *jsontext.Decoder {
	return jsontext.NewDecoder(in,
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// hasMore reports whether the current array or object has another element.
func (v *Values) hasMore() bool {
	kind := v.json.PeekKind()
	return kind != ']' && kind != '}'
}

// Next returns the next value and its line, and io.EOF after the last. The value is valid until the
// next call.
func (v *Values) Next() (value json.RawMessage, line int, err error) {
	if v.isArray && v.json.InputOffset() == 0 {
		v.in.allow(0)
		if _, err := v.json.ReadToken(); err != nil {
			return nil, 0, v.wrapError(err)
		}
	}
	v.in.allow(v.json.InputOffset())
	if !v.isArray || v.hasMore() {
		value, line, err = v.decode()
		if errors.Is(err, io.EOF) && !v.isArray {
			return nil, 0, io.EOF
		}
	} else if _, err = v.json.ReadToken(); err == nil { // the end of the array
		if _, err = v.json.ReadToken(); errors.Is(err, io.EOF) {
			return nil, 0, io.EOF
		}
		err = cmp.Or(err, errors.New("unexpected data after the array"))
	}
	if err != nil {
		return nil, 0, v.wrapError(err)
	}
	return value, line, nil
}

// decode returns the value that follows, and its line.
func (v *Values) decode() (value json.RawMessage, line int, err error) {
	text, err := v.json.ReadValue()
	if err != nil {
		return nil, 0, err
	}
	return text, v.in.lineAt(v.json.InputOffset() - int64(len(text))), nil
}

// wrapError adds the line to a syntax error.
func (v *Values) wrapError(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}

	if syntax, isSyntax := errors.AsType[*jsontext.SyntacticError](err); isSyntax {
		err = syntax.Err // its path would quote keys, which may be ids
	}

	// The decoder is positioned after the last valid value, just before the invalid one.
	unread := v.json.UnreadBuffer()
	space := len(unread) - len(bytes.TrimLeft(unread, ", \t\r\n"))
	return fmt.Errorf("line %d: invalid JSON (%w): export the file again",
		v.in.lineAt(v.json.InputOffset()+int64(space)), err)
}

// tokenReader limits how much a decoder reads for one token, because decoders keep whole tokens in
// memory. It also converts offsets to line numbers.
type tokenReader struct {
	in            io.Reader
	read, allowed int64
	lineEnds      []int64 // offsets of the newlines that lineAt hasn't passed yet
	linesBefore   int     // number of newlines that lineAt has passed
}

// allow raises the read limit for the token at offset. The limit includes read-ahead, because
// decoders double their buffers.
func (r *tokenReader) allow(offset int64) { r.allowed = offset + 4*RowBytes }

func (r *tokenReader) Read(p []byte) (int, error) {
	if r.read >= r.allowed {
		return 0, ErrRowTooLong
	}
	n, err := r.in.Read(p[:min(int64(len(p)), r.allowed-r.read)])
	for line := range bytes.Lines(p[:n]) {
		if r.read += int64(len(line)); line[len(line)-1] == '\n' {
			r.lineEnds = append(r.lineEnds, r.read)
		}
	}
	return n, err
}

// lineAt returns the line number of an offset. Offsets must not decrease.
func (r *tokenReader) lineAt(offset int64) int {
	n, _ := slices.BinarySearch(r.lineEnds, offset+1)
	r.lineEnds = r.lineEnds[n:]
	r.linesBefore += n
	return r.linesBefore + 1
}

// Documents streams the elements of one array field from a sequence of JSON objects, so that an
// object may exceed RowBytes.
type Documents struct {
	*Values
	name, array string // JSON keys of the name field and the array field

	inObject, inArray bool
	current           string // name of the current object
}

// NewDocuments returns a reader for JSON objects with a name field followed by an array field. The
// arguments are the keys of those fields.
func NewDocuments(text *Lines, name, array string) *Documents {
	return &Documents{Values: NewValues(text, false), name: name, array: array}
}

// AreDocuments reports whether the input starts with an object in the format that NewDocuments
// reads: the name field comes first, and the array field is its first non-scalar value.
func AreDocuments(start []byte, name, array string) bool {
	in := newDecoder(bytes.NewReader(start))
	if token, err := in.ReadToken(); err != nil || token.Kind() != '{' {
		return false
	}
	for first := true; ; first = false {
		token, err := in.ReadToken()
		if err != nil || token.Kind() != '"' || first != (token.String() == name) {
			return false
		}
		isArray := token.String() == array

		value, err := in.ReadToken()
		if kind := value.Kind(); err != nil || kind == '[' || kind == '{' {
			return isArray && kind == '['
		}
	}
}

// Next returns the next value of an array, with the name of its object and the value's line. It
// returns io.EOF after the last.
func (d *Documents) Next() (name string, value json.RawMessage, line int, err error) {
	for {
		d.in.allow(d.json.InputOffset())
		switch {
		case d.inArray && d.hasMore():
			if value, line, err = d.decode(); err == nil {
				return d.current, value, line, nil
			}
		case !d.inObject:
			err = d.openObject()
		case !d.inArray && d.hasMore():
			err = d.member()
		default:
			err = d.closeInnermost()
		}

		if errors.Is(err, io.EOF) && !d.inObject {
			return "", nil, 0, io.EOF
		}
		if err != nil {
			return "", nil, 0, d.wrapError(err)
		}
	}
}

// openObject reads the start of the next object.
func (d *Documents) openObject() error {
	d.current = ""
	token, err := d.json.ReadToken()
	if err != nil {
		return err
	}
	if token.Kind() != '{' {
		return errors.New("expected an object with a person's events")
	}

	d.inObject = true
	return nil
}

// closeInnermost consumes the closing bracket of the current array or object.
func (d *Documents) closeInnermost() error {
	if _, err := d.json.ReadToken(); err != nil {
		return err
	}

	if d.inArray {
		d.inArray = false
	} else {
		d.inObject = false
	}
	return nil
}

// member consumes one key and its value. For the array field, it stops after the opening bracket.
func (d *Documents) member() error {
	token, err := d.json.ReadToken()
	if err != nil {
		return err
	}
	key := token.String()

	// Any other value is skipped token by token, up to its closing bracket.
	depth := 0
	for {
		d.in.allow(d.json.InputOffset())
		token, err := d.json.ReadToken()
		if err != nil {
			return err
		}

		switch token.Kind() {
		case '[', '{':
			d.inArray = key == d.array && depth == 0
			if d.inArray && token.Kind() == '{' {
				return fmt.Errorf("%q must be an array", d.array)
			}
			if d.inArray {
				return nil
			}
			depth++
		case ']', '}':
			depth--
		case '"':
			if key == d.name && depth == 0 {
				d.current = token.String()
			}
		}
		if depth == 0 {
			return nil
		}
	}
}
