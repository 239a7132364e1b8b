package idcell

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// FindAddresses returns the email addresses in a cell, in order and without duplicates. It strips
// the surrounding text: names, brackets, quotes, mailto:, punctuation, a spreadsheet's leading
// apostrophe, and invisible characters.
//
// It returns nil if any part of the cell looks like an address but can't be parsed. An opt-out in
// the row may apply to that address, so the whole row must be reported.
func FindAddresses(cell string) []string {
	if IsPlainAddress(cell) && isValidAddress(cell) {
		return []string{cell}
	}
	if !textfile.IsPrintableASCII(cell) {
		cell = strings.Map(textfile.CleanRune, cell)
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

// isAddress reports whether the whole text has the form name@host.
func isAddress(text string) bool {
	name, host, _ := strings.Cut(text, "@")
	hasBothParts := name != "" && host != ""
	return hasBothParts && !strings.Contains(host, "@") &&
		!strings.ContainsFunc(text, unicode.IsSpace)
}

// IsPlainAddress reports whether text is a single e-mail address that consists only of letters,
// digits and the characters ._%+-@.
func IsPlainAddress(text string) bool {
	name, host, _ := strings.Cut(text, "@")
	if name == "" || !isQualified(host) || !IsAlphanumeric(name[0]) ||
		!IsAlphanumeric(host[len(host)-1]) {
		return false
	}
	for i := range len(text) {
		if !isAddressByte[text[i]] && i != len(name) {
			return false
		}
	}
	return true
}

// isAddressByte is a lookup table of the bytes allowed in a plain address, excluding @. It is
// faster than range checks, which cause branch mispredictions on mixed letters and digits.
var isAddressByte = alphanumericsAnd("._%+-")

// alphanumericsAnd returns a lookup table for ASCII letters, digits and the given extra bytes.
func alphanumericsAnd(further string) (table [256]bool) {
	for c := range table {
		table[c] = IsAlphanumeric(byte(c)) || strings.IndexByte(further, byte(c)) >= 0
	}
	return table
}

// IsAlphanumeric reports whether c is an ASCII letter or digit.
func IsAlphanumeric(c byte) bool {
	return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')
}

// HoldsContact reports whether a cell contains an e-mail address or a phone number.
func HoldsContact(cell string) bool { return HasAddress(cell) || LooksLikePrefixedPhone(cell) }

// HasAddress reports whether a cell contains an e-mail address, alone or within other text.
func HasAddress(cell string) bool {
	if !strings.Contains(cell, "@") {
		return false
	}
	return slices.ContainsFunc(strings.FieldsFunc(cell, func(c rune) bool {
		return unicode.IsSpace(c) || strings.ContainsRune("<>,;:\"'()", c)
	}), isAddress)
}

// MayBeContact reports whether a cell may be an address or a phone number, even a hashed one.
func MayBeContact(cell string) bool {
	return HasAddress(cell) || isHash(cell) || HasPhoneDigits(cell) && !datePattern.MatchString(cell)
}
