package lists

import (
	"slices"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// foldName reduces name to lowercase letters and digits, without accents. "ä" and "ae" fold to the
// same string. Non-Latin letters are preserved.
func foldName(name string) string {
	l := newLetters().fold(name)
	if slices.Contains(l.text, otherLetter) {
		return normalizeName(name)
	}
	// Also shorten "ae" to "a" etc. where the pair spans two words.
	return umlauts.Replace(string(l.text))
}

var umlauts = strings.NewReplacer("ae", "a", "oe", "o", "ue", "u")

// letters holds a string's letters and digits, lowercased and without accents, and its word
// boundaries.
type letters struct {
	text   []byte
	starts []bool // whether a word starts at this position; has one more element than text
	// symbols counts the characters that may change the meaning, as in "yes 🚫".
	symbols int
}

// otherLetter represents a letter that isn't Latin.
const otherLetter = '?'

// newLetters returns an empty buffer. The function is inlined, so the buffer can stay on the stack.
func newLetters() letters {
	const usual = 64
	return letters{make([]byte, 0, usual), make([]bool, 0, usual+1), 0}
}

// fold appends the folded form of text. Camel case separates words, so HasOptedOut has three.
func (l letters) fold(text string) letters {
	isStart, afterLower := true, false
	for _, c := range text {
		folded := foldLetter(c)
		if folded <= combining && isSymbol(c) {
			l.symbols++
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
		if folded == 'e' && !isStart && strings.IndexByte("aou", l.text[len(l.text)-1]) >= 0 {
			continue
		}

		l.text = append(l.text, folded)
		l.starts = append(l.starts, isStart)
		isStart = false
		if c == 'ß' {
			l.text = append(l.text, 's')
			l.starts = append(l.starts, false)
		}
	}

	l.starts = append(l.starts, true)
	return l
}

// changesKind reports whether appending next would switch from letters to digits, or from digits to
// letters.
func (l letters) changesKind(next byte) bool {
	return len(l.text) > 0 && isDigit(l.text[len(l.text)-1]) != isDigit(next)
}

// isCapital is unicode.IsUpper with an ASCII fast path.
func isCapital(c rune) bool {
	if c < 0x80 {
		return c >= 'A' && c <= 'Z'
	}
	return unicode.IsUpper(c)
}

// next returns the offset of the first word boundary after the given offset.
func (l *letters) next(at int) int {
	for at++; !l.starts[at]; at++ {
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

// isSymbol reports whether c is unusual in plain text, such as an emoji or a strikethrough. Check
// marks and currency signs aren't symbols.
func isSymbol(c rune) bool {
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

// phrase is a string parsed into vocabulary words.
type phrase struct {
	words   []meaning // the known words
	all     meaning   // bitwise OR of the elements of words
	unknown int       // number of unrecognized words and symbols
}

func (p phrase) has(means meaning) bool { return p.all&means != 0 }

// isOnly reports whether the phrase consists solely of filler words and words with one of the given
// meanings.
func (p *phrase) isOnly(allowed meaning) bool {
	return p.unknown == 0 && !slices.ContainsFunc(p.words, func(word meaning) bool {
		return word&(allowed|fillerWord) == 0
	})
}

func (p *phrase) add(word meaning) {
	p.words, p.all = append(p.words, word), p.all|word
}

// wordTrie is a trie of the known keywords, lowercased and without accents.
type wordTrie struct{ nodes []wordNode }

type wordNode struct {
	next          [26]uint16
	means         meaning // meaning of the word that ends at this node, or 0
	borders       uint32  // bit set of the positions at which the word may be split
	hasEnding     bool    // the word matches with any suffix
	leadsToOptOut bool    // this subtree contains an opt-out keyword
}

// words returns the vocabulary.
var words = sync.OnceValue(func() *wordTrie {
	t := &wordTrie{nodes: make([]wordNode, 1)}
	for line := range strings.Lines(vocabulary) {
		columns := strings.Fields(line)
		if len(columns) < 3 {
			continue
		}
		for _, word := range columns[2:] {
			t.add(word, meaningNames[columns[0]])
		}
	}
	return t
})

// add inserts a vocabulary entry into the trie.
func (t *wordTrie) add(word string, means meaning) {
	word, hasEnding := strings.CutSuffix(word, "*")
	l := newLetters().fold(word)
	isSingleLetter := len(l.text) == 1 && means != fillerWord
	if len(l.text) == 0 || isDigit(l.text[0]) || isSingleLetter {
		return // marks such as "x" match only whole cells
	}
	at, borders := uint16(0), uint32(0)
	for i, c := range l.text {
		if i > 0 && l.starts[i] {
			borders |= 1 << i
		}
		next := t.nodes[at].next[c-'a']
		if next == 0 {
			next = uint16(len(t.nodes))
			t.nodes = append(t.nodes, wordNode{})
			t.nodes[at].next[c-'a'] = next
		}
		at = next
		t.nodes[at].leadsToOptOut = t.nodes[at].leadsToOptOut || means&partOfDenial != 0
	}
	n := &t.nodes[at]
	n.means, n.borders, n.hasEnding = n.means|means, n.borders|borders, n.hasEnding || hasEnding
}

// parse splits a text into words.
func (t *wordTrie) parse(text string) phrase {
	var p phrase
	l := newLetters().fold(text)
	p.unknown = l.symbols

	for at := 0; at < len(l.text); {
		// In "List no. 5", "no" abbreviates "number".
		beginsWithNo := len(l.text) > at+2 && l.text[at] == 'n' && l.text[at+1] == 'o'
		isNumberSign := beginsWithNo && l.starts[at] && isDigit(l.text[at+2])
		if isDigit(l.text[at]) || isNumberSign {
			p.add(fillerWord)
			at = l.next(at)
			continue
		}

		known := len(p.words)
		if end := t.match(&l, at, &p); end > 0 {
			at = end
			continue
		}

		// The word is unknown, but may contain an opt-out keyword.
		p.words = p.words[:known]
		p.unknown++
		end := l.next(at)
		for i := at + 1; i < end; i++ {
			if inner := t.denialAt(&l, i); inner != 0 {
				p.add(inner)
				break
			}
		}
		at = end
	}
	return p
}

// match looks up the word that starts at the given offset, splitting compounds, and adds its
// meanings to p. It returns the word's end offset, or 0 if any part is unknown.
func (t *wordTrie) match(l *letters, at int, p *phrase) int {
	type candidate struct{ end, node int }
	var found [12]candidate
	count, node, crossed := 0, 0, uint32(0)
	for i := at; i < len(l.text) && l.text[i] >= 'a' && count < len(found); i++ {
		if i > at && l.starts[i] {
			crossed |= 1 << min(i-at, 31)
		}
		if node = int(t.nodes[node].next[l.text[i]-'a']); node == 0 {
			break
		}
		if n := &t.nodes[node]; n.means != 0 && crossed&^n.borders == 0 {
			found[count] = candidate{i + 1, node}
			count++
		}
	}
	for _, f := range slices.Backward(found[:count]) {
		n := &t.nodes[f.node]
		if l.starts[f.end] {
			p.add(n.means)
			return f.end
		}
		if end := t.matchRest(l, at, f.end, n, p); end > 0 {
			return end
		}
	}
	return 0
}

// matchRest matches the letters that follow a known word, as the rest of a compound or as a suffix.
func (t *wordTrie) matchRest(l *letters, at, from int, n *wordNode, p *phrase) int {
	border := l.next(from)
	rest := string(l.text[from:border])
	isLong := from-at > 3 || n.means&(channelWords|subscribedWord) != 0
	if isLong {
		known, all := len(p.words), p.all
		p.add(n.means)
		for _, link := range []string{"", "s", "e", "n", "en", "es", "er"} {
			if len(rest) >= len(link)+4 && strings.HasPrefix(rest, link) {
				if end := t.match(l, from+len(link), p); end > 0 {
					return end
				}
			}
		}
		p.words, p.all = p.words[:known], all
	}
	if n.hasEnding || from-at > 3 && slices.Contains(wordEndings, rest) {
		p.add(n.means)
		return border
	}
	return 0
}

// wordEndings are the inflection suffixes allowed on words of more than three letters.
var wordEndings = []string{"s", "e", "n", "en", "er", "es", "em"}

// denialAt returns the meaning of the opt-out keyword that starts at offset at, or 0 if there is
// none.
func (t *wordTrie) denialAt(l *letters, at int) meaning {
	const shortest = 5 // shorter keywords would match inside unrelated words
	node := 0
	for i := at; i < len(l.text) && l.text[i] >= 'a'; i++ {
		node = int(t.nodes[node].next[l.text[i]-'a'])
		if node == 0 || !t.nodes[node].leadsToOptOut {
			return 0
		}
		if found := t.nodes[node].means & denialWords; found != 0 && i-at+1 >= shortest {
			return found
		}
		if l.starts[i+1] {
			return 0
		}
	}
	return 0
}

// mayDeny reports whether text may contain an opt-out keyword. It is a fast prefilter for parse.
func (t *wordTrie) mayDeny(text string) bool {
	l := newLetters().fold(text)
	for at := range l.text {
		node := 0
		for i := at; i < len(l.text) && l.text[i] >= 'a'; i++ {
			node = int(t.nodes[node].next[l.text[i]-'a'])
			if node == 0 || !t.nodes[node].leadsToOptOut {
				break
			}
			means := t.nodes[node].means
			isLongDenial := means&denialWords != 0 && i-at > 3
			beginsDenial := means&partOfDenial != 0 && l.starts[at]
			if isLongDenial || beginsDenial {
				return true
			}
		}
	}
	return false
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// cleanText trims whitespace, quotes and a spreadsheet's leading apostrophe from a cell. It also
// removes invisible characters, and normalizes Unicode spaces.
func cleanText(value string) string {
	if !isPrintableASCII(value) {
		value = strings.Map(cleanRune, value)
	}
	return strings.Trim(value, ` '"`)
}

// isPrintableASCII reports whether text contains only printable ASCII characters.
func isPrintableASCII(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c >= 0x7f })
}

// cleanRune is a mapping for strings.Map. It removes invisible characters (zero-width spaces, soft
// hyphens, byte order marks, direction marks), and replaces every space by a plain one.
func cleanRune(r rune) rune {
	switch {
	case unicode.IsSpace(r):
		return ' '
	case unicode.Is(unicode.Cf, r) || unicode.IsControl(r):
		return -1
	}
	return r
}
