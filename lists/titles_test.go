package lists

import (
	"path/filepath"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestTitles checks file names, sheet names and titles. A title that may apply to only some rows or
// columns is at most flagged for review. Ordinary names aren't flagged.
func TestTitles(t *testing.T) {
	const table = "E-Mail;Newsletter seit;Bestätigt am;Mail;Post\na@b.de;2024-01-02;2024-01-03;;\n"
	for _, tt := range []struct{ file, above, want string }{
		{"list.csv", "", "confirmed"},
		{"bare.csv", "", "confirmed"},
		{"expire.csv", "", "confirmed"},
		{"Abmeldungen.csv", "", "no"},
		{"list.csv", "Abmeldungen 2026\n", "no"},
		{"list.csv", "Abmeldungen 2026;;;;\n", "no"},
		{"list.csv", "rot = abgemeldet\n", "UNKNOWN_STATUS"},
		{"list.csv", "- = kein Newsletter\n", "confirmed"},
		{"list.csv", ";;Keine Werbung per;;\n", "UNKNOWN_STATUS"},
		{"list.csv", "Person;;Keine Werbung per;;\n", "UNKNOWN_STATUS"},
	} {
		r := openList(t, exportOptions, writeList(t, tt.file, tt.above+table))
		equal(t, tt.file+": "+tt.above, outcome(readAll(t, r)[0]), tt.want)
	}
	equal(t, "a legend for dashes", outcomes(t, exportOptions, "- = kein Newsletter\n"+
		"E-Mail;Newsletter seit\na@b.de;2024-01-02\nb@b.de;-\n"), "agreed UNKNOWN_STATUS")
	list := sheetRows(1, "E-Mail;Newsletter seit;Bestätigt am", "a@x.example;2024-01-02;2024-01-03")
	for want, names := range map[string]string{
		"confirmed": "Newsletter,Kontakte,Contacts,Verteiler,Empfänger," +
			"Januar,März,DE,Kunden,Tabelle1",
		"UNKNOWN_STATUS": "Archiv,Nicht mehr,NO,Old contacts",
		"no":             "Abgemeldet,Blacklist,Ex,raus",
	} {
		for name := range strings.SplitSeq(names, ",") {
			w := workbookParts{sheets: []testSheet{{name: name, data: list},
				{name: "Sums", data: sheetRows(1, "Month;Number", "May;17")}}}
			equal(t, "sheet "+name, outcomesOf(t, openList(t, exportOptions, w.write(t))), want)
		}
	}
}

// TestTitlesOfChannels checks that "no calls" in a sheet name or section title doesn't affect
// email, and that each title ends the previous section.
func TestTitlesOfChannels(t *testing.T) {
	const yes, calls = "granted newsletter/email", "; withdrawn phone,autocall"
	o := exportOptions
	o.At = now.AddDate(0, -1, 0)
	var got []string
	for _, row := range readList(t, o, "Name;E-Mail;Newsletter\nKeine Anrufe;;\nB;b@x.org;ja\n"+
		"Keine Post;;\nC;c@x.org;ja\nStammkunden;;\nD;d@x.org;ja\n") {
		got = append(got, briefRow(row))
	}
	equal(t, "rows", strings.Join(got, "|"), "?|"+yes+calls+"|?|"+yes+"; withdrawn post|?|?")
	list := sheetRows(1, "Name;E-Mail;Newsletter", "B;b@x.org;ja")
	w := workbookParts{sheets: []testSheet{{name: "Liste", data: list}, {name: "Keine Anrufe", data: list}}}
	rows := readAll(t, openList(t, o, w.write(t)))
	equal(t, "a sheet", briefRow(rows[0])+"|"+briefRow(rows[1]), yes+"|"+yes+calls)
	rows = readAll(t, openList(t, o, writeList(t, "Do not call.csv", "Email,Newsletter\nb@x.org,yes\n")))
	equal(t, "a file", briefRow(rows[0]), yes+calls)
}

// TestStreets checks that "Weg 3" is read as a street address, not as an opt-out.
func TestStreets(t *testing.T) {
	equal(t, "rows", outcomes(t, exportOptions, "E-Mail;Newsletter seit;Straße\n"+
		"a@x.example;2024-01-02;Weg 3\nb@x.example;2024-01-02;Am Alten Weg 12 a\n"+
		"c@x.example;2024-01-02;verstorben - Lindenweg 3\n"), "agreed agreed objected")
}

// TestOptOutColumnWithOtherAddresses reads an opt-out column that contains other people's
// addresses.
func TestOptOutColumnWithOtherAddresses(t *testing.T) {
	for _, tt := range []struct{ column, cell, want string }{
		{"Abmeldungen:", "b@x.example", "a+granted b+withdrawn b+granted c+withdrawn"},
		{"Abgemeldet", "b@x.example", "a+granted b+withdrawn b+granted c+withdrawn"},
		{"Sperrliste E-Mail", "b@x.example", "a+granted b+withdrawn b+granted c+withdrawn"},
		{"Abgemeldet", "a@x.example", "a+withdrawn b+granted c+withdrawn"},
		{"Abgemeldet von", "office@x.example", "a+withdrawn b+granted"},
	} {
		var got []string
		for _, row := range readList(t, exportOptions, "E-Mail;Newsletter seit;"+tt.column+
			"\na@x.example;2024-01-02;"+tt.cell+"\nb@x.example;2024-01-02;\n;;c@x.example\n") {
			for _, event := range row.Events {
				got = append(got, event.GetSubject()[:1]+"+"+enumName(event.Kind, "EVENT_KIND_"))
			}
		}
		equal(t, tt.column+": "+tt.cell, strings.Join(got, " "), tt.want)
	}
}

// TestOptOutSheetWithoutAddresses checks that a workbook is rejected if its opt-out sheet has names
// but no addresses.
func TestOptOutSheetWithoutAddresses(t *testing.T) {
	list := sheetRows(1, "Nr;E-Mail;Newsletter since", "2;b@x.example;2024-01-02")
	for _, tt := range []struct{ name, header, want string }{
		{"Kein Newsletter", "Name", "missing address column in opt-out list"},
		{"Abgemeldet", "Vorname", "missing address column in opt-out list"},
		{"Abmeldungen", "Monat", "<nil>"}, {"Mitglieder", "Name", "<nil>"},
	} {
		w := workbookParts{sheets: []testSheet{{name: "List", data: list},
			{name: tt.name, data: sheetRows(1, "Nr;"+tt.header, "2;Bert")}}}
		hasText(t, tt.name, openError(t, exportOptions, w.write(t)), tt.want)
	}
}

// TestTitlesInListsOfConsents checks that section titles still apply when AllRows declares every
// row a consent.
func TestTitlesInListsOfConsents(t *testing.T) {
	o := exportOptions
	o.AllRows, o.At = consentv1.EventKind_EVENT_KIND_GRANTED, now
	for title, want := range map[string]string{
		"Abgemeldet:": "no", "Neue Mitglieder": "agreed",
		"wollen nichts mehr hören": "UNKNOWN_STATUS",
	} {
		got := strings.Fields(outcomes(t, o, "E-Mail\na@x.example\n"+title+"\nb@x.example\n"))
		equal(t, title, got[0]+" "+got[len(got)-1], "agreed "+want)
	}
}

// TestNameThatContradictsAColumnCanBeAnswered reads subscribers from a file whose name indicates
// opt-outs.
func TestNameThatContradictsAColumnCanBeAnswered(t *testing.T) {
	path := writeList(t, "unsubscribes-removed.csv",
		"Email,Status,Subscribed at\na@x.example,subscribed,2024-01-02\n")
	for answer, want := range map[Answer]string{SaysNothing: "agreed", WantsNoMail: "no"} {
		o := exportOptions
		o.Answers = &Answers{}
		r := openList(t, o, path)
		equal(t, "the title", r.Schemas()[0].Title, "")

		o.Answers.Set(r, r.Questions()[0], answer)
		equal(t, "the row", outcomesOf(t, openList(t, o, path)), want)
	}
}

func TestIgnoredTitleRevealsTheNext(t *testing.T) {
	root := writeFolder(t, "unsubscribed/bounces.csv", datedConsent)
	o := exportOptions
	for _, want := range []string{"bounces: bounce", "unsubscribed: opt-out"} {
		schema := openList(t, o, filepath.Join(root, "unsubscribed")).Schemas()[0]
		equal(t, "the title", schema.Title+": "+schema.TitleMeaning, want)
		o.IgnoredTitles = append(o.IgnoredTitles, schema.Title)
	}
	equal(t, "the row", outcomesOf(t, openList(t, o, filepath.Join(root, "unsubscribed"))), "agreed")
}
