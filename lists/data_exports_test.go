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
