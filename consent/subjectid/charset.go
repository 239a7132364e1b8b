package subjectid

// charSet is a precomputed ASCII character set. Functions such as strings.TrimLeft rebuild their
// set on every call, which dominates their cost on short ids.
type charSet [256]bool

func newCharSet(chars string) *charSet {
	var set charSet
	for i := range len(chars) {
		set[chars[i]] = true
	}
	return &set
}

const (
	spaces    = " \t\n\f\r"
	openers   = `<([{"'`
	uppercase = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	lowercase = "abcdefghijklmnopqrstuvwxyz"
)

// Character sets for detecting ids that end in a placeholder such as "null" (see unsetValue).
var (
	space          = newCharSet(spaces)
	opener         = newCharSet(openers)
	openerOrSpace  = newCharSet(openers + spaces)
	closerOrSpace  = newCharSet(`>)]}"'` + spaces)
	nameSeparator  = newCharSet("-_. ")  // separators that can be part of a person's name
	valueSeparator = newCharSet(":/=|@") // separators that are never part of a name
	prefixEnd      = newCharSet("-_:/=|")
	anySeparator   = newCharSet("-_:/=|. ")
	partOfZero     = newCharSet("-.:0")
)

// Character sets for detecting unexpanded template variables in ids (see templateIn).
var (
	templateMark = newCharSet(`{[<%$_#@*>("`)
	wordChar     = newCharSet(uppercase + lowercase + "0123456789_")
	upperName    = newCharSet(uppercase + "_")
	variableName = newCharSet(uppercase + lowercase + "_. ")
)

func (s *charSet) has(char byte) bool { return s[char] }

// ends reports whether the last character of a string is in the set.
func (s *charSet) ends(text string) bool { return text != "" && s[text[len(text)-1]] }

// cutPrefix splits off the longest prefix of text that consists of characters in s.
func (s *charSet) cutPrefix(text string) (prefix, rest string) {
	n := 0
	for n < len(text) && s[text[n]] {
		n++
	}
	return text[:n], text[n:]
}

func (s *charSet) trimLeft(text string) string {
	_, rest := s.cutPrefix(text)
	return rest
}

func (s *charSet) trimRight(text string) string {
	for s.ends(text) {
		text = text[:len(text)-1]
	}
	return text
}
