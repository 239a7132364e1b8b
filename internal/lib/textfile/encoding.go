// Package textfile reads text files in common encodings as lines, delimited rows or JSON values.
// Memory use is bounded by the longest row.
package textfile

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// Supported encodings.
const (
	UTF8    = "utf-8"
	UTF16   = "utf-16"
	Windows = "windows-1252"
)

// BOM is the byte order mark of UTF-8.
const BOM = "\xef\xbb\xbf"

// ParseEncoding returns the named encoding. As in browsers, Latin-1 is treated as Windows-1252,
// which is a superset of its printable characters.
func ParseEncoding(name string) (string, error) {
	switch strings.ToLower(name) {
	case "":
		return "", nil
	case "utf-8", "utf8":
		return UTF8, nil
	case "utf-16", "utf16":
		return UTF16, nil
	case "windows-1252", "cp1252", "iso-8859-1", "latin1":
		return Windows, nil
	}
	return "", fmt.Errorf("unknown encoding %q: use %s, %s or %s", name, UTF8, Windows, UTF16)
}

// SampleBytes is the number of bytes that are inspected if a file can't be read twice.
const SampleBytes = 64 << 10

// bomEncoding returns the encoding that a byte order mark identifies, or "" without a mark.
func bomEncoding(start []byte) string {
	switch {
	case bytes.HasPrefix(start, []byte(BOM)):
		return UTF8
	case bytes.HasPrefix(start, []byte("\xff\xfe")), bytes.HasPrefix(start, []byte("\xfe\xff")):
		return UTF16
	}
	return ""
}

// ErrNoText is returned for a file with binary data.
var ErrNoText = errors.New("not a text file: save it as CSV")

// DetectEncoding returns the stated encoding, or else detects it, and reports whether there is a
// byte order mark. It rejects files that aren't plain text.
func DetectEncoding(in io.Reader, stated string) (encoding string, hasBOM bool, err error) {
	text := bufio.NewReaderSize(in, SampleBytes)
	start, err := text.Peek(SampleBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", false, err
	}

	content := strings.TrimLeft(strings.TrimPrefix(string(start), BOM), " \t\r\n")
	for _, s := range signatures {
		// Markup tags are case-insensitive.
		isTag := s.start[0] == '<' && len(content) >= len(s.start) &&
			strings.EqualFold(content[:len(s.start)], s.start)
		if isTag || strings.HasPrefix(content, s.start) {
			return "", false, s.err
		}
	}

	marked := bomEncoding(start)
	encoding = cmp.Or(stated, marked)
	if encoding != "" {
		return encoding, marked != "", nil
	}

	var zeros [2]int // in UTF-16, every other byte of ASCII letters is 0
	for i, c := range start {
		if c == 0 {
			zeros[i%2]++
		}
	}
	if max(zeros[0], zeros[1]) > len(start)/4 && min(zeros[0], zeros[1]) == 0 {
		return "", false,
			fmt.Errorf("%w: found UTF-16 without a byte order mark", ErrNoText)
	}

	encoding, err = guessEncoding(text)
	return encoding, false, err
}

// guessEncoding scans an entire file that has no byte order mark, in constant memory. It assumes
// UTF-8 with some corrupt rows if valid UTF-8 characters outnumber invalid bytes, and Windows-1252
// otherwise. This works because Windows-1252 umlauts are hardly ever valid UTF-8.
func guessEncoding(in *bufio.Reader) (string, error) {
	var counts encodingCounts
	for {
		text, err := in.Peek(in.Size())
		isLast := errors.Is(err, io.EOF)
		if err != nil && !isLast {
			return "", err
		}

		_, _ = in.Discard(counts.add(text, isLast)) // can't fail for buffered bytes
		if isLast {
			return counts.encoding()
		}
	}
}

// encodingCounts accumulates byte statistics for encoding detection.
type encodingCounts struct {
	valid   int // UTF-8 characters beyond ASCII
	invalid int // bytes that aren't valid UTF-8
	words   nonASCIIRuns
}

// add scans a chunk, and returns the number of bytes consumed. An incomplete trailing rune is left
// for the next chunk, unless isLast is set.
func (c *encodingCounts) add(text []byte, isLast bool) (used int) {
	for used < len(text) {
		rest := text[used:]
		if ascii := asciiPrefix(rest); ascii > 0 {
			c.words.add(0)
			used += ascii
			continue
		}
		if !isLast && !utf8.FullRune(rest) {
			break
		}

		_, size := utf8.DecodeRune(rest)
		if size == 1 {
			c.invalid++
			c.words.add(rest[0])
		} else {
			c.valid++
			// Count this as a non-ASCII character too, because text in a legacy encoding can be
			// valid UTF-8 by chance.
			c.words.add(utf8.RuneSelf)
		}
		used += size
	}
	return used
}

// encoding picks UTF-8 or Windows-1252 from the statistics, or fails if the input looks like
// another encoding. Call it after the last add.
func (c *encodingCounts) encoding() (string, error) {
	c.words.add(0)

	switch {
	case c.invalid <= c.valid:
		return UTF8, nil
	case c.words.long > c.words.short:
		return "", errors.New("unsupported text encoding: save the file as UTF-8")
	default:
		return Windows, nil
	}
}

// asciiPrefix returns the number of ASCII bytes at the start of a text.
func asciiPrefix(text []byte) int {
	const wordBytes, highBits = 8, 0x8080808080808080

	n := 0
	for n+wordBytes <= len(text) && binary.LittleEndian.Uint64(text[n:])&highBits == 0 {
		n += wordBytes
	}
	for n < len(text) && text[n] < utf8.RuneSelf {
		n++
	}
	return n
}

// nonASCIIRuns counts the bytes outside ASCII by the length of their runs. Accented letters in
// Western European languages are single or in pairs, while Cyrillic, Greek or Asian encodings
// produce whole words of such bytes.
type nonASCIIRuns struct {
	// long and short count the bytes in long and short sequences of non-ASCII bytes. A sequence is
	// long if at least 4 of its bytes differ from the preceding byte.
	long, short  int
	run, changes int
	last         byte
}

func (r *nonASCIIRuns) add(b byte) {
	const wordLength = 4
	if b >= utf8.RuneSelf {
		if r.run++; b != r.last {
			r.changes++
		}
		r.last = b
		return
	}
	if r.changes >= wordLength {
		r.long += r.run
	} else {
		r.short += r.run
	}
	r.run, r.changes, r.last = 0, 0, 0
}

// IsValid reports whether the cells of a row were decoded without errors. Decoders replace
// invalid bytes by U+FFFD. UTF-8 isn't decoded, so it is validated here.
func IsValid(cells []string, encoding string) bool {
	isValid := utf8.ValidString
	if encoding != UTF8 {
		isValid = func(text string) bool { return !strings.ContainsRune(text, utf8.RuneError) }
	}

	for _, cell := range cells {
		if !isValid(cell) {
			// Retry with the cells joined, in case a delimiter split a multibyte character.
			return isValid(strings.Join(cells, ""))
		}
	}
	return true
}

// signatures lists the magic bytes of unsupported formats, which are rejected regardless of file
// extension.
var signatures = []struct {
	start string // matched case-insensitively if it is a markup tag
	err   error
}{
	// Password-protected workbooks use the same container as pre-2007 .xls files.
	{"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", LegacyWorkbook.Wrap(
		errors.New(".xls and password-protected workbooks " +
			"aren't supported: save as .xlsx without a password, or as CSV"))},
	{"%PDF-", PDF.Wrap(errors.New("PDF files aren't supported: export the list as CSV"))},
	{"\xff\xd8\xff", errPicture}, {"\x89PNG", errPicture}, {"GIF8", errPicture},
	{"\x1f\x8b", Compressed.Wrap(
		errors.New("gzip files aren't supported: decompress the file first"))},
	{"7z\xbc\xaf\x27\x1c", Compressed.Wrap(
		errors.New("7-Zip files aren't supported: decompress the file first"))},
	{"Rar!\x1a", Compressed.Wrap(
		errors.New("RAR files aren't supported: decompress the file first"))},
	{"{\\rtf", RTF.Wrap(
		errors.New("RTF documents aren't supported: save the list as CSV"))},
	{"<!doctype", errMarkup}, {"<html", errMarkup}, {"<table", errMarkup}, {"<?xml", errMarkup},
	{"<meta", errMarkup},
}

var errPicture = Image.Wrap(errors.New("images aren't supported: use a CSV or .xlsx file"))

// errMarkup is returned for web pages and XML, which some tools export with the extension .xls.
var errMarkup = OtherSpreadsheet.Wrap(errors.New(
	"HTML and XML aren't supported: open the file in a spreadsheet, and save it as .xlsx or CSV"))
