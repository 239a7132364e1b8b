package consenttable

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/cmd/internal/cli"
)

// problem is the reason why a row is invalid.
type problem struct {
	file   string
	line   int
	column string // empty for the row as a whole

	what, remedy string
}

func (p *problem) Error() string {
	place := fmt.Sprintf("%s: line %d", p.file, p.line)
	if p.column != "" {
		place += fmt.Sprintf(", column %q", p.column)
	}
	return fmt.Sprintf("%s: %s: %s", place, p.what, p.remedy)
}

const (
	maxListedProblems = 30
	// maxInvalidRows stops validation early when a wrong flag invalidates every row of a large
	// file.
	maxInvalidRows = 10_000
)

// problems collects a table's invalid rows. It lists only the first row per suggested fix, so that
// one mistake repeated in many rows doesn't hide the others.
type problems struct {
	listed []listedProblem
	rows   int
}

type listedProblem struct {
	*problem
	further int // number of other rows with the same column and remedy
}

func (ps *problems) add(p *problem) {
	ps.rows++
	for i := range ps.listed {
		if first := &ps.listed[i]; first.column == p.column && first.remedy == p.remedy {
			first.further++
			return
		}
	}
	if len(ps.listed) < maxListedProblems {
		ps.listed = append(ps.listed, listedProblem{problem: p})
	}
}

func (ps *problems) Error() string {
	var text strings.Builder
	fmt.Fprintf(&text, "invalid rows: %d", ps.rows)
	if ps.rows >= maxInvalidRows {
		text.WriteString(" or more")
	}

	for _, p := range ps.listed {
		fmt.Fprintf(&text, "\n  %s", p.Error())
		if p.further > 0 {
			fmt.Fprintf(&text, " (and %d more)", p.further)
		}
	}
	return text.String()
}

// isShowable reports whether cell is safe to include in a message. A wrongly selected column may
// hold personal data.
func isShowable(cell string) bool {
	const longest = 64
	return len(cell) <= longest && !strings.Contains(cell, "@")
}

func quote(cell string) string {
	if !isShowable(cell) {
		return "(not shown)"
	}
	return strconv.Quote(cell)
}

func quoteAll(cells []string) string {
	const most = 30
	var quoted []string
	for _, cell := range cells[:min(len(cells), most)] {
		quoted = append(quoted, quote(cell))
	}
	if len(cells) > most {
		quoted = append(quoted, "...")
	}
	return strings.Join(quoted, ", ")
}

// flagValue quotes cell+suffix for a suggested command line. It substitutes VALUE for a cell that
// is unsafe to show or can't be typed.
func flagValue(cell, suffix string) string {
	isTypable := utf8.ValidString(cell) && !strings.ContainsFunc(cell, unicode.IsControl)
	if !isShowable(cell) || !isTypable {
		return "VALUE" + suffix
	}
	return cli.ShellQuote(cell + suffix)
}
