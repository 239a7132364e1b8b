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
	"strings"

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
	HasBOM   bool // the byte order mark gives the encoding, so naming another one has no effect

	hasNUL bool // the first line has a NUL, as in UTF-16
}

// Error returns the line and the remedies of a command that reads tables.
func (e *EncodingError) Error() string {
	const save = `save the file as UTF-8 ("CSV UTF-8" in Excel)`
	name := e.Encoding
	if name == UTF8 || name == UTF16 {
		name = strings.ToUpper(name)
	}

	var rest string
	switch {
	case e.HasBOM:
		rest = ", although the file's byte order mark says so: correct that line, or " + save
	case e.hasNUL, e.Encoding == UTF16:
		rest = ", or lacks a byte order mark: " + save + ", or name the byte order of UTF-16 " +
			"with --encoding utf-16le or utf-16be"
	case e.Encoding == UTF8:
		rest = ": " + save + ", or name its encoding, such as --encoding windows-1252"
	default:
		rest = ": " + save + ", or correct --encoding"
	}
	return fmt.Sprintf("line %d isn't %s%s. Nothing in this file was used, not even the "+
		"opt-outs, because their ids may be misread", e.Line, name, rest)
}

// invalidByte occurs in no UTF-8 text.
const invalidByte = 0xff

// DecodeStream returns a text as UTF-8, without its byte order mark. The mark overrides the named
// encoding. A line that isn't in the encoding yields invalid UTF-8, so that the caller can reject
// it and continue.
func DecodeStream(in io.Reader, name string) io.Reader {
	fallback := transform.Transformer(transform.Nop)
	if named := lookup(name); named != unicode.UTF8 {
		fallback = strictDecoder{named.NewDecoder()}
	}
	return transform.NewReader(bufio.NewReaderSize(in, SampleBytes), unicode.BOMOverride(fallback))
}

// Decode is like DecodeStream, but the reader fails with an *EncodingError at the first line that
// isn't in the encoding.
func Decode(in io.Reader, name string) io.Reader { return newCheckedText(in, name) }

// checkedText is a decoded text that locates its first decoding error.
type checkedText struct {
	file   *bufio.Reader
	text   io.Reader
	found  EncodingError // what is known so far
	lf, cr int           // a file may end its lines with either or both

	isStarted bool
}

func newCheckedText(in io.Reader, name string) *checkedText {
	file := bufio.NewReaderSize(in, SampleBytes)
	return &checkedText{
		file:  file,
		text:  transform.NewReader(DecodeStream(file, name), encoding.UTF8Validator),
		found: EncodingError{Encoding: cmp.Or(name, UTF8)},
	}
}

// noteBOM records the encoding that the file's byte order mark identifies, if it has one.
func (c *checkedText) noteBOM() error {
	start, err := c.file.Peek(len(BOM))
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case string(start) == BOM:
		c.found = EncodingError{Encoding: UTF8, HasBOM: true}
	case bytes.HasPrefix(start, []byte("\xff\xfe")), bytes.HasPrefix(start, []byte("\xfe\xff")):
		c.found = EncodingError{Encoding: UTF16, HasBOM: true}
	}
	return nil
}

func (c *checkedText) Read(p []byte) (int, error) {
	if !c.isStarted {
		c.isStarted = true
		if err := c.noteBOM(); err != nil {
			return 0, err
		}
	}
	n, err := c.text.Read(p)

	// UTF-16 without a byte order mark may be valid UTF-8, with a NUL beside each letter.
	if c.lf+c.cr == 0 {
		if at := bytes.IndexAny(p[:n], "\x00\r\n"); at >= 0 && p[at] == 0 {
			c.found.hasNUL = true
			n, err = 0, encoding.ErrInvalidUTF8
		}
	}
	c.lf += bytes.Count(p[:n], []byte("\n"))
	c.cr += bytes.Count(p[:n], []byte("\r"))

	if errors.Is(err, encoding.ErrInvalidUTF8) || errors.Is(err, unicode.ErrMissingBOM) {
		c.found.Line = max(c.lf, c.cr) + 1
		err = &c.found
	}
	return n, err
}

// strictDecoder exposes the bytes that an encoding lacks. The decoders of x/text replace them with
// U+FFFD, which would pass for valid text.
type strictDecoder struct{ transform.Transformer }

// Transform implements transform.Transformer.
func (d strictDecoder) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = d.Transformer.Transform(dst, src, atEOF)
	for before := range bytes.SplitAfterSeq(dst[:written], []byte("\uFFFD")) {
		if bytes.HasSuffix(before, []byte("\uFFFD")) {
			before[len(before)-1] = invalidByte
		}
	}
	return written, read, err
}

// Traits are the properties of a text that Validate finds beside its encoding.
type Traits struct {
	HasBOM    bool // starts with a byte order mark
	HasLoneCR bool // has a carriage return without a line feed
}

// Validate reads a file to its end, and returns an error unless it is plain text that Decode
// accepts. It returns the encoding in which to write a copy.
func Validate(in io.Reader, name string) (string, Traits, error) {
	text := newCheckedText(in, name)
	start, err := text.file.Peek(SampleBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", Traits{}, err
	}
	if err := CheckSignature(start); err != nil {
		return "", Traits{}, err
	}

	buffered := bufio.NewReader(text)
	hasLoneCR, err := findLoneCR(buffered)
	if err != nil {
		return "", Traits{}, err
	}

	_, err = io.Copy(io.Discard, buffered)
	return text.found.Encoding, Traits{HasBOM: text.found.HasBOM, HasLoneCR: hasLoneCR}, err
}

// NewEncoder returns a writer that converts UTF-8 to the named encoding, or nil for UTF8. UTF16
// gets a byte order mark.
func NewEncoder(w io.Writer, name string) *transform.Writer {
	if name == UTF8 || name == "" {
		return nil
	}
	return transform.NewWriter(w, lookup(name).NewEncoder())
}
