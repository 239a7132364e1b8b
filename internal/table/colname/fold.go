package colname

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// Fold reduces name to lowercase letters and digits, without accents. "ä" and "ae" fold to the
// same string. Non-Latin letters are preserved.
func Fold(name string) string {
	l := NewLetters().Fold(name)
	if slices.Contains(l.Text, otherLetter) {
		return Normalize(name)
	}
	// Also shorten "ae" to "a" etc. where the pair spans two words.
	return Umlauts.Replace(string(l.Text))
}

// Normalize returns the letters and digits of a column name in lower case, so that
// E-Mail-Adresse and email_adresse are equal.
func Normalize(name string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsLetter(c) || unicode.IsDigit(c) {
			return unicode.ToLower(c)
		}
		return -1
	}, name)
}

// Key normalizes the case and whitespace of a column name or value.
func Key(text string) string {
	return strings.ToLower(strings.Join(strings.Fields(text), " "))
}

// Equal returns a predicate that matches name case-insensitively.
func Equal(name string) func(string) bool {
	name = strings.TrimSpace(name)
	return func(other string) bool { return strings.EqualFold(name, strings.TrimSpace(other)) }
}

// Umlauts shortens the spellings of umlauts in a lowercase text, as Fold does.
var Umlauts = strings.NewReplacer("ae", "a", "oe", "o", "ue", "u")

// Letters holds a string's letters and digits, lowercased and without accents, and its word
// boundaries.
type Letters struct {
	Text   []byte
	Starts []bool // whether a word starts at this position; has one more element than text
	// symbols counts the characters that may change the meaning, as in "yes 🚫".
	Symbols int
}

// otherLetter represents a letter that isn't Latin.
const otherLetter = '?'

// NewLetters returns an empty buffer. The function is inlined, so the buffer can stay on the stack.
func NewLetters() Letters {
	const usual = 64
	return Letters{make([]byte, 0, usual), make([]bool, 0, usual+1), 0}
}

// Fold appends the folded form of text. Camel case separates words, so HasOptedOut has three.
func (l Letters) Fold(text string) Letters {
	isStart, afterLower := true, false
	for _, c := range text {
		folded := foldLetter(c)
		if folded <= combining && IsSymbol(c) {
			l.Symbols++
		}

		switch folded {
		case 0:
			// Any character but a letter or a digit ends the word.
			isStart, afterLower = true, false
			continue
		case combining:
			continue
		}

		isUpper := isCapital(c)
		isStart = isStart || (afterLower && isUpper) || l.changesKind(folded)
		afterLower = !isUpper && folded >= 'a'

		// "ae" is a spelling of "ä", which is folded to "a".
		if folded == 'e' && !isStart && strings.IndexByte("aou", l.Text[len(l.Text)-1]) >= 0 {
			continue
		}

		l.Text = append(l.Text, folded)
		l.Starts = append(l.Starts, isStart)
		isStart = false
		if c == 'ß' {
			l.Text = append(l.Text, 's')
			l.Starts = append(l.Starts, false)
		}
	}

	l.Starts = append(l.Starts, true)
	return l
}

// changesKind reports whether appending next would switch from letters to digits, or from digits to
// letters.
func (l Letters) changesKind(next byte) bool {
	return len(l.Text) > 0 &&
		unicode.IsDigit(rune(l.Text[len(l.Text)-1])) != unicode.IsDigit(rune(next))
}

// isCapital is unicode.IsUpper with an ASCII fast path.
func isCapital(c rune) bool {
	if c < 0x80 {
		return c >= 'A' && c <= 'Z'
	}
	return unicode.IsUpper(c)
}

// Next returns the offset of the first word boundary after the given offset.
func (l *Letters) Next(at int) int {
	for at++; !l.Starts[at]; at++ {
	}
	return at
}

// combining is the result of foldLetter for a combining accent.
const combining = 1

// foldLetter returns a letter without its accent, a digit, or 0 for any other character.
func foldLetter(c rune) byte {
	switch {
	case c >= 'a' && c <= 'z', c >= '0' && c <= '9':
		return byte(c)
	case c >= 'A' && c <= 'Z':
		return byte(c) + 'a' - 'A'
	case c < 0x80:
		return 0
	case c >= 0xC0 && c <= 0xFF:
		return latinLetters[c-0xC0]
	case unicode.Is(unicode.Mn, c):
		return combining
	case !unicode.IsLetter(c) && !unicode.IsDigit(c):
		return 0
	}
	if plain, found := otherLatin[unicode.ToLower(c)]; found {
		return plain
	}
	if base := norm.NFKD.String(string(c)); base[0] < 0x80 {
		return foldLetter(rune(base[0]))
	}
	return otherLetter
}

// IsSymbol reports whether c is unusual in plain text, such as an emoji or a strikethrough. Check
// marks and currency signs aren't symbols.
func IsSymbol(c rune) bool {
	const firstOverlay, lastOverlay = 0x334, 0x338
	switch {
	case c < 0x80:
		return c == '~'
	case c >= firstOverlay && c <= lastOverlay, strings.ContainsRune("†‡", c):
		return true
	}
	return !unicode.In(c, unicode.L, unicode.N, unicode.M, unicode.P, unicode.Z, unicode.C,
		unicode.Sc) && !strings.ContainsRune("✓✔✅☑®™°", c)
}

// latinLetters are the letters of U+00C0 to U+00FF without their accents.
const latinLetters = "aaaaaaaceeeeiiiidnooooo\x00ouuuuytsaaaaaaaceeeeiiiidnooooo\x00ouuuuyty"

// otherLatin maps Latin letters without a Unicode decomposition to ASCII.
var otherLatin = map[rune]byte{'ł': 'l', 'đ': 'd', 'ı': 'i', 'œ': 'o', 'ħ': 'h', 'ŧ': 't'}
