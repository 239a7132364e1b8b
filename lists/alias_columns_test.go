package lists

import (
	"strings"
	"testing"
)

// furtherIDs configures one subject column and two alias columns.
var furtherIDs = Options{
	Format: CSV, SubjectsOnly: true, Column: "customer", FurtherColumns: []string{"email", "phone"},
}

// TestAliasColumnValues reads aliases in the formats that people and programs produce. A phone
// number is accepted only if it is unambiguous. Otherwise the row is rejected.
func TestAliasColumnValues(t *testing.T) {
	german := furtherIDs
	german.Country = "DE"
	const number = "1001 +491713920003"
	const several, other = "several phone numbers", "unexpected text in a phone number cell"
	for _, tt := range []struct {
		cells string
		o     Options
		want  string // space-separated ids, or an error substring
	}{
		{"1001;anna@example.org;+491713920001", furtherIDs, "1001 anna@example.org +491713920001"},
		{"1001; ;", furtherIDs, "1001"},
		{"1001;Anna <anna@example.org>;", furtherIDs, "1001 anna@example.org"},
		{"1001;anna@example.org, a.vogt@example.org;", furtherIDs, "several aliases in one cell"},
		{";anna@example.org;", furtherIDs, "missing id"},
		{"1001;" + strings.Repeat("x", 300) + ";", furtherIDs, "id is too long"},
		{"1001; 2002 ;", furtherIDs, "1001  2002  2002"},
		{"1001;NA;\\N", furtherIDs, "1001"},
		{"1001;2002,0;", furtherIDs, "1001 2002,0 2002"},
		{"1001;2002.0;", furtherIDs, "1001 2002.0 2002"},
		{"1001;2.002E+03;", furtherIDs, "1001 2.002E+03 2002"},
		{"1001;2.002.003;", furtherIDs, "1001 2.002.003 2002003"},
		{"1001;2.002E+11;", furtherIDs, "a tool has rounded"},
		{"1001;2e11;", furtherIDs, "1001 2e11"},
		{"1001;;+49-171-3920001", furtherIDs, "1001 +49-171-3920001 +491713920001"},
		{"1001;;0171/3920001", german, "1001 0171/3920001 +491713920001"},
		{"1001;;0171/3920001", furtherIDs, "the phone number has no country code"},
		{"1001;;4.91714E+11", furtherIDs, "a spreadsheet has rounded"},
		{"1001;;n/a", furtherIDs, "1001"},
		{"1001;;-", german, "1001"},
		{"1001;;anna@example.org", german, "1001 anna@example.org"},
		{"1001;;0171 3920003 (office)", german, number},
		{"1001;;mobil 0171 3920003", german, number},
		{"1001;;Tel. +49 (0)171 3920003 privat", german, number},
		{"1001;;0171-3920003, Anna", german, number},
		{"1001;;(büro) 030 23125-014", german, "1001 +493023125014"},
		{"1001;;work [0171 3920003]", german, number},
		{"1001;;call me", german, other},
		{"1001;;0171 3920003 after 18h", german, number},
		{"1001;;0171 3920003 or 0171 3920004", german, several},
		{"1001;;0171 3920003, 0171 3920004", german, several},
		{"1001;;0171 392XXXX", german, other},
		{"1001;;030 231250OO", german, other},
		{"1001;;030 231250**", german, other},
		{"1001;;anna@example.org 0171 3920003", german, other},
		{"1001;;mobil 171", german, other},
		{"1001;;mobil 4,91711E+11", german, other},
	} {
		row := readList(t, tt.o, "customer;email;phone\n"+tt.cells+"\n")[0]
		if row.Err != nil {
			hasText(t, tt.cells, row.Err, tt.want)
			continue
		}
		got := strings.Join(append([]string{row.Subject}, row.AlsoKnownAs...), " ")
		equal(t, tt.cells, got, tt.want)
	}
	german.FurtherColumns = []string{"Tel. Büro"}
	row := readList(t, german, "customer;Tel. Büro\n1001;030 2810001 (Zentrale)\n")[0]
	equal(t, "a name with an unknown word", row.AlsoKnownAs, []string{"+49302810001"})
}

func TestInvalidAliasColumns(t *testing.T) {
	const file = "customer,email,phone\n1001,anna@example.org,+491713920001\n"
	further := []string{"email", "phone"}
	for _, tt := range []struct {
		o          Options
		file, want string
	}{
		{Options{SubjectsOnly: true, Column: "customer", FurtherColumns: []string{"mobile"}}, file,
			`column "mobile" not found (available: "customer", "email", "phone")`},
		{Options{SubjectsOnly: true, FurtherColumns: further}, file,
			`column "email" can't be both`},
		{Options{SubjectsOnly: true, FurtherColumns: further}, "1001\n1002\n",
			`column "email" not found`},
	} {
		tt.o.Format = CSV
		hasText(t, "further columns", listError(t, tt.o, tt.file), tt.want)
	}
}

func TestUnusedIDColumns(t *testing.T) {
	o := Options{Format: CSV, SubjectsOnly: true, FurtherColumns: []string{"Mobile"}}
	list := openList(t, o,
		writeList(t, "list.csv", "Kunden-Nr.,Email,Mobile,Phone (work),Name,Phone consent,"+
			"Order ID,Referrer email,user_id,Country\n1001,anna@example.org,,,Anna,yes,7,,u1,DE\n"))
	equal(t, "columns", list.UnusedIDColumns(), []string{"Kunden-Nr.", "Phone (work)", "user_id"})
}
