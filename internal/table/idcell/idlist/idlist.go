// Package idlist splits a table cell that lists several ids. It reads joined values such as
// "a, b", PostgreSQL arrays, JSON arrays, and the lists that Python and DuckDB print.
package idlist

import (
	"encoding/json"
	"regexp"
	"strings"
	"unicode"
)

// MayBeList reports whether a trimmed cell has a comma, a semicolon or a brace, or is enclosed in
// brackets. Such a cell may also be a single id.
func MayBeList(cell string) bool {
	for i := range len(cell) { // for short cells, strings.ContainsAny is much slower
		switch cell[i] {
		case ',', ';', '{', '}':
			return true
		}
	}
	return isBracketed(cell)
}

func isBracketed(cell string) bool {
	return strings.HasPrefix(cell, "[") && strings.HasSuffix(cell, "]")
}

// Split returns the non-empty parts of a trimmed cell, without their quotes. Nested arrays are
// flattened.
//
// isWellFormed is false if the cell has other syntax than that of a list, such as the keys of an
// object or an unclosed quote. The parts may then be fragments of ids.
func Split(cell string) (parts []string, isWellFormed bool) {
	s := splitter{separators: ",;{}", quotes: `"`, inBrackets: isBracketed(cell)}

	// Brackets and apostrophes also occur in ids, such as [clan]bo and 't Hooft, so only an array
	// gives them a meaning.
	if s.inBrackets {
		s.separators += "[]"
		s.maySpaceItems = !strings.Contains(cell, ",")
	}
	if s.inBrackets || strings.HasPrefix(cell, "{") {
		s.quotes += "'"
	}

	for rest := trimStart(cell); rest != ""; rest = trimStart(rest) {
		if s.isSeparator(rest[0]) {
			s.addSeparator(rest[0])
			rest = rest[1:]
		} else {
			rest = s.addPart(rest)
		}
	}
	return s.parts, !s.isMalformed && s.depth == 0
}

// Pieces returns the non-blank texts between the separators, parentheses, brackets and quotes of a
// cell, at any depth. It needs no valid syntax, so a piece may also be a word such as Set.
func Pieces(cell string) (pieces []string) {
	s := splitter{separators: ",;{}[]()", quotes: `"'`}
	add := func(piece string) {
		if strings.TrimSpace(piece) != "" {
			pieces = append(pieces, piece)
		}
	}

	for rest := trimStart(cell); rest != ""; rest = trimStart(rest) {
		if value, after, isQuoted := s.cutQuoted(rest); isQuoted {
			add(value)
			pieces, rest = append(pieces, Pieces(value)...), after
			continue
		}

		bare := unquotedText.FindString(rest)
		add(strings.Trim(strings.TrimSpace(bare), s.quotes))
		rest = rest[max(len(bare), 1):]
	}

	// Quotes may also follow other text, as in id='a'.
	for _, quoted := range quotedText.FindAllString(cell, -1) {
		add(quoted[1 : len(quoted)-1])
	}
	return pieces
}

var (
	// unquotedText ends at a separator. It includes an area code, as in (650) 555-0104.
	unquotedText = regexp.MustCompile(`^(?:\(\+?[0-9]+\)[ .-]*[0-9]|[^,;{}\[\]()])*`)
	quotedText   = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`)
)

func trimStart(text string) string { return strings.TrimLeftFunc(text, unicode.IsSpace) }

// splitter is the state of Split.
type splitter struct {
	separators, quotes string
	inBrackets         bool
	maySpaceItems      bool // the cell is an array without commas

	parts       []string
	depth       int  // the number of open arrays
	endsItem    bool // the last token was a part or the end of an array
	isMalformed bool
}

func (s *splitter) isSeparator(c byte) bool { return strings.IndexByte(s.separators, c) >= 0 }

func (s *splitter) addSeparator(c byte) {
	switch c {
	case '{', '[':
		isObject := c == '{' && s.inBrackets
		s.isMalformed = s.isMalformed || s.endsItem || isObject
		s.depth++
	case '}', ']':
		s.isMalformed = s.isMalformed || s.depth == 0
		s.depth--
	}
	s.endsItem = c == '}' || c == ']'
}

// addPart reads the part at the start of text, and returns the remaining text.
func (s *splitter) addPart(text string) (rest string) {
	part, rest, isQuoted := s.cutQuoted(text)
	if !isQuoted {
		end := strings.IndexAny(text, s.separators)
		if end < 0 {
			end = len(text)
		}
		part, rest = strings.TrimSpace(text[:end]), text[end:]
	}

	s.isMalformed = s.isMalformed || s.endsItem || (!isQuoted && s.isFragment(part))
	s.endsItem = true
	if strings.TrimSpace(part) != "" {
		s.parts = append(s.parts, part)
	}

	// [a b] is one item in DuckDB, and two in Go. Without a letter, it is rather a phone number.
	if s.maySpaceItems && !isQuoted && strings.ContainsFunc(part, unicode.IsLetter) {
		if words := strings.Fields(part); len(words) > 1 {
			s.parts = append(s.parts, words...)
		}
	}
	return rest
}

// isFragment reports whether an unquoted part has syntax that Split doesn't understand.
func (s *splitter) isFragment(part string) bool {
	switch {
	case strings.Contains(part, `"`), strings.IndexByte(s.quotes, part[0]) >= 0:
		// A quote isn't closed, or is followed by other text, as in {"key": 1}.
		return true
	case s.maySpaceItems && spacedNumbers.MatchString(part):
		// NumPy separates the items with spaces, and may round them, as in [1.e+17 2.e+17].
		return true
	}

	// The split has cut a tuple or a call, such as (1, 2).
	return strings.Count(part, "(") != strings.Count(part, ")") ||
		strings.Count(part, "[") != strings.Count(part, "]")
}

var spacedNumbers = regexp.MustCompile(`^(?:nan|[0-9.e-][0-9.e+-]*)(?:\s+(?:nan|[0-9.e+-]+))+$`)

// cutQuoted returns the unquoted value at the start of text. It returns false unless a separator or
// the end of the text follows the closing quote.
func (s *splitter) cutQuoted(text string) (value, rest string, isQuoted bool) {
	quote := text[0]
	if strings.IndexByte(s.quotes, quote) < 0 {
		return "", "", false
	}

	var unescaped []byte
	end := 1
	for ; end < len(text) && text[end] != quote; end++ {
		if text[end] == '\\' && end+1 < len(text) {
			end++
		}
		unescaped = append(unescaped, text[end])
	}
	if end == len(text) {
		return "", "", false
	}

	rest = trimStart(text[end+1:])
	if rest != "" && !s.isSeparator(rest[0]) {
		return "", "", false
	}

	// PostgreSQL escapes only quotes and backslashes. JSON also has escapes such as \u00fc.
	hasEscapes := len(unescaped) < end-1
	if hasEscapes && json.Unmarshal([]byte(text[:end+1]), &value) == nil {
		return value, rest, true
	}
	return string(unescaped), rest, true
}
