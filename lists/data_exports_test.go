package lists

import (
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// idsOf returns the trimmed ids of rows, and ! for each unusable row.
func idsOf(rows []Row) string {
	var ids []string
	for _, row := range rows {
		if row.Err != nil {
			row.Subject = "!"
		}
		ids = append(ids, strings.TrimSpace(row.Subject))
	}
	return strings.Join(ids, " ")
}

func TestExportsOfDataTools(t *testing.T) {
	o := onlyIDs
	o.KeepBlank = true
	for name, tt := range map[string]struct{ list, want string }{
		"pandas":                {"visitor_id\n1.0\n\"\"\n2.0\n", "1.0 ! 2.0"},
		"pandas, a series":      {",0\n0,a\n1,\n2,b\n", "a ! b"},
		"pandas with its index": {",distinct_id\n0,a\n1,\n2,b\n", "a ! b"},
		"DuckDB":                {"uid\n1\n\n2\n\n", "1 ! 2 !"},
		"no header":             {"\n1\n2\n", "! 1 2"},
		"two empty cells":       {"user_id,score\n1,2\n,\n\n3,4\n", "1 ! 3"},
		"BigQuery":              {"user_pseudo_id\na\n", "a"},
		"camel case":            {"deviceId\na\n", "a"},
		"a word above numbers":  {"buyer\n1\nNA\n2\n3\n", "1 ! 2 3"},
		"names":                 {"david\nsid\nastrid\n", "david sid astrid"},
		"a null above numbers":  {"NA\n1\n2\n3\n", "! 1 2 3"},
		"a repeated header":     {"uid\n1\nuid\n2\n", "1 ! 2"},
		"psql":                  {" who \n-----\n   a\n    \n   b\n(3 rows)\n\n", "a ! b"},
		"psql with columns": {
			" user_id | score \n---------+-------\n       7 |   0.9\n(1 row)\n\n", "7",
		},
		"psql -A":      {"user_id|score\n7|0.9\n|0.8\n(2 rows)\n", "7 !"},
		"Spark's show": {"+-------+\n|user_id|\n+-------+\n|    7.0|\n+-------+\n", "7.0"},
		"DuckDB's box": {
			"┌───────┐\n│  uid  │\n│ int32 │\n├───────┤\n│  1002 │\n└───────┘\n", "! ! ! ! ! !",
		},
		"R's write.csv":     {"\"\",\"x\"\n\"1\",7\n\"2\",NA\n", "7 !"},
		"R's write.table":   {"\"user_id\" \"score\"\n\"1\" 7 0.9\n\"5\" 8 NA\n", "7 8"},
		"R with a comma":    {"\"user_id\",\"score\"\n\"1\",7,0.9\n\"2\",8,\n", "7 8"},
		"Python's repr":     {"uid\nb'7'\nnp.int64(7)\nUUID('7a')\nbo(7)\n", "! ! ! bo(7)"},
		"a last comma":      {"\"user_id\",\"score\"\n\"7\",\"1\",\n", "7"},
		"Hive":              {"user_id\x01score\n7\x010.9\n", "7"},
		"Hive, no header":   {"al@example.com\x017\n", "al@example.com"},
		"Auth0":             {"auth0|5f\nokta|1\nsamlp|a|7\n", "auth0|5f okta|1 samlp|a|7"},
		"a shared prefix":   {"shop|1\nshop|2\n", "shop|1 shop|2"},
		"a bar among ids":   {"1\n2\nokta|4711\n3|DE\n5\n", "1 2 okta|4711 ! 5"},
		"bars below a name": {"user_id\n1|7\nshop|8\n", "1|7 shop|8"},
	} {
		t.Run(name, func(t *testing.T) { equal(t, name, idsOf(readList(t, o, tt.list)), tt.want) })
	}
}

func TestFirstIDIsNotHeader(t *testing.T) {
	objected := Options{Format: Auto, Permission: "recommendations",
		AllRows: consentv1.EventKind_EVENT_KIND_OBJECTED}

	for _, ids := range []string{
		"kTqWmZrbXcPLnVaYeHsDuGfJoxId kTqWmZrbXcPLnVaYeHsDuGfJo7ab", "AbcdEfId AbcdEfgh",
		"monKey abc", "x y z", "V1 V2 V10", "ab_no cd_ef", "k3x_id p9z_qa",
	} {
		path := writeList(t, "list.csv", strings.ReplaceAll(ids, " ", "\n"))
		equal(t, "a segment", idsOf(readAll(t, openList(t, onlyIDs, path))), ids)

		// An import may instead fail and require an explicit id column.
		r, err := Open([]string{path}, objected)
		if err != nil {
			hasText(t, ids, err, "no id or email column found")
			continue
		}
		equal(t, "an import", idsOf(readAll(t, r)), ids)
		noError(t, r.Close())
	}

	for name, id := range map[string]string{
		"visitorId": "AbcdEfghi", "deviceID": "a", "userKey": "abc", "appInstanceId": "a",
		"x": "7", "uid": "abc", "shop_key": "a1",
	} {
		for _, o := range []Options{onlyIDs, objected} {
			equal(t, name, idsOf(readList(t, o, name+"\n"+id+"\n")), id)
		}
	}
}

func TestColumnsWithoutNamesAreRefused(t *testing.T) {
	for list, want := range map[string]string{
		"1001|0.9|DE\n1002|0.8|DE\n":      "no id or email column found",
		"u1|DE\nu2|DE\n":                  "no id or email column found",
		"de|7|x\nde|8|y\n":                "no id or email column found",
		"1001\x1f0.9\n1002\x1f0.8\n":      "no id or email column found",
		"[\n  \"1001\",\n  \"1002\"\n]\n": "JSON array",
		"[1001,1002]":                     "JSON array",
		"[[1001],[1002]]":                 "JSON array",
		"['1002']\n":                      "JSON array",
	} {
		hasText(t, list, listError(t, onlyIDs, list), want)
	}
}

func TestRowNumbersAreNotIDs(t *testing.T) {
	for _, list := range []string{
		"\"id\",\"note\"\n\"5\",4101,\n\"9\",4102,\n",
		"\"id\";\"note\"\n\"5\";\"c-7\";\n\"9\";\"c-8\";\n",
		"\"email\",\"note\"\n\"1\",\"al@example.com\",\n",
	} {
		hasText(t, list, listError(t, onlyIDs, list), "row.names = FALSE")
	}

	const aligned = "\"nr\",\"email\"\n\"1\",\"al@example.com\",\n"
	equal(t, aligned, idsOf(readList(t, onlyIDs, aligned)), "al@example.com")
}

func TestOptOutsWithoutHeader(t *testing.T) {
	o := allObjected
	hasText(t, "no column", listError(t, o, "4201\n4202\n"), `add the header line "id"`)

	for first, rest := range map[string]string{
		"4201": "\nc-2\n", "7": "\n", "c-9": "\nc-10\n", "c-1": ",DE\nc-2,AT\n",
	} {
		o.Column = first
		hasText(t, first, listError(t, o, first+rest), "missing header row")
	}

	for name, list := range map[string]string{
		"0": "0\nab12\n", "1": "0,1\nDE,ab12\n", "2": "1,2\nDE,ab12\n", "col1": "col1\nab12\n",
	} {
		o.Column = name
		equal(t, list, idsOf(readList(t, o, list)), "ab12")
	}
}

func TestEventWithMisnamedKindIsNoContact(t *testing.T) {
	o := Options{Format: Auto, Permission: "recommendations"}
	const event = `{"subject": "9", "type": "withdrawn", "scope": {"permissions": ["stats"]}}`
	rows := readAll(t, openList(t, o, writeList(t, "events.ndjson", event)))
	equal(t, "a lost opt-out", rows[0].LostOptOut, true)
}

func TestIndexColumnIsNotFlagged(t *testing.T) {
	o := Options{Format: Auto, Permission: "newsletter/email", DenialsOnly: true}
	for list, isOpen := range map[string]bool{
		",email\n0,al@example.com\n1,bo@example.com\n2,cy@example.com\n": false,
		"Unnamed: 0,email\n7,al@example.com\n3,bo@example.com\n":         false,
		",email\n0,al@example.com\n1,bo@example.com\n1,cy@example.com\n": true,
		",email\n1,al@example.com\n,bo@example.com\n":                    true,
	} {
		r := openList(t, o, writeList(t, "list.csv", list))
		equal(t, list, len(r.Questions()) > 0, isOpen)
	}
}
