package consenttable

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/wording"
)

// problem is the reason why a row is invalid or doubtful.
type problem struct {
	file   string
	line   int
	column string // empty for the row as a whole

	what   string // empty if remedy also describes the problem
	remedy string
}

func (p *problem) Error() string {
	place := fmt.Sprintf("%s: line %d", p.file, p.line)
	if p.column != "" {
		place += fmt.Sprintf(", column %q", p.column)
	}
	if p.what == "" {
		return place + ": " + p.remedy
	}
	return fmt.Sprintf("%s: %s: %s", place, p.what, p.remedy)
}

const (
	maxListedRemedies = 30
	doubtsPerRemedy   = 10
	// maxInvalidRows stops validation early when a wrong flag invalidates every row of a large
	// file.
	maxInvalidRows = 10_000
)

// problems collects a table's invalid or doubtful rows. It lists only the first rows per suggested
// fix, so that one mistake repeated in many rows doesn't hide the others.
type problems struct {
	perRemedy int
	groups    []problemGroup
	rows      int
}

// problemGroup has the rows with the same column and remedy.
type problemGroup struct {
	listed  []*problem
	further int
}

func (ps *problems) add(p *problem) {
	ps.rows++
	at := slices.IndexFunc(ps.groups, func(g problemGroup) bool {
		return g.listed[0].column == p.column && g.listed[0].remedy == p.remedy
	})

	switch {
	case at >= 0 && len(ps.groups[at].listed) < ps.perRemedy:
		ps.groups[at].listed = append(ps.groups[at].listed, p)
	case at >= 0:
		ps.groups[at].further++
	case len(ps.groups) < maxListedRemedies:
		ps.groups = append(ps.groups, problemGroup{listed: []*problem{p}})
	}
}

// list returns the listed rows, each after a newline.
func (ps *problems) list() string {
	var text strings.Builder
	for _, group := range ps.groups {
		for _, p := range group.listed {
			fmt.Fprintf(&text, "\n  %s", p.Error())
		}
		if group.further > 0 {
			fmt.Fprintf(&text, " (and %d more)", group.further)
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
	return wording.ShellQuote(cell + suffix)
}
