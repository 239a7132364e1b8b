package lists

import (
	"strings"
	"testing"
)

// TestRemarkBesideAddress checks that text next to an address is read as a remark. A clear opt-out
// applies, and unrecognized text holds the row for review.
func TestRemarkBesideAddress(t *testing.T) {
	for want, cells := range map[string][]string{
		"confirmed": {"%", " % ", "Anna Vogt <%>", "\"Vogt, Anna\" <%>", "mailto:%", "% (private)",
			"'%'", "E-Mail: %", "%.", "%;"},
		"UNKNOWN_STATUS": {"% - in Ruhe lassen", "ALT: %", "ALT:%", "old: %",
			"my old e-mail: %", "#%", "-%", "~~%~~", "% xx", "(%)", "% ?"},
		"no": {"% (abgemeldet)", "abgemeldet: %", "% unsubscribed"},
	} {
		for _, cell := range cells {
			cell = strings.Replace(cell, "%", "anna@x.example", 1)
			row := readList(t, exportOptions, delimited([][]string{
				{"E-Mail", "Newsletter seit", "Bestätigt am"}, {cell, "2024-01-02", "2024-01-03"},
			}, ";", "\n"))[0]
			equal(t, cell, outcome(row)+" "+strings.TrimSpace(row.Subject), want+" anna@x.example")
		}
	}
}
