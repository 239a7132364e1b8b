package lists

import (
	"strings"
	"testing"
)

// TestMarksOfMissingValues checks that null markers such as "NA" are treated like empty cells.
func TestMarksOfMissingValues(t *testing.T) {
	mapped := Options{Format: CSV, Permission: "newsletter/email",
		Columns: map[string]string{"granted_at": "a", "withdrawn_at": "b"}}
	const start = "al@example.com,2024-01-05T10:00:00Z,"
	times := []string{"1900-01-01 00:00:00.000", "1899-12-30"}
	marks := []string{"NA", "NaT", "<NA>", "(null)", "[NULL]", `\\N`, ".", "infinity"}

	for _, mark := range append(times, marks...) {
		for _, column := range []string{"unsubscribed_at", "unsubscribed", "bounced", "objected_at",
			"complained", "confirmed_at", "updated_at", "newsletter until", "sms_opt_out_date"} {
			list := "email,subscribed_at," + column + "\n" + start + mark
			equal(t, mark+" under "+column, outcomes(t, exportOptions, list), "agreed")
		}
		equal(t, mark+", mapped", outcomes(t, mapped, "email,a,b\n"+start+mark), "agreed")

		list := "email,subscribed_at,unsubscribed_at\nal@example.com," + mark + "," + mark
		equal(t, mark+" as the consent's time", outcomes(t, exportOptions, list), "nothing")
	}
}

func TestValuesThatAreNotNullMarkers(t *testing.T) {
	const start = "email,subscribed_at,%\nal@example.com,2024-01-05T10:00:00Z,"
	for _, tt := range []struct{ column, cell, want string }{
		{"newsletter", "0", "no"},
		{"newsletter", "none", "UNKNOWN_STATUS"},
		{"unsubscribed", "Nat", "no"}, // a person's name, not NaT
	} {
		list := strings.Replace(start, "%", tt.column, 1) + tt.cell
		equal(t, tt.cell, outcomes(t, exportOptions, list), tt.want)
	}

	facts := Options{Format: CSV, At: now, Columns: map[string]string{"country": "status"}}
	hasText(t, "Namibia", formatRow(readList(t, facts, "id,status\n7,NA\n")[0]), "country=NA")
}
