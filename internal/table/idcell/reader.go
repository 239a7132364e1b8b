// Package idcell reads the ids in a table's cells: email addresses, phone numbers, lists of aliases
// and opaque ids. It rejects ids that an export has mangled, because they would miss an opt-out.
package idcell

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell/dialplan"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// ErrSeveralSubjects is returned for a cell with several ids where one is needed.
var ErrSeveralSubjects = rowerr.New(rowerr.SeveralSubjects,
	"the row has several ids, but a consent belongs to one person: use one row per person")

var errNoAddress = rowerr.New(rowerr.UnusableSubject, "the row holds no e-mail address")

// ErrNoSubject is returned for an empty id.
var ErrNoSubject = rowerr.New(rowerr.NoSubject, "missing id")

// Reader parses the cells of a column with ids.
type Reader struct {
	Name    string // the column's name; "" if the file has no header
	Country string // the ISO 3166-1 code for phone numbers without a calling code

	// ColumnGiven is set if the caller specified the id column, in which case opaque ids are kept
	// as is.
	ColumnGiven bool

	IsAlone   bool // the file has no other column, so a separator may have been missed
	IsPhone   bool // the column holds phone numbers
	IsContact bool // its name indicates email addresses or phone numbers

	// ForEmail and ForPhones are set if messages are sent to the ids.
	ForEmail, ForPhones bool

	HasHashes      bool // a hash was seen in an email or phone column
	HasSplitNumber bool // an alias such as 12,345 was also read as a list

	isLiteral bool           // see UseForAliases
	plan      *dialplan.Plan // the country's dial plan, in an alias column; may be nil
}

// UseForAliases prepares the reader for an alias column. If isLiteral is set, a cell is one id, and
// a phone number only if IsPhone is set.
func (s *Reader) UseForAliases(isLiteral bool) {
	s.ColumnGiven, s.isLiteral = true, isLiteral
	s.plan = dialplan.For(strings.ToUpper(s.Country))
}

// Read returns the ids in the cell whole[0], which may hold several. The result has at least one
// element, even on error. It may be whole itself, which saves an allocation.
func (s *Reader) Read(whole []string) ([]string, error) {
	cell := whole[0]
	text := strings.TrimSpace(cell)
	if IsPlainAddress(text) {
		return whole, CheckSubject(cell)
	}

	if strings.Contains(cell, "@") {
		if HasControlSeparator(text) {
			return whole, DamagedID(cell, problemJoined)
		}
		if slices.ContainsFunc(addressCandidates(cell), isGarbled) {
			return whole, cmp.Or(CheckSubject(cell), DamagedID(cell, problemGarbled))
		}

		// In a column that the caller specified, keep an id such as "okta|anna@example.org" intact.
		found := FindAddresses(cell)
		if len(found) > 0 && (!s.ColumnGiven || !isOpaqueID(cell, found)) {
			found = append(found, joinSplitAddress(cell)...)
			byLength := func(a, b string) int { return len(a) - len(b) }
			return found, CheckSubject(slices.MaxFunc(found, byLength))
		}
	}
	return s.readWithoutAddress(whole)
}

// readWithoutAddress handles an id cell that holds phone numbers or an opaque id.
func (s *Reader) readWithoutAddress(whole []string) ([]string, error) {
	cell := whole[0]
	if err := CheckSubject(cell); err != nil {
		return whole, err
	}

	text := strings.TrimSpace(cell)
	isHashed := s.IsContact && isHash(text)
	s.HasHashes = s.HasHashes || isHashed

	needsAddress := s.ForEmail && !s.ColumnGiven
	switch {
	case needsAddress && isHashed:
		return whole, errHashedAddress
	case needsAddress:
		return whole, errNoAddress
	case s.ForPhones && s.IsPhone:
		found, err := FindPhones(cell, s.Country)
		if len(found) > 0 {
			return found, err
		}

		// If the caller chose the column, also accept ids such as C-1001 among the phone numbers.
		isID := len(strings.Fields(cell)) == 1 && strings.ContainsFunc(cell, unicode.IsDigit) &&
			!HasPhoneDigits(text)
		if !s.ColumnGiven || !isID {
			return whole, err
		}
	}
	return whole, s.checkID(cell)
}

// CheckSubject rejects ids that the server would reject, and ids with encoding damage. An opt-out
// under a damaged id would have no effect.
func CheckSubject(subject string) error {
	if strings.TrimSpace(subject) == "" {
		return ErrNoSubject
	}
	if len(subject) > subjectid.MaxBytes {
		return rowerr.New(rowerr.UnusableSubject, "id is too long: %d bytes (limit %d)",
			len(subject), subjectid.MaxBytes)
	}
	if !utf8.ValidString(subject) || strings.Contains(subject, "\uFFFD") {
		return rowerr.New(rowerr.UnusableSubject, "id contains a corrupted character (U+FFFD): "+
			"save the source as UTF-8")
	}
	return nil
}

// isOpaqueID reports whether the address in a cell is only part of a larger id, such as
// "okta|anna@example.org". That is the case if the surrounding text is neither a name nor a label.
func isOpaqueID(cell string, found []string) bool {
	cell = strings.TrimSpace(strings.Map(textfile.CleanRune, cell))
	before, after, isWhole := strings.Cut(cell, found[0])
	mayHaveName := strings.ContainsFunc(cell, unicode.IsSpace) || strings.ContainsAny(cell, "<(")
	if !isWhole || len(found) > 1 || mayHaveName {
		return false
	}

	switch colname.Fold(before) {
	case "mailto":
		return false
	case "", "smtp", "mail", "email":
		return colname.Fold(after) != ""
	}
	return true
}

// joinSplitAddress reconstructs an address that may have been split by a stray space. For example,
// "anna vogt@example.org" may mean annavogt@example.org.
func joinSplitAddress(cell string) []string {
	parts := strings.Fields(cell)
	if len(parts) != 2 {
		return nil
	}

	mayBeginAddress := !strings.Contains(parts[0], "@") && strings.ToLower(parts[0]) == parts[0]
	if !mayBeginAddress || !IsPlainAddress(parts[0]+parts[1]) {
		return nil
	}
	return []string{parts[0] + parts[1]}
}

// IsNull reports whether a cell is empty, or holds a common placeholder for a missing value.
func IsNull(cell string) bool {
	return IsDash(cell) ||
		isPlaceholder(cell, "", "null", "nil", `\n`, "[]", "{}", "undefined", "nan", "#n/a")
}

// IsDash reports whether a cell is a dash or an equivalent such as "n/a". If the column also has
// empty cells, a dash may mean "no" rather than a missing value.
func IsDash(cell string) bool {
	return isPlaceholder(cell, "-", "--", "–", "—", "n/a", "k.a.", "entfällt")
}

// isPlaceholder reports whether a cell equals one of the lowercase placeholders, in any case.
func isPlaceholder(cell string, placeholders ...string) bool {
	const longest = 12 // bytes; the limit saves lowercasing each timestamp and address
	cell = strings.TrimSpace(cell)
	return len(cell) <= longest && slices.Contains(placeholders, strings.ToLower(cell))
}

// IsDigit reports whether c is an ASCII digit.
func IsDigit(c byte) bool { return c >= '0' && c <= '9' }
