package lists

import (
	"slices"
	"strings"
	"testing"
)

// TestPhoneColumns detects phone number columns regardless of their names. An opt-out from calls
// applies to each of the person's numbers, and the numbers aren't flagged for review. Other numeric
// values and other people's phone numbers are ignored.
func TestPhoneColumns(t *testing.T) {
	const phone = "+49302810001"
	for _, tt := range []struct {
		names, cell, want string
	}{
		{"Tel. Büro|Telefon Büro|Tel. gesch.|Tel. dienstl.|Tel. abends|Mobil dienstl.|Handy Frau|" +
			"Daytime tel.|Büro|Privat|Zweitnr.|Contact number|Notfall|Evening phone|Cell (weekend)|Desk|" +
			"Tél. bureau|Portable pro|Bureau", "030 2810001", phone},
		{"Büro|Office|Work|Privat", "302810001", phone}, {"Alt", "202-555-0172", "+492025550172"},
		{"Büro", "030/2810001", phone}, {"Büro", "030-2810001", phone}, {"Büro", "0302810001", phone},
		{"Büro", "+49 30 2810001", phone}, {"Büro", "(030) 2810001", phone},
		{"Büro", "030 2810001 (Zentrale)", phone},
		{"Büro", "030 2810001 / 030 2810002", phone + " +49302810002"},
		{"Tel. Betreuer|Telefon Vertreter|Sales rep phone", "030 2810001", ""},
		{"Kundennummer|Kd.-Nr.|Customer no.|Konto|Kto.-Nr.|Steuernummer|Ref. client n°|N° client",
			"0302810001", ""},
		{"ID|User ID|Customer no", "0012345678", ""},
		{"ZIP|Postal code", "02139-4307", ""}, {"Messe", "01.02.2024", ""},
		{"Messe", "01.02.2024 10:30", ""}, {"USt-IdNr.", "DE302810001", ""},
		{"Rabatt", "0.1234567", ""}, {"Umsatz", "3028100,01", ""},
	} {
		for name := range strings.SplitSeq(tt.names, "|") {
			for permission, column := range map[string]string{
				"newsletter/phone": "Telefon", "newsletter/email": "",
			} {
				o := exportOptions
				o.Permission, o.Column, o.Country = permission, column, "DE"
				r := openList(t, o, writeList(t, "list.csv", delimited([][]string{
					{"E-Mail", "Telefon", name, "Bemerkung"},
					{"a@x.org", "0171 5700006", tt.cell, "nicht mehr anrufen"},
					{"b@x.org", "0171 5700007", "", ""},
				}, ";", "\n")))
				var got []string
				for _, e := range readAll(t, r)[0].Events {
					if id := e.GetSubject(); id != "+491715700006" && id != "a@x.org" {
						got = append(got, id)
					}
				}
				equal(t, name+" "+tt.cell+" "+permission, strings.Join(got, " "), tt.want)
				if tt.want != "" && len(r.Questions()) > 0 {
					t.Errorf("column %q, cell %q: Questions() = %v, want none",
						name, tt.cell, r.Questions())
				}
			}
		}
	}
}

// TestFreeTextInPhoneColumn checks that only free text, and not the numbers, is flagged for review
// in a phone number column.
func TestFreeTextInPhoneColumn(t *testing.T) {
	for _, name := range []string{"Büro", "Tel. Büro", "Bemerkung"} {
		for _, phone := range []string{"030 2810001", "+49 30 2810001", "030/2810001"} {
			r := openList(t, exportOptions, writeList(t, "list.csv", "E-Mail;"+name+";Newsletter seit\n"+
				"a@x.org;"+phone+";2024-01-02\nb@x.org;"+phone+"2;2024-01-02\n"+
				"f@x.org;"+phone+"3;2024-01-02\n"+
				"c@x.org;zahlt bar;2024-01-02\nd@x.org;-;2024-01-02\ne@x.org;;2024-01-02\n"))
			var asked []string
			for _, q := range r.Questions() {
				asked = append(asked, q.Value)
			}
			equal(t, name+" "+phone, asked, []string{"zahlt bar"})
		}
	}
}

// TestBlockedNumbers checks that a number in a blocked-numbers column is flagged for review rather
// than treated as an additional phone number.
func TestBlockedNumbers(t *testing.T) {
	o := exportOptions
	o.Permission, o.Country, o.At = "newsletter/phone", "DE", now
	for _, name := range []string{
		"Gesperrte Nummer", "Sperre", "Do not use", "nicht mehr anrufen unter",
	} {
		rows := readList(t, o, "Telefon;Einwilligung;"+name+"\n0171 3920001;ja;0171 3920001\n")
		if slices.ContainsFunc(rows[0].Events, isConsent) {
			t.Errorf("column %q: row = %s, want no consent", name, briefRow(rows[0]))
		}
	}
}
