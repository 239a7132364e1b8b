// Package unclear describes consent tables that the automatic import refuses. It carries the
// description from the list reader to the importer, the CLI and the console, without adding to the
// reader's public API.
package unclear

import (
	"fmt"
	"strings"
)

// Table is a table of which nothing may be recorded, because it has rows for several purposes or
// values with an unknown meaning. It is an error.
type Table struct {
	File   string
	Header []string
	// Open are the columns with open questions, each with the first value in question.
	Open []Cell
	// MixesPurposes is set if the column Purpose holds other purposes than the imported one.
	MixesPurposes bool
	// Hints has the columns that a command for the table can't safely ignore.
	Hints map[string]Hint

	// The remaining fields describe the columns with a certain meaning. A missing column is "".

	ID      string
	Purpose string
	// Purposes maps each value of the column Purpose to its permission, or to "" if it has none.
	Purposes map[string]string
	// Answers are the columns with consents or opt-outs for the imported permission.
	Answers []Answer
	// OtherPermissions are the boolean columns that are named after another permission.
	OtherPermissions []Answer
	// UpdatedAt has the last change of a row, and ChosenAt the time of its answer.
	UpdatedAt, ChosenAt  string
	GrantedAt, RevokedAt string

	// IsCreationTime is set if UpdatedAt is the creation of a row, which may precede its answer.
	IsCreationTime bool

	LacksZone bool // a timestamp has no time zone
	LacksTime bool // a row may have an answer and no time
	// IsPortable is set for a text file with a header, whose times are in ISO 8601 or Unix format.
	IsPortable bool
}

// Hint says why a column may affect the answers.
type Hint uint8

// The hints.
const (
	NoHint Hint = iota
	// Categories are several values that are neither booleans nor times, and so may be purposes.
	Categories
	// Scopes are Categories under a name about consents or channels, such as consent_type.
	Scopes
	// PossibleOptOut is named like an opt-out, which may be about something else: do_not_track.
	PossibleOptOut
	// OwnOptOut is named like an opt-out from the imported purpose: ads_opt_out.
	OwnOptOut
	// Limit is a recognized column that can end or invalidate a consent: expires_at.
	Limit
)

// Cell is a value of a column. The value is quoted for an error message.
type Cell struct{ Column, Value string }

// Answer is a column with answers for a permission.
type Answer struct {
	Column, Permission string
	Values             map[string]Meaning
}

// Meaning is the meaning of a value in a column of answers.
type Meaning string

// The meanings.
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

// Source gives Of access to a reader that embeds it.
type Source struct{ find func() *Table }

// NewSource returns a Source that calls find.
func NewSource(find func() *Table) Source { return Source{find} }

func (s Source) table() *Table { return s.find() }

// Of returns the first unclear table of a reader, or nil if the reader's rows may be recorded.
func Of(reader interface{ table() *Table }) *Table { return reader.table() }
