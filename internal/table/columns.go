package table

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// Column is the index of a column, or NoColumn if the file doesn't have it.
type Column int

// NoColumn stands for a column that a table lacks.
const NoColumn Column = -1

// Cell returns the column's cell without surrounding space.
func (c Column) Cell(cells []string) string {
	if c == NoColumn {
		return ""
	}
	return strings.TrimSpace(cells[c])
}

// IndexesOf returns the indexes of the columns whose names equal name after applying fold.
func IndexesOf(header []string, name string, fold func(string) string) (found []int) {
	name = fold(name)
	for i, other := range header {
		if name != "" && fold(other) == name {
			found = append(found, i)
		}
	}
	return found
}

// TitleEnd separates a group title from a column name.
const TitleEnd = ": "

// findColumns returns the columns with a name. It tries an exact match first, then ignores case,
// then spaces and punctuation ("Optin Time" matches OPTIN_TIME), and finally the group title.
func findColumns(header []string, name string) (columns []Column) {
	withoutTitle := func(name string) string {
		return colname.Fold(name[strings.LastIndex(name, TitleEnd)+1:])
	}
	for _, fold := range []func(string) string{
		strings.TrimSpace, colname.Key, colname.Fold, withoutTitle,
	} {
		for _, i := range IndexesOf(header, name, fold) {
			columns = append(columns, Column(i))
		}
		if len(columns) > 0 {
			break
		}
	}
	return columns
}

// FindColumn returns the named column, or NoColumn. It fails if several columns have the name.
func FindColumn(header []string, name string) (Column, error) {
	switch found := findColumns(header, name); len(found) {
	case 0:
		return NoColumn, nil
	case 1:
		return found[0], nil
	default:
		return NoColumn, duplicateColumn(name, len(found))
	}
}

// selectColumns returns the columns with a name, or else the column at that position.
func selectColumns(header []string, name string) []Column {
	found := findColumns(header, name)
	if at := ParsePosition(name); len(found) == 0 && at != NoColumn && int(at) < len(header) {
		return []Column{at}
	}
	return found
}

// RequireColumn is like selectColumns, but fails unless it finds exactly one column.
func RequireColumn(header []string, name string) (Column, error) {
	switch found := selectColumns(header, name); len(found) {
	case 0:
		return NoColumn, columnNotFound(header, name)
	case 1:
		return found[0], nil
	default:
		return NoColumn, fmt.Errorf("%w, or give a position instead of the name, such as %d",
			duplicateColumn(name, len(found)), found[0]+1)
	}
}

func columnNotFound(header []string, name string) error {
	return fmt.Errorf("column %q not found (available: %s)", name, rowerr.QuoteAll(header))
}

func duplicateColumn(name string, times int) error {
	return textfile.DuplicateColumn.Wrap(
		fmt.Errorf("column %q appears %d times: rename the duplicate columns", name, times))
}

// positionPrefix is the prefix of generated column names.
const positionPrefix = "column "

// PositionName returns the generated name of a column. The first one is "column 1".
func PositionName(c Column) string { return positionPrefix + strconv.Itoa(int(c)+1) }

// ParsePosition returns the column that a name such as "2" or "column 2" stands for, or NoColumn.
func ParsePosition(name string) Column {
	digits := strings.TrimPrefix(strings.TrimSpace(name), positionPrefix)
	position, err := strconv.Atoi(digits)
	if err != nil || position < 1 || digits != strconv.Itoa(position) {
		return NoColumn
	}
	return Column(position - 1)
}

// CellOf returns a record's cell, or "" if the record lacks the column.
func CellOf(r textfile.Record, at Column) string {
	if int(at) >= len(r.Cells) {
		return ""
	}
	return at.Cell(r.Cells)
}

// CountFilled returns the number of cells that aren't blank.
func CountFilled(cells []string) int {
	n := 0
	for _, cell := range cells {
		if strings.TrimSpace(cell) != "" {
			n++
		}
	}
	return n
}

// IsBlank reports whether all cells are blank. Such a record isn't a row.
func IsBlank(r textfile.Record) bool { return r.Err == nil && CountFilled(r.Cells) == 0 }
