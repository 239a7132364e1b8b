package lists

import (
	"os"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestToolExports reads an export of each known tool with all columns that the tool writes. None of
// them is a question.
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
				t.Errorf("%s: %s (%d) is a question", q.Column, q.Value, q.Rows)
			}
			for _, row := range readAll(t, r) {
				if row.Err != nil || row.LeftOut != nil {
					t.Errorf("line %d: %s", row.Line, formatRow(row))
				}
			}
		})
	}
}

// TestRegionIsNoStatus: ON is Ontario under "Mailing State", and no consent.
func TestRegionIsNoStatus(t *testing.T) {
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

// TestOwnersCellsInExports: a sentence in a tool's column of notes is a question. So is a yes or no
// in a column that only a pattern names. The tool's own texts, counts and tags are harmless.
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
