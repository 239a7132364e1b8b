package lists

import (
	"strings"
	"testing"
)

// TestColumnGroups reads two-row headers. Titles in the first row span several columns, and are
// merged cells in a workbook.
func TestColumnGroups(t *testing.T) {
	const yes = "granted newsletter/email"
	const denied = "withdrawn newsletter/email|" + yes + "; withdrawn phone,autocall|" + yes
	const ticks = "A;a@x.org;ja;x;;\nB;b@x.org;ja;;x;\nC;c@x.org;ja;;;"
	for _, tt := range []struct{ name, merged, list, want string }{
		{"names in both rows", "A1:A2 B1:B2 C1:C2 D1:F1",
			"Name;E-Mail-Adresse;Newsletter;Werbung nicht erlaubt;;\n;;;E-Mail;Telefon;Post\n" + ticks,
			denied},
		{"names in the lower row", "D1:F1",
			";;;Werbung nicht erlaubt;;\nName;E-Mail-Adresse;Newsletter;E-Mail;Telefon;Post\n" + ticks,
			denied},
		{"the same name twice", "A1:C1 D1:F1",
			"Kunde;;;Werbung nicht erlaubt;;\nName;E-Mail;Newsletter;E-Mail;Telefon;Post\n" + ticks,
			denied},
		{"contacts below a title", "A1:A2 B1:C1 D1:E1", "Name;Kontakt;;Keine Werbung per;\n" +
			";E-Mail;Telefon;E-Mail;Telefon\nA;a@x.org;0171 1234567;;x\nB;b@x.org;;x;",
			"withdrawn phone,autocall|withdrawn newsletter/email"},
		{"yes and no", "C1:E1", "Name;E-Mail-Adresse;Einwilligung;;\n;;ja;nein;Datum\n" +
			"A;a@x.org;x;;1.2.2024\nB;b@x.org;;x;1.2.2024\nC;c@x.org;;;",
			yes + " 2024-01-31|withdrawn newsletter/email|"},
		{"further columns", "D1:E1", ";;;Keine Werbung per;;;\nName;E-Mail-Adresse;Newsletter;Telefon;" +
			"Post;Ort;Telefonnummer\nA;a@x.org;ja;x;;Ulm;0171 1234567\nB;b@x.org;ja;;;Rom;",
			yes + "; withdrawn phone,autocall|" + yes},
		{"a title of the list", "A1:D1", "Abgemeldet;;;\nNr;E-Mail;Datum;Ort\n" +
			"1;a@x.org;;Ulm\n2;b@x.org;;Rom", "withdrawn newsletter/email|withdrawn newsletter/email"},
		{"denials below one", "C1:E1", ";;Nicht kontaktieren;;\nName;E-Mail;Abgemeldet;Gesperrt;" +
			"Verstorben\nA;a@x.org;x;;\nB;b@x.org;;;", "withdrawn newsletter/email|"},
		{"a row without an address", "", "Name;E-Mail;Newsletter;\nA;;ja;x\nB;b@x.org;ja;", "?|" + yes},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := exportOptions
			o.At = now.AddDate(0, -1, 0)
			text := oneSheet(sheetRows(1, strings.Split(tt.list, "\n")...))
			for cells := range strings.FieldsSeq(tt.merged) {
				text.sheets[0].data += `<mergeCell ref="` + cells + `"/>`
			}
			for _, path := range []string{writeList(t, "list.csv", tt.list+"\n"), text.write(t)} {
				var got []string
				for _, row := range readAll(t, openList(t, o, path)) {
					got = append(got, briefRow(row))
				}
				equal(t, path, strings.Join(got, "|"), tt.want)
			}
		})
	}
}

// TestMergedTitles checks that a merged title cell in a workbook applies to all columns below it,
// regardless of their names.
func TestMergedTitles(t *testing.T) {
	w := oneSheet(sheetRows(1, ";;Werbung nicht erlaubt", "Name;E-Mail-Adresse;Umfragen;Telefon;VIP",
		"A;a@x.org;;x;x", "B;b@x.org") + `<mergeCell ref="C1:D1"/>`)
	r := openList(t, exportOptions, w.write(t))
	equal(t, "names", strings.Join(r.Header(), "|"), "Name|E-Mail-Adresse|"+
		"Werbung nicht erlaubt: Umfragen|Werbung nicht erlaubt: Telefon|VIP")
	equal(t, "a row", briefRow(must[Row](t)(r.Next())), "withdrawn phone,autocall")
}

// TestTitleOfIDs checks that a title above the subject column applies to the whole list, even if
// the subjects are customer ids rather than addresses.
func TestTitleOfIDs(t *testing.T) {
	o := exportOptions
	o.Column = "Kundennummer"
	equal(t, "rows", outcomes(t, o, "Abgemeldet;;\nKundennummer;Datum;Grund\nK-1;;\nK-2;;\n"),
		"no no")
}

// TestAnswersWithoutTitles loads answers saved by an earlier version, whose column names omit the
// group title.
func TestAnswersWithoutTitles(t *testing.T) {
	path := writeList(t, "answers.yaml", "- permission: newsletter/email\n  columns: [Name, E-Mail, "+
		"Newsletter, Bemerkung]\n  answers:\n    Bemerkung: {ist sauer: no}\n")
	o := exportOptions
	o.Answers = must[*Answers](t)(LoadAnswers(path))
	rows := readList(t, o, ";;Einwilligung;\nName;E-Mail;Newsletter;Bemerkung\nA;a@x.org;ja;ist sauer\n")
	equal(t, "row", briefRow(rows[0]), "withdrawn newsletter/email")

	path = writeList(t, "answers.yaml", "- permission: newsletter/email\n  columns: [Name, "+
		"E-Mail-Adresse, E-Mail, Telefon]\n  answers:\n    E-Mail: {x: yes}\n")
	o.Answers = must[*Answers](t)(LoadAnswers(path))
	rows = readList(t, o, ";;Keine Werbung per;\nName;E-Mail-Adresse;E-Mail;Telefon\nA;a@x.org;x;\n")
	equal(t, "a yes without its title", briefRow(rows[0]), "withdrawn newsletter/email")
}
