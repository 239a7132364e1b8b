package lists

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table/colname"
)

// isMissingMark reports whether cell is a missing-value marker from R, pandas or a data warehouse.
// Unlike the values that IsNull accepts, these can be real data in some columns: NA is Namibia.
func isMissingMark(cell string) bool {
	cell = strings.TrimSpace(cell)
	if cell == "NA" || cell == "NaT" { // "Na" and "Nat" are names
		return true
	}
	return slices.ContainsFunc([]string{"<NA>", "(null)", "[NULL]", `\\N`, ".", "infinity"},
		func(mark string) bool { return len(cell) == len(mark) && strings.EqualFold(cell, mark) })
}

// holdsTimesOrAnswers reports whether a column holds timestamps, consents or opt-outs. The caller's
// mapping takes precedence over the detected role.
func (o *Options) holdsTimesOrAnswers(name string, role columnRole) bool {
	for _, f := range fields {
		if mapped := o.Columns[f.name]; mapped != "" && colname.Fold(mapped) == colname.Fold(name) {
			return f.isTime()
		}
	}
	return role.in(consentRoles | denialRoles | timeRoles | 1<<rolePending | 1<<roleSignUp)
}

// isTime reports whether the field holds timestamps or dates.
func (f field) isTime() bool {
	return f.group == eventField ||
		slices.Contains([]string{"valid_from", "expires_at", "facts_at", "birth_date"}, f.name)
}

// withoutMissingMarks blanks the missing-value markers in time, consent and opt-out columns. It
// doesn't modify its argument.
func (f *file) withoutMissingMarks(cells []string) []string {
	isMarked := func(c column) bool { return isMissingMark(cells[c]) }
	if !slices.ContainsFunc(f.nullable, isMarked) {
		return cells
	}

	cleaned := slices.Clone(cells)
	for _, c := range f.nullable {
		if isMarked(c) {
			cleaned[c] = ""
		}
	}
	return cleaned
}
