package textfile

import "regexp"

var (
	sepLine  = regexp.MustCompile(`(?i)^"*sep=([^"\x{FFFD}])[";, \t]*$`)
	ruler    = regexp.MustCompile(`^\+?-{2,}(?:\+-+)*\+?$`)
	rowCount = regexp.MustCompile(`^(?:\([0-9]+ (?:rows?|Zeilen?|lignes?|filas?)(?: affected)?\)|` +
		`only showing top \d+ rows?)$`)
)

// StatedDelimiter returns the delimiter in a spreadsheet directive such as "sep=;", or "".
func StatedDelimiter(line string) string {
	if parts := sepLine.FindStringSubmatch(line); parts != nil {
		return parts[1]
	}
	return ""
}

// IsRuler reports whether a line is a border that psql, MySQL or Spark draws in a table.
func IsRuler(line string) bool { return ruler.MatchString(line) }

// IsRowCount reports whether a line is the row count footer of psql, sqlcmd or Spark.
func IsRowCount(line string) bool { return rowCount.MatchString(line) }
