package consenttable

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/table/idcell"
)

// isNull reports whether cell is a null marker from a database or dataframe export.
func isNull(cell string) bool {
	switch cell {
	case "", "NULL", "null", `\N`, "NaN", "nan", "NaT", "<NA>", "NA", "None":
		return true
	}
	return false
}

// parseID returns the id in a cell. It rejects ids that are certainly damaged or invalid in checks,
// because an opt-out recorded under such an id would never match. It accepts a placeholder, which
// reader.skipPlaceholder handles.
func parseID(cell string) (string, *problem) {
	switch {
	case isNull(cell):
		return "", &problem{what: "missing id", remedy: "exclude the row from the export"}
	case strings.ContainsRune(cell, utf8.RuneError):
		return "", &problem{
			what:   "the id contains a corrupted character (U+FFFD)",
			remedy: "export the table as UTF-8",
		}
	case subjectid.IsMongoValue(cell):
		return "", &problem{
			what:   "the id is wrapped in a MongoDB type such as ObjectId(...)",
			remedy: "remove the wrapper, or use mongoexport --type=json",
		}
	}

	// pandas writes an integer column as floats (16.0 for 16) if any cell is empty.
	id := subjectid.Restored(cell)
	if _, reason, _ := subjectid.Diagnose(id, false); reason != "" && !subjectid.IsUnset(id) {
		return "", &problem{
			what:   "the id " + reason,
			remedy: "export the original ids as text, or exclude the row",
		}
	}
	return id, nil
}

// doubtAbout explains why a valid id may be damaged, or returns nil. It can only guess: 1.002 may
// be a customer number, or a spreadsheet's 1002.
func doubtAbout(cell string, format cellReader, pol *policy.Policy) *problem {
	if format.mayBeEscaped(cell) {
		return &problem{what: "a backslash in the id may be an escape", remedy: exportUnescaped}
	}
	isForPhones := func(p policy.Permission) bool { return p.Kind.ReachesPhones() }
	mayBePhone := idcell.HasPhoneDigits(cell) && slices.ContainsFunc(pol.Declared(), isForPhones)
	if text := idcell.IDProblem(cell, mayBePhone); text != "" {
		return &problem{remedy: "the id " + text}
	}
	return nil
}

// withholdMisdirectedConsents removes the consents of a doubtful row whose id is also a float, and
// says so in the doubt. A consent under 1.000 applies to the id 1, who may have opted out.
func withholdMisdirectedConsents(r *row, cell string, doubt *problem) {
	if r.id == strings.TrimSpace(cell) {
		return
	}
	r.granted.permissions = r.granted.permissions[:0]
	doubt.remedy += ". As a float, it also means the id before its dot, so its consents are left out"
}

// Answer is the meaning of a cell in an answer column.
type Answer uint8

// Possible values of Answer.
const (
	None Answer = iota // the person wasn't asked, or hasn't answered
	Yes
	No
)

// BooleanOf parses a lowercase boolean. It also accepts floats, which pandas writes for an integer
// column with nulls, and raw bytes, which MySQL writes for BIT(1).
func BooleanOf(word string) (answer Answer, isKnown bool) {
	switch word {
	case "true", "t", "yes", "y", "1", "1.0", "\x01":
		return Yes, true
	case "false", "f", "no", "n", "0", "0.0", "\x00", `\0`:
		return No, true
	}
	return None, false
}

// answerOf returns the declared or built-in meaning of a lowercase value.
func (l *Layout) answerOf(word string) (answer Answer, isKnown bool) {
	if answer, isKnown = l.Values[word]; isKnown {
		return answer, true
	}

	answer, isKnown = BooleanOf(word)
	if isKnown && l.Values != nil {
		answer, isKnown = l.Values[strconv.FormatBool(answer == Yes)]
	}
	return answer, isKnown
}

func (l *Layout) parseAnswer(cell string) (Answer, *problem) {
	if cell == "" && l.Empty != nil {
		return *l.Empty, nil
	}

	answer, isKnown := l.answerOf(strings.ToLower(cell))
	if isKnown || isNull(cell) {
		return answer, nil
	}

	return None, &problem{
		what: "unknown value " + quote(cell),
		remedy: "declare all values of the column, as in --value " + flagValue(cell, "=MEANING") +
			" with yes, no or none",
	}
}
