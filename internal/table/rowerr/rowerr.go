// Package rowerr describes why a row or a table can't be used, and which option would help.
package rowerr

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Error describes why a row is invalid, or why a table needs another option.
type Error struct {
	reason, message string
	missing         Option
	columns         []string // candidate id columns
	cause           error    // underlying error, if any
}

// Values of Error.Reason. A reader may add its own.
const (
	UnreadableRow   = "UNREADABLE_ROW"   // the row can't be split, decoded or parsed
	NoSubject       = "NO_SUBJECT"       // the id is missing
	UnusableSubject = "UNUSABLE_SUBJECT" // the id is mangled, too long, or of the wrong kind
	SeveralSubjects = "SEVERAL_SUBJECTS" // the row or the table offers several ids
)

// Option is the name of a field in a reader's options.
type Option string

// Options that can resolve an error. A reader may add its own.
const (
	OptionColumn    Option = "Column"
	OptionCountry   Option = "Country"
	OptionNoHeader  Option = "NoHeader"
	OptionSeparator Option = "Separator"
)

// New returns an Error with a message like that of fmt.Errorf.
func New(reason, format string, args ...any) error { return Needs("", reason, format, args...) }

// Needs is like New, for an error that the caller can fix by setting an option.
func Needs(missing Option, reason, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	return &Error{reason: reason, missing: missing, message: err.Error(), cause: errors.Unwrap(err)}
}

// NeedsColumn returns the error for a table in which any of the columns may have the ids.
func NeedsColumn(columns []string, message string) error {
	return &Error{reason: SeveralSubjects, missing: OptionColumn, columns: columns, message: message}
}

// Unreadable returns the error for a row that can't be split, decoded or parsed.
func Unreadable(cause error) error { return New(UnreadableRow, "%w", cause) }

// Missing returns the option that can make the row or table usable, or "" if there is none.
func (e *Error) Missing() Option { return e.missing }

// Columns returns the candidate id columns, if Missing returns OptionColumn.
func (e *Error) Columns() []string { return e.columns }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.cause }

// Error returns a message that describes the problem, with a remedy if there is one.
func (e *Error) Error() string { return e.message }

// Reason returns a stable code in upper snake case, for statistics.
func (e *Error) Reason() string { return e.reason }

// Quote quotes a cell for a message, unless it may be personal data. A cell in the wrong column can
// contain anything.
func Quote(value string) string {
	const longest = 40
	if strings.Contains(value, "@") || utf8.RuneCountInString(value) > longest ||
		!utf8.ValidString(value) {
		return "(redacted)"
	}
	return fmt.Sprintf("%q", value)
}

// QuoteAll is like Quote for a list, such as the names of a table's columns.
func QuoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = Quote(name)
	}
	return strings.Join(quoted, ", ")
}
