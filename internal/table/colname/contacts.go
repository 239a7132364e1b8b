package colname

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Words lists the words for email, phones and other people in column names. Each line has a kind, a
// language and its words. A hyphen marks an optional word break, and * matches any suffix.
//
//go:embed words.txt
var Words string

// word is a folded entry of Words.
type word struct {
	text      string
	hasEnding bool
}

var wordsByKind = sync.OnceValue(func() map[string][]word {
	kinds := map[string][]word{}
	for line := range strings.Lines(Words) {
		fields := strings.Fields(line)
		for _, text := range fields[2:] {
			folded := word{string(NewLetters().Fold(text).Text), strings.HasSuffix(text, "*")}
			kinds[fields[0]] = append(kinds[fields[0]], folded)
		}
	}
	return kinds
})

// NamesPhones reports whether a column's name has a word for phones, as "Mobile no." does.
func NamesPhones(name string) bool {
	return hasWord(name, "phone", "autocall", "messenger", "whatsapp", "sms", "fax")
}

// NamesContacts reports whether a column's name has a word for phones or email.
func NamesContacts(name string) bool { return NamesPhones(name) || hasWord(name, "email", "mail") }

// NamesOtherPerson reports whether a column is about somebody else, as "Owner email" is.
func NamesOtherPerson(name string) bool { return hasWord(name, "owner") }

// contactEnding matches what may follow a word without a word break, as in "faxnummer".
var contactEnding = regexp.MustCompile(`^(?:s|no|nr|num(?:ber|mer|ero)?|ad+res+e?)?$`)

// hasWord reports whether a name has a word of one of the kinds. A word that takes any suffix may
// also be part of a compound, such as "homephone".
func hasWord(name string, kinds ...string) bool {
	l := NewLetters().Fold(name)
	text := string(l.Text)

	isInName := func(w word) bool {
		for at := range len(text) {
			if !strings.HasPrefix(text[at:], w.text) {
				continue
			}
			end := at + len(w.text)
			if w.hasEnding || l.Starts[at] && contactEnding.MatchString(text[end:l.Next(end-1)]) {
				return true
			}
		}
		return false
	}
	return slices.ContainsFunc(kinds, func(kind string) bool {
		return slices.ContainsFunc(wordsByKind()[kind], isInName)
	})
}
