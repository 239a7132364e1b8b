package lists

import (
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
)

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
	for line := range strings.Lines(vocabulary + colname.Words) {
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
	l := colname.NewLetters().Fold(word)
	isSingleLetter := len(l.Text) == 1 && means != fillerWord
	if len(l.Text) == 0 || idcell.IsDigit(l.Text[0]) || isSingleLetter {
		return // marks such as "x" match only whole cells
	}
	at, borders := uint16(0), uint32(0)
	for i, c := range l.Text {
		if i > 0 && l.Starts[i] {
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
	l := colname.NewLetters().Fold(text)
	p.unknown = l.Symbols

	for at := 0; at < len(l.Text); {
		// In "List no. 5", "no" abbreviates "number".
		beginsWithNo := len(l.Text) > at+2 && l.Text[at] == 'n' && l.Text[at+1] == 'o'
		isNumberSign := beginsWithNo && l.Starts[at] && idcell.IsDigit(l.Text[at+2])
		if idcell.IsDigit(l.Text[at]) || isNumberSign {
			p.add(fillerWord)
			at = l.Next(at)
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
		end := l.Next(at)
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
func (t *wordTrie) match(l *colname.Letters, at int, p *phrase) int {
	type candidate struct{ end, node int }
	var found [12]candidate
	count, node, crossed := 0, 0, uint32(0)
	for i := at; i < len(l.Text) && l.Text[i] >= 'a' && count < len(found); i++ {
		if i > at && l.Starts[i] {
			crossed |= 1 << min(i-at, 31)
		}
		if node = int(t.nodes[node].next[l.Text[i]-'a']); node == 0 {
			break
		}
		if n := &t.nodes[node]; n.means != 0 && crossed&^n.borders == 0 {
			found[count] = candidate{i + 1, node}
			count++
		}
	}
	for _, f := range slices.Backward(found[:count]) {
		n := &t.nodes[f.node]
		if l.Starts[f.end] {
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
func (t *wordTrie) matchRest(l *colname.Letters, at, from int, n *wordNode, p *phrase) int {
	border := l.Next(from)
	rest := string(l.Text[from:border])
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
func (t *wordTrie) denialAt(l *colname.Letters, at int) meaning {
	const shortest = 5 // shorter keywords would match inside unrelated words
	node := 0
	for i := at; i < len(l.Text) && l.Text[i] >= 'a'; i++ {
		node = int(t.nodes[node].next[l.Text[i]-'a'])
		if node == 0 || !t.nodes[node].leadsToOptOut {
			return 0
		}
		if found := t.nodes[node].means & denialWords; found != 0 && i-at+1 >= shortest {
			return found
		}
		if l.Starts[i+1] {
			return 0
		}
	}
	return 0
}

// mayDeny reports whether text may contain an opt-out keyword. It is a fast prefilter for parse.
func (t *wordTrie) mayDeny(text string) bool {
	l := colname.NewLetters().Fold(text)
	for at := range l.Text {
		node := 0
		for i := at; i < len(l.Text) && l.Text[i] >= 'a'; i++ {
			node = int(t.nodes[node].next[l.Text[i]-'a'])
			if node == 0 || !t.nodes[node].leadsToOptOut {
				break
			}
			means := t.nodes[node].means
			isLongDenial := means&denialWords != 0 && i-at > 3
			beginsDenial := means&partOfDenial != 0 && l.Starts[at]
			if isLongDenial || beginsDenial {
				return true
			}
		}
	}
	return false
}
