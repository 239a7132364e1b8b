package table

import (
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table/idcell"
)

const formulaStarts = "=+-@"

// EscapeFormulas prevents spreadsheets from executing cells as formulas.
func EscapeFormulas(cells []string) []string {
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

// EscapeData is like escapeFormula, for machine-read cells. It doesn't escape text that can't call
// a function or program, such as -Ab7c_2xQ, -inf and "@anna thanks".
func EscapeData(cell string) string {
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
	if id == "" || idcell.IsAlphanumeric(id[0]) {
		return id
	}
	if _, looksEscaped := UnescapeID(id); looksEscaped {
		return "'" + id
	}
	return EscapeData(id)
}

// UnescapeID strips a leading apostrophe from cell if it appears to be a formula escape.
func UnescapeID(cell string) (id string, looksEscaped bool) {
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

// AppendUnescaped appends the unescaped form of each alias, and of the subject, that looks escaped.
// The cell '-7a may be a literal id, or -7a escaped by another tool, so an opt-out under either
// form applies.
func AppendUnescaped(aliases []string, subject string) []string {
	for _, alias := range aliases {
		if id, looksEscaped := UnescapeID(alias); looksEscaped {
			aliases = append(aliases, id)
		}
	}
	if id, looksEscaped := UnescapeID(subject); looksEscaped {
		aliases = append(aliases, id)
	}
	return aliases
}
