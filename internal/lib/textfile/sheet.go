package textfile

import (
	"errors"
	"strconv"
	"strings"
)

// ErrUncalculated is the Record.Err of a spreadsheet row with a formula that has no stored result.
var ErrUncalculated = errors.New("a cell contains an uncalculated formula: open the workbook " +
	"in a spreadsheet application, and save it again")

// sheetSeparator joins the file and sheet names in a label. It must not change, because labels are
// saved in users' answers files.
const sheetSeparator = ", sheet "

// SheetLabel returns the name of a workbook's sheet, such as `list.xlsx, sheet "May"`.
func SheetLabel(file, sheet string) string { return file + sheetSeparator + strconv.Quote(sheet) }

// CutSheetLabel splits a name that begins with a SheetLabel. rest is the text after the label.
func CutSheetLabel(name string) (file, sheet, rest string, found bool) {
	file, _, found = strings.Cut(name, sheetSeparator+`"`)
	if !found {
		return name, "", "", false
	}

	rest = name[len(file)+len(sheetSeparator):]
	quoted, err := strconv.QuotedPrefix(rest)
	if err != nil {
		return name, "", "", false
	}
	sheet, _ = strconv.Unquote(quoted) // can't fail after QuotedPrefix
	return file, sheet, rest[len(quoted):], true
}
