package subjectid

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// unsetValue returns the placeholder at the end of an id, such as "null", or "". It ignores
// surrounding brackets and quotes. It is hand-written because the equivalent regexp in the tests is
// too slow for real ids with similar endings, such as "anil" and "brennan".
func unsetValue(id string) string {
	text := closerOrSpace.trimRight(id)
	bare := openerOrSpace.trimLeft(text)

	if name := undefinedName(bare); name != "" {
		return name
	}
	if number := unsetNumber(text, bare); number != "" {
		return number
	}
	if prefix := space.trimLeft(text); isBarePrefix(prefix) {
		return prefix
	}
	return unsetWord(text)
}

const undefined = "undefined"

// undefinedName returns the first word of the local part if all its words are "undefined", as in
// undefined.undefined@example.com. Otherwise it returns "".
func undefinedName(address string) string {
	for rest := address; len(rest) > len(undefined); rest = rest[len(undefined)+1:] {
		if !strings.EqualFold(rest[:len(undefined)], undefined) {
			return ""
		}

		switch rest[len(undefined)] {
		case '-', '.', '+', '_':
		case '@':
			if strings.Count(rest, "@") > 1 {
				return ""
			}
			return address[:len(undefined)]
		default:
			return ""
		}
	}
	return ""
}

// unsetNumber returns the numeric placeholder in an id, or "": -1, infinity, all zeros, or the
// all-zero UUID with an optional prefix. bare is text without leading brackets and quotes.
func unsetNumber(text, bare string) string {
	unsigned := strings.TrimPrefix(bare, "-")
	isZero := strings.HasPrefix(unsigned, "0") && strings.HasSuffix(unsigned, "0") &&
		partOfZero.trimLeft(unsigned) == ""

	// Match the all-zero UUID (HiddenDevice), unless it is only the tail of a longer string of
	// zeros.
	if prefix, found := strings.CutSuffix(text, HiddenDevice); found {
		_, lastWord := cutLastWord(prefix)
		if isLonger := isZero && len(prefix) > 1; lastWord == "" && !isLonger {
			return HiddenDevice
		}
	}

	if isZero || bare == "-1" || strings.EqualFold(unsigned, "infinity") {
		return bare
	}
	return ""
}

// isBarePrefix reports whether text is only an id prefix, such as customer-.
func isBarePrefix(text string) bool {
	const mostSeparators = 3
	word := prefixEnd.trimRight(text)
	if separators := len(text) - len(word); separators == 0 || separators > mostSeparators {
		return false
	}
	return isKind(word) || isAnyOf(word, "mailto", "tel", "urn:uuid")
}

// unsetWord returns a trailing word that denotes a missing value, or "". "undefined" always
// matches. The other words may be people's names, so they depend on what precedes them.
func unsetWord(text string) string {
	before, word := cutLastWord(text)
	switch {
	case strings.EqualFold(word, undefined):
		return word
	case word == "Array":
		if space.trimLeft(before) == "" || followsKind(before, anySeparator) {
			return word
		}
		return ""
	case strings.EqualFold(word, "n") && strings.HasSuffix(before, `\`): // as in database dumps
		before = strings.TrimSuffix(before[:len(before)-1], `\`)
	case strings.EqualFold(word, "a") && endsWithN(before): // N/A and #N/A, as in spreadsheets
		before = strings.TrimSuffix(before[:len(before)-len("n/")], "#")
	case !isMissingValue(word):
		return ""
	}

	if excludesName(before) {
		return text[len(before):]
	}
	return ""
}

func isMissingValue(word string) bool {
	return isAnyOf(word, "null", "none", "nil", "nan", "true", "false", "anonymous",
		"anonymoususer")
}

func endsWithN(text string) bool {
	return strings.HasSuffix(text, "n/") || strings.HasSuffix(text, "N/")
}

// excludesName reports whether the text before a word rules out that the word is part of a person's
// name.
func excludesName(before string) bool {
	isAlone := space.trimLeft(before) == "" || opener.ends(before)
	return isAlone || valueSeparator.ends(nameSeparator.trimRight(before)) ||
		followsKind(before, nameSeparator)
}

// followsKind reports whether text ends with an id prefix and separators, such as crm_user_.
func followsKind(text string, separators *charSet) bool {
	_, word := cutLastWord(separators.trimRight(text))
	return separators.ends(text) && isKind(word)
}

// isKind reports whether word is a common id prefix, rather than a person's name.
func isKind(word string) bool {
	return isAnyOf(word, "account", "client", "contact", "cookie", "customer", "device", "email",
		"id", "kunde", "member", "person", "phone", "subscriber", "uid", "user", "visitor")
}

// isAnyOf reports whether word equals one of the given lowercase words, ignoring case.
func isAnyOf(word string, words ...string) bool {
	if word == "" {
		return false
	}

	// Compare first bytes as a cheap filter. Let non-ASCII bytes pass, because the long s and the
	// Kelvin sign case-fold to s and k.
	first := word[0] | ' '
	for _, candidate := range words {
		mayMatch := first == candidate[0] || first >= utf8.RuneSelf
		if mayMatch && strings.EqualFold(word, candidate) {
			return true
		}
	}
	return false
}

// cutLastWord splits off the trailing run of letters.
func cutLastWord(text string) (before, word string) {
	const iotaSubscript = '\u0345' // a combining mark, but a letter when uppercased
	before = text
	for before != "" {
		last, size := utf8.DecodeLastRuneInString(before)
		if !unicode.IsLetter(last) && last != iotaSubscript {
			break
		}
		before = before[:len(before)-size]
	}
	return before, text[len(before):]
}
