package lists

import (
	"regexp"
	"slices"
	"strings"
)

// formulaStarts are the leading characters that make a spreadsheet evaluate a cell, unless it is
// escaped with an apostrophe. Other programs see the apostrophe as part of the id, so ids are
// escaped only where necessary.

const formulaStarts = "=+-@"

// escapeFormulas prevents spreadsheets from executing cells as formulas.
func escapeFormulas(cells []string) []string {
	text := slices.Clone(cells)
	for i, cell := range cells {
		text[i] = escapeFormula(cell)
	}
	return text
}

func escapeFormula(cell string) string {
	if isFormula(cell) {
		return "'" + cell
	}
	return cell
}

// isFormula reports whether a spreadsheet would execute a cell. Numbers with a sign and phone
// numbers aren't formulas.
func isFormula(cell string) bool {
	trimmed := strings.TrimSpace(cell)
	if trimmed == "" {
		return false
	}
	switch trimmed[0] {
	case '=', '@':
		return true
	case '+', '-':
		// Data tables are full of negative numbers, for which the pattern is too slow.
		isDecimal := strings.TrimLeft(trimmed[1:], "0123456789.") == ""
		return !isDecimal && !signedCell.MatchString(trimmed)
	}
	return cell[0] == '\t' || cell[0] == '\r'
}

// signedCell matches harmless values with a leading sign: dashes, a number such as -4.91E+11, or a
// phone number.
var signedCell = regexp.MustCompile(
	`^(-+|[-+][0-9., \x{a0}]*([eE][-+0-9]+)?|\+[0-9 \x{a0}()./-]{7,})$`)

// escapeData is like escapeFormula, for machine-read cells. It doesn't escape text that can't call
// a function or program, such as -Ab7c_2xQ, -inf and "@anna thanks".
func escapeData(cell string) string {
	if !isFormula(cell) || inertCell.MatchString(cell) {
		return cell
	}
	return "'" + cell
}

// inertCell matches plain words after -, + or @, and base64 that begins with +.
var inertCell = regexp.MustCompile(
	`^(?:[-+@][\pL\pN _.,:?'@-]*|\+[A-Za-z0-9+/]{15,}={0,2})$`)

// EscapeID escapes an id for a CSV report. It prepends an apostrophe if a spreadsheet would
// evaluate the id as a formula, or if the id already looks escaped. A [Reader] removes the
// apostrophe if the table has "decision" and "reason" columns. Numbers, phone numbers and ids such
// as -Ab7c_2xQ are returned unchanged.
func EscapeID(id string) string {
	if id == "" || isAlphanumeric(id[0]) {
		return id
	}
	if _, looksEscaped := unescapeID(id); looksEscaped {
		return "'" + id
	}
	return escapeData(id)
}

// unescapeID strips a leading apostrophe from cell if it appears to be a formula escape.
func unescapeID(cell string) (id string, looksEscaped bool) {
	id, hasApostrophe := strings.CutPrefix(cell, "'")
	if !hasApostrophe {
		return cell, false
	}

	text := strings.TrimLeft(id, "'")
	if isFormula(text) || strings.IndexAny(text, formulaStarts) == 0 {
		return id, true
	}
	return cell, false
}

// isReport reports whether a table was written by the audit or segment command, which escape ids.
func isReport(header []string) bool {
	return slices.Contains(header, "decision") && slices.Contains(header, "reason")
}

// unescapeIDs returns cells with the id columns unescaped. It doesn't modify its argument.
func unescapeIDs(cells []string, ids []subjectReader) []string {
	for i := range ids {
		if id, isEscaped := unescapeID(cells[ids[i].column]); isEscaped {
			cells = slices.Clone(cells)
			cells[ids[i].column] = id
		}
	}
	return cells
}

// addUnescapedIDs adds the unescaped form of each id that looks escaped. The cell '-7a may be a
// literal id, or -7a escaped by another tool, so an opt-out under either form applies. The row's
// opt-outs are recorded under both forms.
func (r *Row) addUnescapedIDs() {
	for _, further := range r.AlsoKnownAs {
		if id, looksEscaped := unescapeID(further); looksEscaped {
			r.AlsoKnownAs = append(r.AlsoKnownAs, id)
		}
	}

	id, looksEscaped := unescapeID(r.Subject)
	if !looksEscaped {
		return
	}
	r.AlsoKnownAs = append(r.AlsoKnownAs, id)
	for _, event := range r.Events {
		if isDenial(event) && event.GetSubject() == r.Subject {
			r.addCopy(id, event)
		}
	}
}
