package textfile

import (
	"bufio"
	"strings"
	"testing"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// mixedText generates a mix of ASCII runs, valid and truncated UTF-8 sequences, and Windows-1252
// letters.
var mixedText = rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]string{
	"a", "1234567", "abcdefgh", "ü", "€", "😀", "\uFFFD", "\xc3", "\xbc", "\xe2\x82", "\xfc",
	"\xef\xf0\xe8\xe2\xe5",
}), 0, 20), func(pieces []string) string { return strings.Join(pieces, "") })

// countByCharacter is a reference implementation of encodingCounts.add. It takes the whole input at
// once and has no ASCII fast path.
func countByCharacter(text string) (c encodingCounts) {
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case size > 1:
			c.valid++
			c.words.add(utf8.RuneSelf)
		case r == utf8.RuneError:
			c.invalid++
			c.words.add(text[0])
		default:
			c.words.add(0)
		}
		text = text[size:]
	}
	return c
}

func TestCountsDoNotDependOnParts(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		text := mixedText.Draw(t, "text")
		want := countByCharacter(text)

		for cut := range len(text) + 1 {
			var got encodingCounts
			used := got.add([]byte(text[:cut]), false)
			got.add([]byte(text[used:]), true)
			if got != want {
				t.Fatalf("counts with the input split at byte %d = %+v, want %+v", cut, got, want)
			}
		}

		wantEncoding, wantErr := want.encoding()
		encoding, err := guessEncoding(bufio.NewReaderSize(strings.NewReader(text), 16))
		if encoding != wantEncoding || (err == nil) != (wantErr == nil) {
			t.Fatalf("guessEncoding() = %q, %v, want %q, %v", encoding, err, wantEncoding, wantErr)
		}
	})
}

func TestCellsAreAsValidAsTheirText(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		text := mixedText.Draw(t, "text")
		if rapid.Bool().Draw(t, "valid") {
			text = strings.ToValidUTF8(text, "")
		}

		for cut := range len(text) + 1 {
			got := IsValid([]string{text[:cut], text[cut:]}, UTF8)
			if got != utf8.ValidString(text) {
				t.Fatalf("IsValid() with the input split at byte %d = %t, want %t", cut, got, !got)
			}
		}
	})
}
