package lists

import (
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var onlyIDs = Options{Format: CSV, SubjectsOnly: true}

// inCSV quotes a cell for CSV.
func inCSV(cell string) string { return `"` + strings.ReplaceAll(cell, `"`, `""`) + `"` }

// TestDamagedIDs reads mangled ids as the segment, audit and import commands do. An opt-out in such
// a row is reported as possibly lost.
func TestDamagedIDs(t *testing.T) {
	const permission = "recommendations"
	imports := map[string]Options{
		"a column": {Format: Auto, Permission: permission},
		"a mapped column": {Format: CSV, Permission: permission,
			Columns: map[string]string{"objected_at": "unsubscribed_at"}},
	}
	allRows := Options{Format: Auto, Permission: permission,
		AllRows: consentv1.EventKind_EVENT_KIND_WITHDRAWN}

	for cause, cells := range map[string][]string{
		"rounded": {"9.06123E+17", "9,06E+17", "1e+05", "9007199254740993.0"},
		"thousands separators": {
			"1.002", "1,002", "1 002", "1'002", "1,002.00", "1.002,0", "1002,0", "16.000",
		},
		"missing value":  {`\N`, "#N/A", "NA", " NA ", "NaT", "<NA>", "NULL", "nan", "***", "?"},
		"unset variable": {"undefined", "customer-None", "0.0"},
		"several delimited values": {
			"1002\x010.8", "bo@example.com\x011002", "1002\tDE", "1002;DE", "1002 DE", "3 1002",
			"u1002 0.8", "1002 2025-02-01", "17 2025-02-01", "3 123456789", "1002\n1003",
		},
		"quotes or brackets": {
			`"1002"`, `"1002",`, "[1002", "1002]", "'1002", `="1002"`, "(1002,)", "'bo'", "[bo]",
			`["bo"`, `"bo"]`, `[["bo"]]`, "[1, 2]", `{"id": 7}`,
		},
		"MongoDB type": {"ObjectId(65f0a1)", `ObjectID("65f0a1")`, "NumberLong(7)"},
		"is truncated": {"6f9619ff-8b86-d01..."},
	} {
		for _, cell := range cells {
			list := "user_id,unsubscribed_at\n" + inCSV(cell) + ",2025-02-01\n"
			hasText(t, cell, readList(t, onlyIDs, list)[0].Err, cause)

			rows := map[string]Row{
				"all rows": readList(t, allRows, "user_id\n"+inCSV(cell)+"\n")[0],
			}
			for name, o := range imports {
				rows[name] = readList(t, o, list)[0]
			}
			for name, row := range rows {
				hasText(t, cell+" with "+name, row.undecided(), cause)
				equal(t, cell+" with "+name, row.LostOptOut, true)
			}
		}
	}
}

// TestOptOutKeepsDamagedID checks that an opt-out is still recorded for an id that looks mangled
// but may be real.
func TestOptOutKeepsDamagedID(t *testing.T) {
	for name, o := range map[string]Options{
		"a column": {Format: Auto},
		"a mapped column": {Format: CSV, Columns: map[string]string{
			"granted_at": "subscribed_at", "withdrawn_at": "unsubscribed_at",
		}},
	} {
		o.Permission = "recommendations"
		for _, id := range []string{"1.002", "NA", "[bo]", "612 345 678", "9.06123E+17"} {
			rows := readList(t, o, "user_id,subscribed_at,unsubscribed_at\n"+
				id+",2024-02-01,2025-02-01\n"+id+",2024-02-01,\n")

			var recorded []string
			for _, event := range append(rows[0].Events, rows[1].Events...) {
				recorded = append(recorded, event.GetSubject()+" "+event.GetKind().String())
			}
			equal(t, name, recorded, []string{id + " EVENT_KIND_WITHDRAWN"})
			equal(t, name+": "+id+" is reported", rows[0].LostOptOut, true)
		}
	}
}

func TestOptOutWithoutID(t *testing.T) {
	o := Options{Format: Auto, Permission: "recommendations"}
	for name, want := range map[string]bool{"user_id": true, "email": false} {
		row := readList(t, o, name+",unsubscribed_at\n,2025-02-01\n")[0]
		equal(t, name, row.LostOptOut, want)
	}
}

func TestUsableIDsStayAsSpelled(t *testing.T) {
	for _, id := range []string{
		"1002", "1002.0", " 1002 ", "1002\n", "1.2345678E7", "7e12", "007", "-5", "1.5", "Nat",
		"okta|4711", "12|4711", "a[0]", "cn=Anna,ou=people", "Anna Vogt", "+49 171 3920002",
		"0171 392 000", "{6F9619FF-8B86-D011-B42D-00CF4FC964FF}", "1234567890.1699999999", "#7",
		"192.168.100.200", "555 123 4567", "1 555 123 4567", "1 (555) 123-4567", "171 3920002",
		"33 6 12 34 56 78", "chris'", "'tis", "[clan]bo", "[a]bo[b]", "bo]", "acme|1.5",
	} {
		row := readList(t, onlyIDs, "user_id,score\n"+inCSV(id)+",1\n")[0]
		equal(t, id, row.Subject+formatRow(row), id)
	}
}

func TestBarsBelowAHeader(t *testing.T) {
	named := onlyIDs
	named.Column = "user_id"
	equal(t, "a named column", idsOf(readList(t, named, "user_id\n12|345\nacme|1.5\n")),
		"12|345 acme|1.5")

	for _, name := range []string{"user_id", "visitor_id"} {
		rows := readList(t, onlyIDs, name+"\n12|345\n13|346\n1002|0.8\n")
		equal(t, name, idsOf(rows), "12|345 13|346 !")
	}
}

func TestSpellingsAreOnePerson(t *testing.T) {
	o := Options{Format: Auto, Permission: "recommendations", DenialsOnly: true}
	r := openList(t, o, writeList(t, "list.csv",
		"user_id,unsubscribed_at\n16,\n16.0,2025-02-01\n 16,\n"))
	groups := must[*SubjectGroups](t)(r.GroupBySubject())

	for i, row := range readAll(t, r) {
		equal(t, row.Subject+" is a duplicate", row.Duplicate, i > 0)
		equal(t, row.Subject, len(must[[]*consentv1.Event](t)(groups.Events(row))), 1)
	}
}

func TestHashedColumns(t *testing.T) {
	hash := strings.Repeat("5d41402a", 8)
	for name, want := range map[string][]string{
		"Email": {"Email"}, "email_sha256": {"email_sha256"}, "Phone": {"Phone"}, "user_id": nil,
	} {
		r := openList(t, onlyIDs, writeList(t, "list.csv", name+"\n"+hash+"\n"))
		noError(t, readAll(t, r)[0].Err)
		equal(t, name, r.HashedColumns(), want)
	}

	o := Options{Format: Auto, Permission: "newsletter/email", DenialsOnly: true}
	hasText(t, "for e-mails", readList(t, o, "Email\n"+hash+"\n")[0].Err, "found a hash")
}

func TestDecimalCommaIsNotPhoneNumber(t *testing.T) {
	o := Options{Format: Auto, Permission: "offers/sms", Column: "user_id"}
	row := readList(t, o, "user_id;unsubscribed\n1001,0;true\n")[0]
	hasText(t, "1001,0", row.undecided(), "decimal comma")
}
