// Package unclear describes consent tables that the automatic import refuses. It carries the
// description from the list reader to the importer, the CLI and the console, without adding to the
// reader's public API.
package unclear

import (
	"fmt"
	"strings"
)

// Table is the error for a table that can't be imported at all, because it mixes purposes or has
// unrecognized values.
type Table struct {
	File   string
	Header []string
	// Open holds the first unrecognized value of each ambiguous column.
	Open []Cell
	// MixesPurposes is set if the Purpose column contains purposes other than the one being
	// imported.
	MixesPurposes bool
	// Hints lists the columns that a suggested import command can't safely ignore.
	Hints map[string]Hint

	// The remaining fields name the recognized columns. A missing column is "".

	ID      string
	Purpose string
	// Purposes maps each value of the column Purpose to its permission, or to "" if it has none.
	Purposes map[string]string
	// Answers are the columns with consents or opt-outs for the imported permission.
	Answers []Answer
	// OtherPermissions are the boolean columns that are named after another permission.
	OtherPermissions []Answer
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

// Hint classifies how a column may affect the imported consents and opt-outs.
type Hint uint8

// Hint values.
const (
	NoHint Hint = iota
	// Categories marks a column with several values that aren't booleans or times, and may be
	// purposes.
	Categories
	// Scopes is like Categories, but the column's name suggests consents or channels: consent_type.
	Scopes
	// PossibleOptOut marks a column whose name suggests a possibly unrelated opt-out, such as
	// do_not_track.
	PossibleOptOut
	// OwnOptOut marks a column whose name suggests an opt-out from the imported purpose, such as
	// ads_opt_out.
	OwnOptOut
	// Limit marks a recognized column that can end or invalidate a consent, such as expires_at.
	Limit
)

// Cell is a column name and one of its values, quoted for use in error messages.
type Cell struct{ Column, Value string }

// Answer describes a column that holds consents or opt-outs for a permission.
type Answer struct {
	Column, Permission string
	Values             map[string]Meaning
}

// Meaning is the interpretation of a value in an Answer column.
type Meaning string

// The possible meanings of a cell's value.
const (
	Yes     Meaning = "yes"
	No      Meaning = "no"
	None    Meaning = "none"
	Unknown Meaning = "unknown"
)

// Error names the columns that are unclear.
func (t *Table) Error() string {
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

// Source is embedded by readers so that they can be passed to [Of].
type Source struct{ find func() *Table }

// NewSource returns a Source that calls find.
func NewSource(find func() *Table) Source { return Source{find} }

func (s Source) table() *Table { return s.find() }

// Of returns the first ambiguous table that the reader found, or nil if its rows may be recorded.
func Of(reader interface{ table() *Table }) *Table { return reader.table() }
