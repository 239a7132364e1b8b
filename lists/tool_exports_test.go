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
