package lists

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// findAddresses returns the email addresses in a cell, in order and without duplicates. It strips
// the surrounding text: names, brackets, quotes, mailto:, punctuation, a spreadsheet's leading
// apostrophe, and invisible characters.
//
// It returns nil if any part of the cell looks like an address but can't be parsed. An opt-out in
// the row may apply to that address, so the whole row must be reported.
func findAddresses(cell string) []string {
	if isPlainAddress(cell) && isValidAddress(cell) {
		return []string{cell}
	}
	if !isPrintableASCII(cell) {
		cell = strings.Map(cleanRune, cell)
	}

	var found []string
	seen := map[string]bool{}
	rest := cell
	for _, text := range addressCandidates(cell) {
		if isGarbled(text) {
			return nil
		}

		address := trimAddress(text)
		_, rest, _ = strings.Cut(rest, address)
		if !isValidAddress(address) || isTruncated(address, rest) {
			// "Anna @ Example" and "@anna" aren't meant as addresses.
			if strings.Trim(address, "@") == "" || address[0] == '@' {
				continue
			}
			return nil
		}

		if folded := strings.ToLower(address); !seen[folded] {
			seen[folded] = true
			found = append(found, address)
		}
	}
	return found
}

// addressCandidates returns the substrings of cell that may be email addresses.
func addressCandidates(cell string) []string {
	isSeparator := func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(`,;<>()[]"“”„«»|\`, r)
	}
	joinsAddresses := func(r rune) bool { return r == '/' || r == '&' }

	// In "a@example.org/b@example.org" the slash is a separator. In a single address it is part of
	// the name.
	var candidates []string
	for part := range strings.FieldsFuncSeq(cell, isSeparator) {
		switch n := strings.Count(part, "@"); {
		case n == 1:
			candidates = append(candidates, part)
		case n > 1:
			candidates = append(candidates, strings.FieldsFunc(part, joinsAddresses)...)
		}
	}
	return candidates
}

// isGarbled reports whether an address has U+FFFD, or a Latin-1 symbol in its name. A wrong code
// page turns the ł of łukasz into ³, and without that symbol the address is somebody else's.
func isGarbled(text string) bool {
	isSymbol := func(r rune) bool { return r >= '¡' && r <= '¿' && r != '´' }
	name, _, _ := strings.Cut(text, "@")
	return strings.ContainsFunc(name, isSymbol) || strings.ContainsRune(text, utf8.RuneError)
}

// trimAddress removes characters that can't start or end an address, and a label such as mailto: or
// smtp:.
func trimAddress(text string) string {
	before, after, _ := strings.Cut(text, "@")
	if scheme, name, found := strings.CutLast(before, ":"); found {
		if strings.EqualFold(scheme, "mailto") {
			after, _, _ = strings.Cut(after, "?") // mailto:anna@example.org?subject=Hello
		}
		before = name
	}
	before = strings.TrimLeftFunc(before,
		func(r rune) bool { return !isHostLetter(r) && r != '_' && r != '+' })
	after = strings.TrimRightFunc(after, func(r rune) bool { return !isHostLetter(r) })
	return before + "@" + after
}

// isTruncated reports whether a typo appears to have cut an address short, as in
// "anna@example,org": the host has no dot, and more text follows directly.
func isTruncated(address, after string) bool {
	if _, host, _ := strings.Cut(address, "@"); strings.Contains(host, ".") {
		return false
	}
	_, divider := utf8.DecodeRuneInString(after)
	next, _ := utf8.DecodeRuneInString(after[divider:])
	return isHostLetter(next) || strings.HasPrefix(strings.TrimSpace(after), ".")
}

// addressPattern matches an email address with an optional prefix such as "mailto:". It includes
// the display name if the address is in angle brackets.
var addressPattern = regexp.MustCompile(`(?i)(?:(?:"[^"]*"\s*|[^<>,;|]*)<\s*)?` +
	`(?:(?:mailto|smtp|e?-?mail):\s*)?` +
	`[\pL\pN_+][^\s,;<>()\[\]"“”„«»|\\:]*@[\pL\pN\pM._-]*[\pL\pN\pM](?:\?\S*)?`)

// remarkBeside returns the text that remains in a cell without its addresses and phone numbers, or
// "" if that text is only punctuation or a label. A symbol such as # or ~~ counts as a remark.
func remarkBeside(cell string) string {
	cell = strings.TrimSpace(strings.Map(cleanRune, cell))
	rest := strings.Join(strings.Fields(addressPattern.ReplaceAllString(cell, " ")), " ")
	for _, phone := range phonesInText(rest) {
		rest = strings.TrimSpace(strings.Replace(rest, phone, "", 1))
	}
	text := strings.Trim(rest, " \t\r\n.,;:/&|<>()[]\"“”„«»'‘’‚`´=\\")
	p := words().parse(text)
	const plain = otherWord | emailWord | mailWord | phoneWord
	if text == "" && !strings.HasPrefix(rest, "(") || p.hasNothingBut(plain) {
		return ""
	}
	return rest
}

// hasNothingBut reports whether every word is known and has one of the given meanings. Filler words
// aren't ignored, because a word such as "old" may matter.
func (p *phrase) hasNothingBut(means meaning) bool {
	return p.unknown == 0 && len(p.words) > 0 &&
		!slices.ContainsFunc(p.words, func(word meaning) bool { return word&means == 0 })
}

func isHostLetter(r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || unicode.IsMark(r)
}

// isValidAddress reports whether text is an address with a plausible host: localhost, or at least
// two non-empty labels of letters, digits, hyphens and underscores.
func isValidAddress(text string) bool {
	if !isAddress(text) {
		return false
	}

	_, host, _ := strings.Cut(text, "@")
	isOdd := func(r rune) bool { return !isHostLetter(r) && !strings.ContainsRune(".-_", r) }
	hasEmptyLabel := host[0] == '.' || strings.Contains(host, "..")
	return !strings.ContainsFunc(host, isOdd) && !hasEmptyLabel && isQualified(host)
}

// isQualified reports whether host is localhost or has several labels. It catches typos such as
// "anna@exampleorg".
func isQualified(host string) bool {
	return strings.Contains(strings.TrimSuffix(host, "."), ".") || host == "localhost"
}
