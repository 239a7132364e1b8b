package lists

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// withdrawal returns a withdrawal event for subject as JSON.
func withdrawal(subject string) string {
	return `{"subject": "` + subject + `", "kind": "EVENT_KIND_WITHDRAWN", ` +
		`"occurredAt": "2026-01-02T03:04:05Z", "scope": {"permissions": ["newsletter/email"]}}`
}

// TestAllRowsOfOneList reads a workbook with one sheet of subscribers and one that contains only
// addresses.
func TestAllRowsOfOneList(t *testing.T) {
	path := workbookParts{sheets: []testSheet{
		{name: "2025", data: sheetRows(1, "Email;Newsletter since", "a@x.example;2024-01-02")},
		{name: "Exit", data: sheetRows(1, "b@x.example")},
	}}.write(t)
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	all, one, misspelt := exportOptions, exportOptions, exportOptions
	all.AllRows = withdrawn
	one.ListRows = map[string]consentv1.EventKind{"exit": withdrawn}
	misspelt.ListRows = map[string]consentv1.EventKind{"Exti": withdrawn}
	equal(t, "the lists that say nothing", outcomesOf(t, openList(t, all, path)), "agreed no")
	equal(t, "one list", outcomesOf(t, openList(t, one, path)), "agreed no")
	hasText(t, "a misspelt name", openError(t, misspelt, path), "no consent or opt-out column")
}

// TestEventsAsJSON reads events as NDJSON, JSON arrays and concatenated objects.
func TestEventsAsJSON(t *testing.T) {
	a, b := withdrawal("a"), withdrawal("b")
	spread := strings.NewReplacer(", ", ",\n  ")
	for _, tt := range []struct{ name, content, lines string }{
		{"one a line", a + "\n" + b + "\n", "1 2 "},
		{"an array", "[\n" + a + ",\n" + b + "\n]\n", "2 3 "},
		{"an array in one line", "\xef\xbb\xbf[" + a + "," + b + "]", "1 1 "},
		{"an array over many lines", "\n[" + spread.Replace(a+",\n"+b) + "]", "2 6 "},
		{"one after the other", spread.Replace(a + "\n" + b), "1 5 "},
		{"events that can't be used", "[" + a + `, {"mood": 1}, 7, ` + b + "]", "1 !1 !1 1 "},
	} {
		path := writeList(t, "events.json", tt.content)
		for _, path := range []string{path, filepath.Dir(path), "-"} {
			lines := ""
			o := Options{Format: NDJSON, Stdin: strings.NewReader(tt.content)}
			for _, row := range readAll(t, openList(t, o, path)) {
				if row.Err != nil {
					lines += "!"
				}
				lines += fmt.Sprint(row.Line, " ")
			}
			equal(t, tt.name+" from "+path, lines, tt.lines)
		}
	}
}

// TestTimesOfEvents checks that common timestamp formats are accepted only if they include a time
// zone.
func TestTimesOfEvents(t *testing.T) {
	for written, want := range map[string]string{
		"2026-01-02 03:04:05Z":        "withdrawn 2026-01-02T03:04:05 ",
		"2026-01-02 03:04:05.5 +0200": "withdrawn 2026-01-02T01:04:05.5 ",
		"2026-01-02T03:04:05-0130":    "withdrawn 2026-01-02T04:34:05 ",
		"2026-01-02T03:04:05":         "a timestamp", "2026-01-02": "a timestamp",
	} {
		event := strings.Replace(withdrawal("a"), "2026-01-02T03:04:05Z", written, 1)
		hasText(t, written, formatRow(readList(t, Options{Format: NDJSON}, event)[0]), want)
	}
}

// TestBrokenJSON checks that an incomplete document is rejected as a whole.
func TestBrokenJSON(t *testing.T) {
	a, b, history := withdrawal("a"), withdrawal("b"), strings.TrimSpace(recordedHistory)
	for _, content := range []string{"[\n" + a + ",\n" + b[:20], "[\n" + a + "\n" + b + "]",
		"[\n" + a + "]\n]", "[" + strings.Repeat(" ", 5*textfile.RowBytes) + a + "]",
		history[:len(history)-1], history[:len(history)/2]} {
		err := listError(t, Options{Format: NDJSON}, content)
		hasText(t, content[:30], err, "invalid JSON")
	}
}

// TestOtherJSON checks which JSON input the Auto format recognizes as events.
func TestOtherJSON(t *testing.T) {
	events := "[" + withdrawal("a") + "," + withdrawal("b") + "]"
	equal(t, "events", outcomes(t, exportOptions, events), "no no")
	hasText(t, "orders", listError(t, exportOptions, `[{"order": 17}]`), "export the list as CSV")
	r := openList(t, exportOptions, writeZIP(t, "list.csv",
		"email,unsubscribed_at\na@example.org,2026-01-02\n", "manifest.json", `{"version": 3}`))
	equal(t, "left out", r.SkippedFiles(), []string{"manifest.json"})
}

const oneSubscriber = subscribedHeader + "\na@example.org,A,2,,,2018-03-04 05:06:07,,,\n"

// TestSkippedFiles reads the lists in a full Mailchimp export, and checks that the other CSV files
// are reported as skipped.
func TestSkippedFiles(t *testing.T) {
	files := []string{
		"export/audiences/news/subscribed.csv", oneSubscriber,
		"export/audiences/news/unsubscribed.CSV",
		unsubscribedHeader + "\nb@example.org,,,,,2020-02-03 04:05:06,,,,\n",
		"export/campaigns/campaigns.csv",
		"Title,Subject,Send Date,Open Rate\nMay,Our offers,2026-05-02 09:00:00,0.4523809\n",
		"export/reports/may/opens.csv", "Email,Opens\na@example.org,3\n",
		"export/templates/may.html", "<html>",
		"export/.cache/list.csv", "x",
	}
	folder := t.TempDir()
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(folder, filepath.FromSlash(files[i]))
		noError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		noError(t, os.WriteFile(path, []byte(files[i+1]), 0o600))
	}
	for _, path := range []string{folder, writeZIP(t, files...)} {
		for _, o := range []Options{mailchimpOptions, subjectsOnly} {
			r := openList(t, o, path)
			equal(t, path, subjects(t, r), []string{"a@example.org", "b@example.org"})
			equal(t, path, slices.Sorted(slices.Values(r.SkippedFiles())),
				[]string{"export/campaigns/campaigns.csv", "export/reports/may/opens.csv"})
		}
	}
}

// TestUnusableContactList checks that an unreadable contact file is an error, because it may
// contain an opt-out.
func TestUnusableContactList(t *testing.T) {
	for name, content := range map[string]string{
		"blocklist.csv":  "Who,Since\nb@example.org,2020-01-02\n",
		"opens.csv":      "Email,Opens,Unsubscribed\nb@example.org,3,yes\n",
		"phones.csv":     "Telefon,Gesperrt\n0171 3920002,ja\n",
		"unreadable.csv": "Who,\"Since\nb@example.org,2020-01-02\n",
		"bounced.csv":    "",
		"left.xls":       "\xd0\xcf\x11\xe0",
	} {
		path := writeZIP(t, "subscribed.csv", oneSubscriber, name, content)
		hasText(t, name, openError(t, mailchimpOptions, path), name)
	}
}

// TestFolderWithoutLists checks the error messages for files that may contain a list but are
// password-protected or in an unsupported format.
func TestFolderWithoutLists(t *testing.T) {
	for name, want := range map[string]string{
		"old.xls": "save it as .xlsx", "list.ods": "save it as .xlsx",
		"lists.zip": "pass it separately",
	} {
		hasText(t, name, openError(t, subjectsOnly, filepath.Dir(writeList(t, name, "x"))), want)
		hasText(t, name, openError(t, subjectsOnly, writeZIP(t, name, "x")), want)
	}
	var locked bytes.Buffer
	archive := zip.NewWriter(&locked)
	_, err := archive.CreateRaw(&zip.FileHeader{Name: "list.csv", Flags: 1})
	noError(t, err)
	noError(t, archive.Close())
	hasText(t, "a locked list", listError(t, subjectsOnly, locked.String()), "has a password")
}

// TestNotes checks that sheets and text files that aren't lists are scanned for possible opt-outs.
// A match stays flagged for review until the user answers SaysNothing.
func TestNotes(t *testing.T) {
	list := sheetRows(1, "Name;E-Mail;Newsletter seit", "Kurt Krause;krause@x.example;2024-01-02")
	for note, isAsked := range map[string]bool{
		"5.11. Krause will keine Rundmails mehr": true,
		"Krause (krause@x.example) ist verzogen": true,
		"Krause gekündigt":                       true,
		"Krause: nein":                           true,
		"Krause;ausgetreten":                     true, // two cells
		"Printer: printer@x.example":             true,
		"Kuchenspenden fürs Sommerfest anfragen": false,
		"3.11. Quittungen drucken":               false,
	} {
		w := workbookParts{sheets: []testSheet{{name: "Aktiv", data: list},
			{name: "Notizen", data: sheetRows(1, "To do", note)}}}
		folder := filepath.Dir(writeList(t, "notes.txt", "To do\n"+note+"\n"))
		noError(t, os.WriteFile(filepath.Join(folder, "list.csv"),
			[]byte("E-Mail,Newsletter since\nkrause@x.example,2024-01-02\n"), 0o600))
		for _, path := range []string{w.write(t), folder} {
			o := exportOptions
			o.Answers = &Answers{}
			r := openList(t, o, path)
			equal(t, note, len(r.Notes()) == 1, isAsked)
			equal(t, note, len(r.Choices()) > 0 && r.Choices()[len(r.Choices())-1].Column == NotesColumn, isAsked)
			for _, q := range r.Notes() {
				o.Answers.Set(r, q, WantsNoMail) // can't be recorded for a note
				equal(t, note, len(r.Notes()), 1)
				o.Answers.Set(r, q, SaysNothing)
				equal(t, note, len(r.Notes()), 0)
			}
		}
	}
}

// TestNotesAsCSV checks that a table without contacts is scanned for opt-outs regardless of its
// file name. Campaign reports aren't flagged, because they only count opt-outs.
func TestNotesAsCSV(t *testing.T) {
	const note = "Datum,Text\n5.11.,Krause will keine Rundmails mehr\n"
	for _, tt := range []struct {
		name, text string
		want       int
	}{
		{"Notizen.csv", note, 1}, {"Anrufe.csv", note, 1}, {"campaigns.tsv", note, 1},
		{"2024.csv", "Wer,Abgemeldet\nKrause,x\n", 1},
		{"calls.csv", "Opened,Note\n5.11.,Krause wants no more mail\n", 1},
		{"prices.csv", "Item,Price\nTea,3\n", 0},
		{"campaigns.csv", "Title,Unique Opens,Unsubscribes\nNo fees in May,40,2\n", 0},
		{"opens.csv", "Email,Opens\nkrause@x.example,3\n", 0},
	} {
		r := openList(t, exportOptions, writeZIP(t, "list.csv", oneSubscriber, tt.name, tt.text))
		equal(t, tt.name, len(r.Notes()), tt.want)
	}
}
