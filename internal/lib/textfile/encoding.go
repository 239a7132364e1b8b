// Package textfile reads text files as lines, delimited rows or JSON values. Memory use is bounded
// by the longest row.
//
// Text is UTF-8, or UTF-16 with a byte order mark, unless the caller names another encoding. The
// bytes of a file don't reveal its code page, and a wrong guess would turn one id into another.
package textfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// The encodings that a byte order mark identifies.
const (
	UTF8  = "utf-8"
	UTF16 = "utf-16"
)

// BOM is the byte order mark of UTF-8.
const BOM = "\xef\xbb\xbf"

// ParseEncoding validates the name of an encoding, and returns it in the form that the other
// functions take. It knows the names of the WHATWG and of IANA. The empty name is UTF8.
func ParseEncoding(name string) (string, error) {
	normalized := strings.ToLower(strings.TrimSpace(name))
	if normalized == "utf16" {
		return UTF16, nil
	}

	switch lookup(normalized) {
	case nil:
		return "", fmt.Errorf("unknown encoding %q: use a name such as utf-8, windows-1252, "+
			"windows-1250, macintosh or shift_jis", name)
	case unicode.UTF8:
		return UTF8, nil
	}
	return normalized, nil
}

// lookup returns the named encoding, or nil. As in browsers, Latin-1 is Windows-1252, which is a
// superset of its printable characters.
func lookup(name string) encoding.Encoding {
	if name == UTF16 { // the indexes would assume a byte order
		return unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM)
	}
	if found, err := htmlindex.Get(cmp.Or(name, UTF8)); err == nil {
		return found
	}
	found, _ := ianaindex.IANA.Encoding(name) // nil on error
	return found
}

// EncodingError is returned for a file that isn't in its encoding.
type EncodingError struct {
	Line     int
	Encoding string
}

// Error returns the line and the remedies of a command that reads tables.
func (e *EncodingError) Error() string {
	problem := "isn't UTF-8"
	remedy := "name its encoding, such as --encoding windows-1252"
	switch e.Encoding {
	case UTF8:
	case UTF16:
		problem = "has no byte order mark"
		remedy = "name the byte order with --encoding utf-16le or utf-16be"
	default:
		problem, remedy = "isn't "+e.Encoding, "correct --encoding"
	}
	return fmt.Sprintf(`line %d %s: save the file as UTF-8 ("CSV UTF-8" in Excel), or %s. %s`,
		e.Line, problem, remedy, nothingUsed)
}

const nothingUsed = "Nothing was recorded or written, not even the opt-outs, because their ids " +
	"may be misread"

// errIsUTF8 is returned if a code page is named for UTF-8 text. That happens if only one of several
// files needs the code page.
var errIsUTF8 = WrongEncoding.Wrap(errors.New("the file is UTF-8, but --encoding names another " +
	"encoding: pass the file without that flag, or save all files as UTF-8. " + nothingUsed))

// DecodeStream returns a text as UTF-8, without its byte order mark. The mark overrides the named
// encoding. Bytes that the encoding lacks yield invalid UTF-8, so that the caller can reject one
// line and continue.
func DecodeStream(in io.Reader, name string) io.Reader {
	fallback := transform.Transformer(transform.Nop)
	if named := lookup(name); named != unicode.UTF8 {
		fallback = &strictDecoder{Transformer: named.NewDecoder()}
	}
	return transform.NewReader(bufio.NewReaderSize(in, SampleBytes), unicode.BOMOverride(fallback))
}

// Decode is like DecodeStream, but the reader fails with an *EncodingError at the first bytes that
// the encoding lacks.
func Decode(in io.Reader, name string) io.Reader {
	text := transform.NewReader(DecodeStream(in, name), encoding.UTF8Validator)
	return &lineCounter{text: text, encoding: cmp.Or(name, UTF8)}
}

// lineCounter adds the line number to a decoding error.
type lineCounter struct {
	text     io.Reader
	encoding string
	lf, cr   int // a file may end its lines with either or both
}

func (c *lineCounter) Read(p []byte) (int, error) {
	n, err := c.text.Read(p)

	// UTF-16 without a byte order mark may be valid UTF-8, with a NUL beside each letter.
	if c.lf+c.cr == 0 {
		if at := bytes.IndexAny(p[:n], "\x00\r\n"); at >= 0 && p[at] == 0 {
			n, err = 0, encoding.ErrInvalidUTF8
		}
	}
	c.lf += bytes.Count(p[:n], []byte("\n"))
	c.cr += bytes.Count(p[:n], []byte("\r"))

	if errors.Is(err, encoding.ErrInvalidUTF8) || errors.Is(err, unicode.ErrMissingBOM) {
		err = WrongEncoding.Wrap(&EncodingError{Line: max(c.lf, c.cr) + 1, Encoding: c.encoding})
	}
	return n, err
}

// strictDecoder exposes the signs of a wrong encoding, which the decoders of x/text never report.
type strictDecoder struct {
	transform.Transformer

	isNotUTF8, hasNonASCII bool   // of the input so far
	partial                []byte // the input's last bytes, if they begin a UTF-8 character
}

// Transform implements transform.Transformer.
func (d *strictDecoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = d.Transformer.Transform(dst, src, atEOF)

	// The decoder has replaced unknown bytes with U+FFFD, which would pass for valid text.
	for before := range bytes.SplitAfterSeq(dst[:written], []byte("\uFFFD")) {
		if bytes.HasSuffix(before, []byte("\uFFFD")) {
			before[len(before)-1] = 0xff
		}
	}

	if !d.isNotUTF8 {
		d.partial = append(d.partial, src[:read]...)
		input := d.partial
		valid, _, invalid := encoding.UTF8Validator.Transform(input, input, atEOF && err == nil)
		d.isNotUTF8 = errors.Is(invalid, encoding.ErrInvalidUTF8)
		d.hasNonASCII = d.hasNonASCII || utf8.RuneCount(input[:valid]) < valid
		d.partial = slices.Delete(d.partial, 0, valid)
	}
	if atEOF && err == nil && d.hasNonASCII && !d.isNotUTF8 {
		err = errIsUTF8
	}
	return written, read, err
}

// Validate reads a file to its end, and returns an error unless it is plain text that Decode
// accepts. It returns the encoding in which to write a copy, and whether the file has a byte order
// mark.
func Validate(in io.Reader, name string) (_ string, hasBOM bool, _ error) {
	file := bufio.NewReaderSize(in, SampleBytes)
	start, err := file.Peek(SampleBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", false, err
	}
	if err := CheckSignature(start); err != nil {
		return "", false, err
	}

	switch {
	case bytes.HasPrefix(start, []byte(BOM)):
		name, hasBOM = UTF8, true
	case bytes.HasPrefix(start, []byte("\xff\xfe")), bytes.HasPrefix(start, []byte("\xfe\xff")):
		name, hasBOM = UTF16, true
	}
	_, err = io.Copy(io.Discard, Decode(file, name))
	return name, hasBOM, err
}

// NewEncoder returns a writer that converts UTF-8 to the named encoding, or nil for UTF8. UTF16
// gets a byte order mark.
func NewEncoder(w io.Writer, name string) *transform.Writer {
	if name == UTF8 || name == "" {
		return nil
	}
	return transform.NewWriter(w, lookup(name).NewEncoder())
}
