package lists

import (
	"os"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestToolExports reads an export from each supported tool, with all of the tool's columns. No
// column may be flagged for review.
func TestToolExports(t *testing.T) {
	text := string(must[[]byte](t)(os.ReadFile("testdata/exports.txt")))
	exports := map[string]string{}
	for export := range strings.SplitSeq(strings.TrimPrefix(text, "== "), "\n== ") {
		name, list, _ := strings.Cut(export, "\n")
		exports[name] = list
	}
	for _, tool := range tools() {
		t.Run(tool.Name, func(t *testing.T) {
			o := exportOptions
			o.At = now.AddDate(0, -1, 0)
			if tool.IsAddressBook {
				o.AllRows = consentv1.EventKind_EVENT_KIND_GRANTED
			}
			r := openList(t, o, writeList(t, "export.csv", exports[tool.Name]))
			equal(t, "tool", r.Schemas()[0].Format, tool.Name)
			for _, q := range r.Questions() {
				t.Errorf("unexpected question about column %q, value %q (%d rows)",
					q.Column, q.Value, q.Rows)
			}
			for _, row := range readAll(t, r) {
				if row.Err != nil || row.LeftOut != nil {
					t.Errorf("line %d: row = %s, want no error", row.Line, formatRow(row))
				}
			}
		})
	}
}

// TestRegionIsNotStatus checks that "ON" (Ontario) in a "Mailing State" column isn't read as a
// consent.
func TestRegionIsNotStatus(t *testing.T) {
	o := exportOptions
	o.At = now.AddDate(0, -1, 0)
	for list, want := range map[string]string{
		"Email,EmailOptOut,SecondaryEmail,MailingState\na@x.example,0,,ON\n": "nothing",
		"Email,HasOptedOutOfEmail,MailingState\na@x.example,false,TX\n":      "nothing",
		"Email,Mailing State\na@x.example,ON\n":                              "UNKNOWN_STATUS",
	} {
		equal(t, list, outcomes(t, o, list), want)
	}
}

// TestOwnersCellsInExports checks that user-entered sentences in a tool's notes column are flagged
// for review, as are yes/no values in a column that matches only a name pattern. The tool's
// standard text fields, counts and tags aren't flagged.
func TestOwnersCellsInExports(t *testing.T) {
	for cell, want := range map[string]string{
		"Note=fed up with us":             "UNKNOWN_STATUS",
		"Memo=bitte in Ruhe lassen":       "UNKNOWN_STATUS",
		"Description=fed up with us":      "UNKNOWN_STATUS",
		"Custom field 3=fed up with us":   "UNKNOWN_STATUS",
		"Extra mail=no":                   "UNKNOWN_STATUS",
		"Recent mails ok=no":              "UNKNOWN_STATUS",
		"Last warning=Yes":                "UNKNOWN_STATUS",
		"Hobby=fed up":                    "UNKNOWN_STATUS",
		"Created by=Eve Boss":             "agreed",
		"Note=likes tea":                  "agreed",
		"Open count=0":                    "agreed",
		"Country code=NO":                 "agreed",
		"Tags=met at the spring tea fair": "agreed",
		"Job title=head of tea sales":     "agreed",
	} {
		column, value, _ := strings.Cut(cell, "=")
		list := "Email,Accepts Email Marketing,Created At," + column +
			"\na@x.example,yes,2024-01-02," + value
		equal(t, cell, outcomes(t, exportOptions, list), want)
	}
}
