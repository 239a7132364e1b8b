package lists

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// TestGroupBySubjectInOrder checks that Reader.GroupBySubject, when used in row order, returns the
// same events as the GroupBySubject function, which reads all rows up front.
func TestGroupBySubjectInOrder(t *testing.T) {
	path := writeList(t, "list.csv", subscribedHeader+
		"\nanna@example.org,A,2,,,2018-03-04 05:06:07,,,\n"+
		"bert@example.org,B,2,long ago,,,,,\n"+
		"Anna@example.org,A,2,,,2019-03-04 05:06:07,,,\n"+
		"bert@example.org,B,2,,,2018-03-04 05:06:07,,,\n"+
		"cleo@example.org,C,2,,,2018-03-04 05:06:07,,,\n"+
		"anna@example.org,A,2,,,2020-03-04 05:06:07,,,\n")
	complete := must[*SubjectGroups](t)(groupFiles([]string{path}, mailchimpOptions))
	r := openList(t, mailchimpOptions, path)
	inOrder := must[*SubjectGroups](t)(r.GroupBySubject())
	rows := readAll(t, r)
	if len(rows) != 6 || !rows[2].Duplicate {
		t.Fatalf("got %d rows after GroupBySubject(), want 6 with the third marked as a "+
			"duplicate: %v", len(rows), rows)
	}
	// Processing a subject's later row before its first row could hide a withdrawal.
	if _, err := inOrder.Events(rows[2]); !errors.Is(err, errMissingFirst) {
		t.Errorf("Events(out-of-order row) = %v, want %v", err, errMissingFirst)
	}
	for _, row := range rows {
		got, gotErr := inOrder.Events(row)
		want, wantErr := complete.Events(row)
		equal(t, row.Subject, formatRow(Row{Events: got, Err: gotErr}),
			formatRow(Row{Events: want, Err: wantErr}))
	}
}

// TestPhoneCells reads call lists with extra text in the phone number column. An opt-out applies to
// every number in the cell. A consent applies only to a single number without a remark.
func TestPhoneCells(t *testing.T) {
	for _, tt := range []struct {
		cell, numbers string
		mayConsent    bool
	}{
		{"0171 5700006", "+491715700006", true},
		{"Tel. 0171 5700006", "+491715700006", true},
		{"0171  5700006  (privat)", "+491715700006", true},
		{"Mobile: 0171 5700006", "+491715700006", true},
		{"+1 202 555 0123 ext. 12", "+12025550123", true},
		{"0171 5700006 (Tochter)", "+491715700006", false},
		{"0171 5700006 abends", "+491715700006", false},
		{"0171 5700006 - in Ruhe lassen", "+491715700006", false},
		{"0171 5700006?", "+491715700006", false},
		{"0171 5700006 / 030 2810001", "+491715700006 +49302810001", false},
		{"0171 5700006\n030 2810001", "+491715700006 +49302810001", false},
		{"0171 5700006, 030 281000XX", "+491715700006", false},
	} {
		for _, column := range []string{"", "Telefon"} {
			o := exportOptions
			o.Permission, o.Country, o.Column = "newsletter/phone", "DE", column
			rows := readList(t, o, delimited([][]string{
				{"Telefon", "Einwilligung am", "Bemerkung"},
				{tt.cell, "2024-01-02", "nicht mehr anrufen"}, {tt.cell, "2024-01-02", ""},
			}, ";", "\n"))
			var denied []string
			for _, e := range rows[0].Events {
				if isDenial(e) {
					denied = append(denied, e.GetSubject())
				}
			}
			equal(t, tt.cell+": no", strings.Join(denied, " "), tt.numbers)
			equal(t, tt.cell+": yes", slices.ContainsFunc(rows[1].Events, isConsent), tt.mayConsent)
		}
	}
	o := exportOptions
	o.Permission, o.Country = "newsletter/phone", "DE"
	for _, name := range []string{"Büro", "Tel. gesch.", "Notfall"} {
		for _, column := range []string{"", name} {
			o.Column = column
			row := readList(t, o, "Name;"+name+";Bemerkung\nA;030 2810001;nicht mehr anrufen\n")[0]
			equal(t, "the only number is under "+name, row.Subject, "+49302810001")
		}
	}
	o.Column = "Telefon"
	for _, cell := range []string{"", "-", "kein", "siehe Mobil"} {
		row := readList(t, o, "Telefon;Mobil;Bemerkung\n"+cell+";0171 5700006;nicht mehr anrufen\n")[0]
		equal(t, "no number but "+cell, formatRow(row),
			"withdrawn 2026-06-01T12:00:00 newsletter/phone undated; but missing id")
	}
	o.Column = ""
	equal(t, "times of calls", outcomes(t, o, "Telefon;Letzter Anruf;Bemerkung\n"+
		"0171 5700006;01.02.2024;nicht mehr anrufen\n"), "no")
	equal(t, "a remark that is a denial", outcomes(t, o, "Telefon;Einwilligung am\n"+
		"0171 5700006 (nicht mehr anrufen);2024-01-02\n0171 5700007 abgemeldet;2024-01-02\n"), "no no")
}

// groupFiles merges the rows of each person in the files.
func groupFiles(paths []string, o Options) (*SubjectGroups, error) {
	r, err := Open(paths, o)
	if err != nil {
		return nil, err
	}
	g, err := r.GroupBySubject()
	if err == nil && len(g.subjects) > 0 {
		err = r.eachRow(g.addFirst)
	}
	return g, errors.Join(err, r.Close())
}
