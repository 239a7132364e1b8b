package lists

import (
	"fmt"
	"strings"
)

// UnclearTableError is the error for a table that can't be imported at all, because it mixes
// purposes or has unrecognized values.
type UnclearTableError struct {
	File   string
	Header []string
	// Open holds the first unrecognized value of each ambiguous column.
	Open []UnclearCell
	// MixesPurposes is set if the Purpose column contains purposes other than the one being
	// imported.
	MixesPurposes bool
	// Hints lists the columns that a suggested import command can't safely ignore.
	Hints map[string]ColumnHint

	// The remaining fields name the recognized columns. A missing column is "".

	ID      string
	Purpose string
	// Purposes maps each value of the column Purpose to its permission, or to "" if it has none.
	Purposes map[string]string
	// Answers are the columns with consents or opt-outs for the imported permission.
	Answers []AnswerColumn
	// OtherPermissions are the boolean columns that are named after another permission.
	OtherPermissions []AnswerColumn
	// UpdatedAt and ChosenAt name the columns that say when the row was modified, and when the
	// person made the choice.
	UpdatedAt, ChosenAt  string
	GrantedAt, RevokedAt string

	// IsCreationTime is set if UpdatedAt holds the row's creation time, which may predate the
	// choice.
	IsCreationTime bool

	LacksZone bool // a timestamp has no time zone
	LacksTime bool // some choices may have no timestamp
	// IsPortable is set if the table is a text file with a header, and its timestamps are in ISO
	// 8601 or Unix format.
	IsPortable bool
}

// ColumnHint classifies how a column may affect the imported consents and opt-outs.
type ColumnHint uint8

// ColumnHint values.
const (
	HintNone ColumnHint = iota
	// HintCategories marks a column with several values that aren't booleans or times, and may
	// be purposes.
	HintCategories
	// HintScopes is like HintCategories, but the column's name suggests consents or channels:
	// consent_type.
	HintScopes
	// HintPossibleOptOut marks a column whose name suggests a possibly unrelated opt-out, such as
	// do_not_track.
	HintPossibleOptOut
	// HintOwnOptOut marks a column whose name suggests an opt-out from the imported purpose, such
	// as ads_opt_out.
	HintOwnOptOut
	// HintLimit marks a recognized column that can end or invalidate a consent, such as
	// expires_at.
	HintLimit
)

// UnclearCell is a column name and one of its values, quoted for use in error messages.
type UnclearCell struct{ Column, Value string }

// AnswerColumn describes a column that holds consents or opt-outs for a permission.
type AnswerColumn struct {
	Column, Permission string
	Values             map[string]CellMeaning
}

// CellMeaning is the interpretation of a value in an AnswerColumn.
type CellMeaning string

// The possible meanings of a cell's value.
const (
	CellYes     CellMeaning = "yes"
	CellNo      CellMeaning = "no"
	CellNone    CellMeaning = "none"
	CellUnknown CellMeaning = "unknown"
)

// Error names the columns that are unclear.
func (t *UnclearTableError) Error() string {
	if t.MixesPurposes {
		return fmt.Sprintf("%s: column %q holds other purposes", t.File, t.Purpose)
	}

	const maxNamed = 5
	var cells []string
	for _, cell := range t.Open[:min(len(t.Open), maxNamed)] {
		cells = append(cells, fmt.Sprintf("%s in column %q", cell.Value, cell.Column))
	}
	if more := len(t.Open) - maxNamed; more > 0 {
		cells = append(cells, fmt.Sprintf("and %d more", more))
	}
	return t.File + ": unrecognized value " + strings.Join(cells, ", ")
}
