package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/text/transform"
)

// RowBytes is the maximum size of a row, so that memory stays small whatever a file contains. The
// longest known cells are Mailchimp's notes, with a few thousand bytes.
const RowBytes = 256 << 10

// SampleBytes is the size of the start of a file, from which its format is determined.
const SampleBytes = 64 << 10

// ErrRowTooLong is returned for a row longer than RowBytes.
var ErrRowTooLong = fmt.Errorf("the row is longer than %d KiB", RowBytes>>10)

// Line is one line of a file.
type Line struct {
	Number  int
	Text    string // without its line end
	End     string // "\n", "\r\n", or "" at the end of the file
	TooLong bool   // it exceeded RowBytes, so Text is empty
}

// Lines reads lines of limited length.
type Lines struct {
	in      *bufio.Reader
	number  int
	pending []Line // stack of lines that were pushed back, which Next returns first
	buffer  []byte // assembles lines too long for the bufio.Reader
}

// NewLines returns the lines of the text that Decode yields. If crEndsLine is set, a lone CR is
// treated as LF.
func NewLines(in io.Reader, encoding string, crEndsLine bool) *Lines {
	text := Decode(in, encoding)
	if crEndsLine {
		text = transform.NewReader(text, crReplacer{})
	}
	return &Lines{in: bufio.NewReaderSize(text, SampleBytes)}
}

// crReplacer replaces each lone CR with LF.
type crReplacer struct{ transform.NopResetter }

// Transform implements transform.Transformer.
func (crReplacer) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	n := copy(dst, src)
	if n > 0 && n == len(src) && src[n-1] == '\r' && !atEOF {
		n-- // hold back a trailing CR, which may be half of a CRLF
	}
	for i := range n {
		if src[i] == '\r' && (i+1 == len(src) || src[i+1] != '\n') {
			dst[i] = '\n'
		}
	}
	switch {
	case n == len(src):
	case n == len(dst):
		err = transform.ErrShortDst
	default:
		err = transform.ErrShortSrc
	}
	return n, n, err
}

// Start peeks at up to SampleBytes of the input. The result is valid until the next call.
func (l *Lines) Start() ([]byte, error) {
	start, err := l.in.Peek(SampleBytes)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return start, err
}

// Next returns the next line, or io.EOF after the last.
func (l *Lines) Next() (Line, error) {
	if top := len(l.pending) - 1; top >= 0 {
		line := l.pending[top]
		l.pending = l.pending[:top]
		return line, nil
	}

	text, err := l.in.ReadSlice('\n')
	tooLong := false
	if err != nil {
		if text, tooLong, err = l.readRest(text, err); err != nil {
			return Line{}, err
		}
	}

	l.number++
	if tooLong {
		return Line{Number: l.number, TooLong: true}, nil
	}

	end := ""
	switch {
	case bytes.HasSuffix(text, []byte("\r\n")):
		end = "\r\n"
	case bytes.HasSuffix(text, []byte("\n")):
		end = "\n"
	}
	return Line{Number: l.number, Text: string(text[:len(text)-len(end)]), End: end}, nil
}

// pushBack makes Next return lines before all others. Its cost doesn't grow with the pending lines.
func (l *Lines) pushBack(lines []Line) {
	l.pending = append(l.pending, lines...)
	slices.Reverse(l.pending[len(l.pending)-len(lines):])
}

// readRest finishes a line after the initial read returned part and err. An oversized line is
// consumed and discarded.
func (l *Lines) readRest(part []byte, err error) (text []byte, tooLong bool, _ error) {
	l.buffer = append(l.buffer[:0], part...)
	for errors.Is(err, bufio.ErrBufferFull) {
		part, err = l.in.ReadSlice('\n')
		tooLong = tooLong || len(l.buffer)+len(part) > RowBytes
		if !tooLong {
			l.buffer = append(l.buffer, part...)
		}
	}

	// The last line may lack its line end.
	isLast := errors.Is(err, io.EOF) && len(l.buffer) > 0
	if err != nil && !isLast {
		return nil, false, err
	}
	return l.buffer, tooLong, nil
}

// HasCRLineEnds reports whether the sample uses lone CRs as line endings, as old Mac spreadsheets
// do. Quoted cells may contain other line endings. If it returns false, a lone CR is cell content.
func HasCRLineEnds(start []byte) bool {
	single, others := 0, 0
	quoted := false
	for i, c := range start {
		switch {
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '\n':
			others++
		case c == '\r' && (i+1 == len(start) || (start[i+1] != '\n' && start[i+1] != '\r')):
			single++
		}
	}
	return single > others
}

// findLoneCR reads up to the first carriage return without a line feed, and reports whether there
// is one.
func findLoneCR(in *bufio.Reader) (bool, error) {
	for {
		_, err := in.ReadSlice('\r')
		switch {
		case err == nil:
			if next, _ := in.Peek(1); string(next) != "\n" {
				return true, nil
			}
		case errors.Is(err, io.EOF):
			return false, nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return false, err
		}
	}
}
