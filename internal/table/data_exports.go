package table

import (
	"bytes"
	"errors"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
)

// hasBarColumns reports whether the lines are pipe-delimited, which is assumed if most contain a
// pipe. Lines that are a single id such as okta|4711 don't count. Such ids are recognized by a
// prefix that is a well-known identity provider, or that several lines share.
func hasBarColumns(lines []textfile.Line) bool {
	if colname.NamesIDs(lines[0].Text) { // the header has one column
		return false
	}

	prefixes := map[string]int{}
	for _, l := range lines {
		prefix, _, _ := strings.Cut(strings.TrimSpace(l.Text), idcell.Bar)
		prefixes[prefix]++
	}

	filled, rows := 0, 0
	for _, l := range lines {
		text := strings.TrimSpace(l.Text)
		if text == "" || textfile.IsRuler(text) || textfile.IsRowCount(text) {
			continue
		}
		filled++

		prefix, rest, hasBar := strings.Cut(text, idcell.Bar)
		isShared := prefixes[prefix] > 1 || len(lines) == 1
		isIssuer := idcell.KnownIssuer.MatchString(prefix) ||
			isShared && !strings.Contains(rest, idcell.Bar)
		if hasBar && (!isIssuer || !idcell.PrefixedID.MatchString(text)) {
			rows++
		}
	}
	return 2*rows > filled
}

// controlSeparator returns the first control character between the values of a line, or "".
func controlSeparator(line string) string {
	if !idcell.HasControlSeparator(line) {
		return ""
	}
	at := strings.IndexFunc(line, idcell.IsControlSeparator)
	return line[at : at+1]
}

var errArray = errors.New("JSON arrays of values aren't supported: convert the file to one id " +
	"per line with jq -r '.[]'")

// isArrayOfIDs reports whether the input starts like an array of numbers or strings. Arrays of
// email addresses are excluded, because addresses can be extracted from any text.
func isArrayOfIDs(start []byte) bool {
	return arrayStart.Match(start) && !bytes.Contains(start, []byte("@"))
}

var arrayStart = regexp.MustCompile(
	`^\s*\[[\s\[]*(?:"[^"]*"|'[^']*'|-?[0-9][0-9.eE+]*|null)\s*(?:,|\]\s*(?:$|[,\[\]]))`)

// rowNamesDelimiter returns the delimiter if lines come from R's write.table, and "" otherwise. R
// starts each row with a quoted row number, and omits that column from the header.
func rowNamesDelimiter(lines []textfile.Line) (string, error) {
	if len(lines) < 2 || !strings.HasPrefix(lines[0].Text, `"`) {
		return "", nil
	}
	parts := rowName.FindStringSubmatch(lines[1].Text)
	if parts == nil {
		return "", nil
	}

	rows := textfile.Split(lines, parts[1])
	width, usesLast := len(rows[0].Cells)+1, false
	for _, r := range rows[1:] {
		if r.Err != nil || IsBlank(r) {
			continue
		}
		if len(r.Cells) != width || !idcell.IsNumber(r.Cells[0]) {
			return "", nil
		}
		// If the last cell is always empty, it may only come from a trailing delimiter.
		usesLast = usesLast || r.Cells[width-1] != ""
	}

	switch hasHeader := rows[0].Err == nil; {
	case hasHeader && usesLast:
		return parts[1], nil
	case hasHeader && mayHaveRowNames(rows, lines[1].Text[len(parts[0]):]):
		return "", errRowNames
	default:
		return "", nil
	}
}

var errRowNames = errors.New("rows have one more column than the header: export from R with " +
	"row.names = FALSE, or add a trailing delimiter to the header if the file isn't from R")

// mayHaveRowNames reports whether rows that seem to end in an extra delimiter may instead come from
// R, which starts each row with a row number that has no header. The two look alike if the last
// column is empty. afterNumber is the first data row without its first cell.
func mayHaveRowNames(rows []textfile.Record, afterNumber string) bool {
	header := rows[0].Cells
	if len(header) == 1 || len(rows) == 1 || rows[1].Err != nil || IsBlank(rows[1]) {
		return false
	}

	first := rows[1].Cells
	for i := range min(len(header), len(first)) {
		if idcell.HoldsContact(first[i]) && colname.NamesContacts(header[i]) {
			return false // an address is under an id header, so the columns aren't shifted
		}
	}

	// Assume R output if the first row number is 1, or if the next cell isn't quoted. Other tools
	// quote a number only if they quote every cell.
	if first[0] == "1" || !strings.HasPrefix(afterNumber, `"`) {
		return true
	}

	// A filtered R table keeps its row numbers, so they needn't start at 1. Assume that the first
	// cell is a row number if the second looks like an id, such as c-7.
	next := first[1]
	return idcell.HoldsContact(next) || ShapeOf(next).HasDigit && !idcell.IsNumber(next)
}

var rowName = regexp.MustCompile(`^"[0-9]+"([ ,;\t])`)

// SoleIDColumn returns the table's only non-index column if it has an id name, or NoColumn.
func SoleIDColumn(header []string) Column {
	last := len(header) - 1
	isSole := last == 0 || last == 1 && colname.IndexName.MatchString(strings.TrimSpace(header[0]))
	isSeries := slices.Equal(header, []string{"", "0"}) // an unnamed pandas Series
	if !isSeries && (!isSole || !colname.NamesIDs(header[last])) {
		return NoColumn
	}
	return Column(last)
}

// beginsWithLookalike reports whether a single-column list starts with an id that merely looks like
// a header. For example, "x" is R's default column name, but counts as an id if the next rows are
// "y" and "z". It is false for well-known column names such as uid.
func beginsWithLookalike(rows []textfile.Record) bool {
	first := soleCell(rows[0])
	isKnown := colname.IDName.MatchString(colname.Fold(first)) ||
		colname.IsSubject(first) && colname.NamesContacts(first)
	if isKnown || !colname.NamesIDs(first) {
		return false
	}

	return slices.ContainsFunc(rows[1:], func(r textfile.Record) bool {
		id := soleCell(r)
		return id != first && ShapeOf(id) == ShapeOf(first)
	})
}

// namesFirstID reports whether the user mistook the first id of a headerless list, such as c-9, for
// the name of the id column. Treating that row as the header would drop the person.
func namesFirstID(name string, rows []textfile.Record) bool {
	first := rows[0].Cells
	at := slices.IndexFunc(first, colname.Equal(name))
	if at < 0 || !ShapeOf(name).HasDigit || colname.NamesIDs(name) || NumbersColumns(first) {
		return false
	}
	if machineID.MatchString(name) {
		return true
	}

	// Treat name as an id if a later cell differs from it only in its digits, such as c-9 and c-10.
	return slices.ContainsFunc(rows[1:], func(r textfile.Record) bool {
		return at < len(r.Cells) && slices.Equal(
			idcell.NotDigits.FindAllString(name, -1), idcell.NotDigits.FindAllString(r.Cells[at], -1))
	})
}

func soleCell(r textfile.Record) string { return strings.TrimSpace(strings.Join(r.Cells, "")) }

// Shape is the length and character classes of a string.
type Shape struct {
	length                                 int
	hasLower, hasUpper, HasDigit, hasOther bool
}

// ShapeOf returns the shape of a string.
func ShapeOf(text string) Shape {
	return Shape{
		length:   len(text),
		hasLower: strings.ContainsFunc(text, unicode.IsLower),
		hasUpper: strings.ContainsFunc(text, unicode.IsUpper),
		HasDigit: strings.ContainsFunc(text, unicode.IsDigit),
		hasOther: len(colname.Normalize(text)) < len(text),
	}
}

// beginsWithName reports whether the first cell of a single column is a header rather than an id.
func beginsWithName(rows []textfile.Record) bool {
	first := soleCell(rows[0])
	isWord := columnWord.MatchString(first)
	isAboveContact := len(rows) == 1 || idcell.MayBeContact(soleCell(rows[1]))
	namesContacts := isWord && colname.NamesContacts(first) && isAboveContact
	isUnderlined := len(rows) > 1 && isRuler(rows[1])
	if colname.NamesIDs(first) || namesContacts || isUnderlined {
		return true
	}

	// A plain word above several machine-generated ids is a header.
	const fewest = 3
	made := 0
	for _, r := range rows[1:] {
		switch cell := soleCell(r); {
		case machineID.MatchString(cell):
			made++
		case !idcell.IsMissingID(cell) && !textfile.IsRowCount(cell):
			return false
		}
	}
	return made >= fewest && isWord && !idcell.IsMissingID(first)
}

var (
	machineID  = regexp.MustCompile(`^(?:[0-9][0-9.E+]*|[0-9A-Fa-f-]{32,})$`)
	columnWord = regexp.MustCompile(`^[\pL_ ]+$`)
)

func isRuler(r textfile.Record) bool {
	return len(r.Cells) == 1 && textfile.IsRuler(strings.TrimSpace(r.Cells[0]))
}

// delimitersOf returns the candidate delimiters for lines, most likely first.
func delimitersOf(lines []textfile.Line) []string {
	unquoted := quotedText.ReplaceAllString(lines[0].Text, "")
	frequent := slices.MaxFunc([]string{",", ";", "\t"}, func(a, b string) int {
		return strings.Count(unquoted, a) - strings.Count(unquoted, b)
	})
	if control := controlSeparator(unquoted); control != "" {
		return []string{control, frequent}
	}
	return []string{frequent, ",", ";", "\t", idcell.Bar}
}

var quotedText = regexp.MustCompile(`"[^"]*"?`)
