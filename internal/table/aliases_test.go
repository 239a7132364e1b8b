package table

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrace"
)

// furtherIDs configures one subject column and two alias columns.
var furtherIDs = Options{
	Column: "customer", Aliases: []string{"email", "phone"},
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
		{"1001;anna@example.org a.vogt@example.org;", furtherIDs, "several aliases in one cell"},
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
		{"1001;;0171-3920003, Anna", german, number + " 0171-3920003 Anna"},
		{"1001;;(büro) 030 23125-014", german, "1001 +493023125014"},
		{"1001;;work [0171 3920003]", german, number},
		{"1001;;call me", german, other},
		{"1001;;0171 3920003 after 18h", german, number},
		{"1001;;0171 3920003 or 0171 3920004", german, several},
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
	german.Aliases = []string{"Tel. Büro"}
	row := readList(t, german, "customer;Tel. Büro\n1001;030 2810001 (Zentrale)\n")[0]
	equal(t, "a name with an unknown word", row.AlsoKnownAs, []string{"+49302810001"})
}

// TestAliasReadings reads cells that have more than one reading.
func TestAliasReadings(t *testing.T) {
	const uuid = "6D92078A-8246-4BA4-AE5B-76104861E7DC"
	long := strings.Repeat("x", 200)
	for _, tt := range []struct {
		column, country, cell string
		want                  string // ids joined by bars, or "error: " and a substring
	}{
		{"device", "", "a, b;a", "a, b;a|a|b"},
		{"device", "", "101,102", "101,102|101102|101|102"},
		{"device", "", "1,2.0,", "1,2.0,|1|2.0|2"},
		{"device", "", `{"a b@x.org",NULL,"x,y"}`, "b@x.org|ab@x.org|x,y|x|y"},
		{"device", "", "a@x.org,d1", "a@x.org|d1"},
		{"device", "", `["a",7,null]`, `["a",7,null]|a|7`},
		{"device", "", "{{a,b},{c,undefined}}", "a|b|c"},
		{"device", "", "{NULL}", ""},
		{"device", "", "[]", ""},
		{"device", "", long + "," + long + "y", long + "|" + long + "y"},
		{"device", "", "Vogt, 12 Main St, -", "Vogt, 12 Main St, -|Vogt|12 Main St"},
		{"device", "", "a," + long + long, "error: too long"},
		{"device", "", "{a,9.06123E+17}", "error: rounded"},
		{"device", "", "4,91711E+11", "error: rounded"},
		{"device", "", "{{user.id}}", "error: unset variable"},
		{"device", "", "[1, 2, ...]", "error: missing value"},
		{"device", "", `[{"id":"a"}]`, "error: quotes or brackets"},
		{"device", "", `["a","b`, "error: quotes or brackets"},
		{"device", "", "[Pixel 7, b]", "[Pixel 7, b]|Pixel 7|b"},
		{"device", "", "[Pixel 7]", "[Pixel 7]|Pixel 7|Pixel|7"},
		{"device", "", "[nan 1001. 1002.]", "error: quotes or brackets"},
		{"device", "", "[object Object]", "error: unset variable"},
		{"device", "", "[object Object],[object Object]", "error: unset variable"},
		{"device", "", "{ABC}", "ABC"},
		{"device", "", "[ABC]", "ABC"},
		{"device", "", "(x,9.06123E+17)", "error: rounded"},
		{"device", "", "(x, ...)", "error: missing value"},
		{"device", "", "(650) 555-0104;o'b", "(650) 555-0104;o'b|(650) 555-0104|o'b"},
		{"Mobile Device ID", "", uuid, uuid},
		{"Mobile Device ID", "", "{" + uuid + "}", "{" + uuid + "}|" + uuid},
		{"phone", "", "{+491713920001,+491713920002}",
			"{+491713920001,+491713920002}|+491713920001|+491713920002"},
		{"phone", "DE", "0171 3920003, 0171 392XXXX", "error: unexpected text"},
		{"phone", "DE", "4,91711E+11", "error: rounded"},
		{"msisdn", "", "(650) 555-0104", "(650) 555-0104"},
		{"msisdn", "us", "6505550104.0", "6505550104.0|6505550104|+16505550104"},
		{"msisdn", "US", "6505 550104", "6505 550104|+16505550104"},
		{"msisdn", "US", "work 650-555-0104", "work 650-555-0104|+16505550104"},
		{"msisdn", "ES", "612 345 678", "612 345 678|612345678|+34612345678"},
		{"msisdn", "DE", "4921123456", "4921123456|+494921123456|+4921123456"},
		{"msisdn", "US", "412", "412"},
		{"msisdn", "UK", "07400 123456", "error: unknown country"},
	} {
		o := Options{Column: "id", Country: tt.country,
			Aliases: []string{tt.column}}
		quoted := `"` + strings.ReplaceAll(tt.cell, `"`, `""`) + `"`
		row := readList(t, o, "id,"+tt.column+"\nu1,"+quoted+"\n")[0]

		if problem, isError := strings.CutPrefix(tt.want, "error: "); isError {
			hasText(t, tt.cell, row.Err, problem)
			continue
		}
		equal(t, tt.cell, row.Err, nil)
		equal(t, tt.cell, strings.Join(row.AlsoKnownAs, "|"), tt.want)
	}
}

func TestEnclosedAliases(t *testing.T) {
	o := Options{Column: "id", Country: "US",
		Aliases: []string{"device"}}
	for _, form := range []string{
		`{"(%s,ios)"}`, `{"(\"%s\",ios)"}`, "{(%s)}", "('x', '%s')", `("%s", "x")`, "(x,%s)",
		"Set(x, %s)", "Set(%s)", "Row(id='%s', n=1)", "x,[%s]", "[(%s), x]",
	} {
		for alias, want := range map[string]string{
			"bad-1": "bad-1", "bad 1": "bad 1", "(650) 555-0104": "+16505550104",
		} {
			cell := fmt.Sprintf(form, alias)
			row := readList(t, o, "id,device\nu1,\""+strings.ReplaceAll(cell, `"`, `""`)+"\"\n")[0]
			if row.Err != nil || !slices.Contains(row.AlsoKnownAs, want) {
				t.Errorf("aliases of %s = %q, %v, want %q", cell, row.AlsoKnownAs, row.Err, want)
			}
		}
	}
}

func TestNumericAliasIsNotParsed(t *testing.T) {
	testrace.Skip(t)
	allocations := func(country string) float64 {
		o := Options{Column: "id", Country: country,
			Aliases: []string{"num"}}
		r := openList(t, o, writeList(t, "list", "id,num\n"+strings.Repeat("u1,10345678\n", 200)))
		return testing.AllocsPerRun(100, func() { _, _ = r.Next() })
	}
	for _, country := range []string{"DE", "US"} {
		if got := allocations(country) - allocations(""); got > 4 {
			t.Errorf("additional allocations per row for %s = %v, want at most 4", country, got)
		}
	}
}

func TestLiteralAliases(t *testing.T) {
	o := Options{Column: "id", Country: "US",
		Aliases: []string{"a", "b"}, LiteralAliases: true}
	row := readList(t, o, "id;a;b\nu1;Vogt, Anna;6505550104\n")[0]
	equal(t, "aliases", row.AlsoKnownAs, []string{"Vogt, Anna", "6505550104"})
}

func TestRepeatedColumnNames(t *testing.T) {
	const list = "email,email,uid,email\na@x.org,b@x.org,u1,c@x.org\n"
	o := Options{Column: "uid", Aliases: []string{"email"}}
	all := []string{"a@x.org", "b@x.org", "c@x.org"}
	equal(t, "aliases", readList(t, o, list)[0].AlsoKnownAs, all)

	o.Column = "email"
	hasText(t, "id column", listError(t, o, list), "a position instead of the name, such as 1")

	o.Column = "1"
	equal(t, "aliases", readList(t, o, list)[0].AlsoKnownAs, all[1:])
}

func TestPartsWithoutAliasColumn(t *testing.T) {
	o := Options{Column: "uid", Aliases: []string{"device"}}
	const with, without = `{"uid":"u1","device":"d1"}`, `{"uid":"u2"}`
	const table, narrow = "uid,device\nu1,d1\n", "uid\nu2\n"

	for name, paths := range map[string][]string{
		"JSON parts": {writeZIP(t, "a.json", without, "b.json", with)},
		"JSON files": {writeList(t, "a.json", without), writeList(t, "b.json", with)},
	} {
		r := openList(t, o, paths...)
		equal(t, name+": rows", len(readAll(t, r)), 2)
		equal(t, name+": warnings", len(r.Warnings()), 1)
	}

	const notFound = `column "device" not found`
	hasText(t, "no part",
		openError(t, o, writeZIP(t, "a.json", without, "b.json", without)), notFound)
	hasText(t, "a CSV part",
		openError(t, o, writeZIP(t, "a.csv", narrow, "b.csv", table)), notFound)
	hasText(t, "a renamed column",
		openError(t, o, writeZIP(t, "a.csv", table, "b.csv", "uid,device_id\nu2,d2\n")), notFound)
	hasText(t, "a named table",
		openError(t, o, writeList(t, "a.csv", table), writeList(t, "b.csv", narrow)), notFound)

	o.Column = "1"
	hasText(t, "a part without a header",
		openError(t, o, writeZIP(t, "a.csv", table, "b.csv", "17,d2\n")), notFound)
}

func TestGroupedAliasWarning(t *testing.T) {
	o := Options{Column: "uid", Aliases: []string{"n"}}
	for cell, want := range map[string]int{
		"12,345": 1, "1,234,567.00": 1, "1,00,200": 1, "12,000": 1, `["12,345"]`: 1,
		"12345": 0, "12.345": 0, "1002,0": 0,
		"{12,345}": 0, "[12,345]": 0, "12, 345": 0, "12;345": 0, "7,12": 0,
	} {
		row := `u1,"` + strings.ReplaceAll(cell, `"`, `""`) + "\"\n"
		list := "uid,n\n" + row + row
		r := openList(t, o, writeList(t, "a.csv", list), writeList(t, "b.csv", list))
		readAll(t, r)
		equal(t, "warnings for "+cell, len(r.Warnings()), want)
	}
}

func TestEvenRowsCauseNoWarning(t *testing.T) {
	for list, column := range map[string]string{
		"Title\n\nuid,n\n1,\n\n2,a\n(2 rows)\n": "uid",
		`{"uid":1}` + "\n" + `{"uid":2,"n":1}`:  "uid",
		"17,4,5\n18,4\n19,4,5,6\n":              "1",
	} {
		o := Options{KeepBlank: true, Column: column}
		r := openList(t, o, writeList(t, "list", list))
		readAll(t, r)
		equal(t, list, strings.Join(r.Warnings(), "\n"), "")
	}
}

func TestInvalidAliasColumns(t *testing.T) {
	const file = "customer,email,phone\n1001,anna@example.org,+491713920001\n"
	further := []string{"email", "phone"}
	for _, tt := range []struct {
		o          Options
		file, want string
	}{
		{Options{Column: "customer", Aliases: []string{"mobile"}}, file,
			`column "mobile" not found (available: "customer", "email", "phone")`},
		{Options{Column: "email", Aliases: further}, file,
			`column "email" can't be both`},
		{Options{Aliases: further}, "1001\n1002\n",
			`column "email" not found`},
	} {

		hasText(t, "further columns", listError(t, tt.o, tt.file), tt.want)
	}
}

func TestUnusedIDColumns(t *testing.T) {
	o := Options{Column: "Email", Aliases: []string{"Mobile"}}
	list := openList(t, o,
		writeList(t, "list.csv", "Kunden-Nr.,Email,Mobile,Phone (work),Name,Phone consent,"+
			"Order ID,Referrer email,user_id,Country\n1001,anna@example.org,,,Anna,yes,7,,u1,DE\n"))
	equal(t, "columns", list.UnusedIDColumns(), []string{"Kunden-Nr.", "Phone (work)", "user_id"})
}
