// Package idlist splits a table cell that lists several ids. It reads joined values such as
// "a, b", PostgreSQL arrays, JSON arrays, and the lists that Python and DuckDB print.
package idlist

import (
	"encoding/json"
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

func trimStart(text string) string { return strings.TrimLeftFunc(text, unicode.IsSpace) }

// splitter is the state of Split.
type splitter struct {
	separators, quotes string
	inBrackets         bool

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
	return rest
}

// isFragment reports whether an unquoted part has syntax that Split doesn't understand.
func (s *splitter) isFragment(part string) bool {
	switch {
	case strings.Contains(part, `"`), strings.IndexByte(s.quotes, part[0]) >= 0:
		// A quote isn't closed, or is followed by other text, as in {"key": 1}.
		return true
	case s.inBrackets && strings.ContainsFunc(part, unicode.IsSpace):
		// NumPy separates the items with spaces, as in [1 2].
		return true
	}

	// The split has cut a tuple or a call, such as (1, 2).
	return strings.Count(part, "(") != strings.Count(part, ")") ||
		strings.Count(part, "[") != strings.Count(part, "]")
}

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
