package lists

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/textfile"
)

const (
	subscribedHeader = "Email Address,First Name,MEMBER_RATING,OPTIN_TIME,OPTIN_IP," +
		"CONFIRM_TIME,CONFIRM_IP,LAST_CHANGED,NOTES"
	unsubscribedHeader = "Email Address,OPTIN_TIME,OPTIN_IP,CONFIRM_TIME,CONFIRM_IP,UNSUB_TIME," +
		"UNSUB_CAMPAIGN_TITLE,UNSUB_REASON,UNSUB_REASON_OTHER,LAST_CHANGED"
	cleanedHeader = "Email Address,OPTIN_TIME,OPTIN_IP,CONFIRM_TIME,CONFIRM_IP,CLEAN_TIME," +
		"CLEAN_CAMPAIGN_TITLE,LAST_CHANGED"
)

var mailchimpOptions = Options{Format: Mailchimp, Permission: "newsletter/email", Now: now}

// TestMailchimpRows reads each kind of Mailchimp row. The digits 1 to 9 are shorthand for midnight
// on that day of January 2019.
func TestMailchimpRows(t *testing.T) {
	tests := []struct {
		header string
		rows   [][3]string // name, cells and result
	}{
		{subscribedHeader, [][3]string{
			{"double opt-in", "a,A,,1,ip,2,ip,9,", "granted 1 proven; confirmed 2"},
			{"double opt-in by another tool's form", "a,A,,1,,2,ip,9,", "granted 1 proven; confirmed 2"},
			{"single opt-in", "a,A,,1,ip,1,ip,9,", "granted 1 proven"},
			{"single opt-in from no address", "a,A,,1,,1,,9,", "granted 1 proven"},
			{"confirmed by nobody", "a,A,,1,ip,2,,9,", "granted 1 proven"},
			{"confirmed before the opt-in", "a,A,,2,ip,1,ip,9,", "granted 2 proven"},
			{"imported", "a,A,,,,1,ip,9,", "granted 1"},
			{"imported, dated by the last change", "a,A,,,,,,9,", "granted 9"},
			{"without a time", "a,A,,,,,,,", "! " + errNoTime.Error()},
			{"impossible time", "a,A,,2019-02-30 10:11:12,,,,9,",
				`! OPTIN_TIME: "2019-02-30 10:11:12" isn't a valid time: no such day`},
			{"an hour from now", "a,A,,2026-06-01 13:00:00,ip,,,,",
				"! 2026-06-01 13:00:00 UTC is in the future: import the row again after that time"},
			{"now", "a,A,,2026-06-01 12:00:00,ip,,,,", "granted 2026-06-01T12:00:00 proven"},
			{"no address", "nobody,A,,1,,,,,", "! the row holds no e-mail address"},
			{"empty address", ",A,,1,,,,,", "! missing id"},
			{"too few cells", "a,A,", "! " + errNoTime.Error()},
		}},
		{unsubscribedHeader, [][3]string{
			{"unsubscribed", "a,1,ip,2,ip,3,Spring,NORMAL,,",
				"granted 1 proven; confirmed 2; withdrawn 3"},
			{"unsubscribed after an import", "a,,,1,,3,,,,", "granted 1; withdrawn 3"},
			{"dated by the last change", "a,,,,,,,,,9", "withdrawn 9"},
			{"unreadable time", "a,,,,,yesterday,,,,9", "withdrawn 9"},
			{"unreadable history", "a,long ago,,,,3,,,,",
				`withdrawn 3; but OPTIN_TIME: "long ago" isn't a valid time: ` +
					"use 2019-05-25 10:11:12, 2019-05-25T10:11:12Z or 25.05.2019 10:11"},
			{"in the future", "a,2026-06-01 13:00:00,ip,,,2026-06-01 14:00:00,,spam,,",
				"withdrawn 2026-06-01T14:00:00; objected 2026-06-01T14:00:00 all to marketing; but " +
					"2026-06-01 13:00:00 UTC is in the future: " +
					"import the row again after that time"},
			{"before the opt-in, which would undo it", "a,4,ip,5,ip,3,,,,", "withdrawn 3"},
			{"before the confirmation", "a,1,ip,5,ip,3,,,,", "granted 1 proven; withdrawn 3"},
			{"on a day", "a,,,,,2020-02-03,,,,", "withdrawn 2020-02-03T23:59:59.999"},
			{"at no time", "a,,,,,,,,,", "withdrawn 2026-06-01T12:00:00 undated"},
			{"abuse complaint", "a,,,,,3,,N/A (Abuse complaint),,9",
				"withdrawn 3; objected 3 all to marketing"},
			{"reported as spam", "a,,,,,3,,SPAM,,", "withdrawn 3; objected 3 all to marketing"},
			{"abuse complaint in place of the campaign", "a,,,,,3,Abuse Complaint,,,",
				"withdrawn 3; objected 3 all to marketing"},
		}},
		{cleanedHeader, [][3]string{
			{"cleaned", "a,1,ip,,,3,Spring,", "granted 1 proven; undeliverable 3 email"},
			{"dated by the last change", "a,,,,,,,9", "undeliverable 9 email"},
		}},
		{"Email Address,UNSUB_TIME,CLEAN_TIME", [][3]string{
			{"all kinds: unsubscribed", "a,3,", "withdrawn 3"},
			{"all kinds: cleaned", "a,,3", "undeliverable 3 email"},
			{"all kinds: neither", "a,,", "! " + errNoStatus.Error()},
		}},
		{"confirm_ip,Confirm_Time,optin_ip,Optin_Time,EMAIL ADDRESS,Company", [][3]string{
			{"columns in another order and letter case", "ip,2,ip,1,a,x", "granted 1 proven; confirmed 2"},
		}},
	}
	days := regexp.MustCompile(`\b\d\b`)
	shorten := strings.NewReplacer(" newsletter/email", "",
		" by web_form from mailchimp in list.csv:2", " proven", "2019-01-0", "", "T09:00:00", "")
	for _, group := range tests {
		for _, tt := range group.rows {
			t.Run(tt[0], func(t *testing.T) {
				cells := days.ReplaceAllString(","+tt[1], `"2019-01-0$0 09:00:00"`)
				cells = strings.NewReplacer(",a,", ",a@example.org,", "ip", "192.0.2.1").Replace(cells)
				rows := readList(t, mailchimpOptions,
					"\xef\xbb\xbf"+group.header+"\r\n"+cells[1:]+"\r\n")
				if got := shorten.Replace(formatRow(rows[0])); len(rows) != 1 || got != tt[2] {
					t.Errorf("got %d rows starting with %q, want only %q", len(rows), got, tt[2])
				}
				for _, e := range rows[0].Events {
					if e.Subject != "a@example.org" || strings.Contains(e.String(), "192.0.2") {
						t.Errorf("event = %s, want subject a@example.org and no IP address", e)
					}
				}
			})
		}
	}
}

// TestMailchimpDefaults reads rows that have no opt-in timestamp.
func TestMailchimpDefaults(t *testing.T) {
	o := mailchimpOptions
	o.At, o.NoticeVersion = time.Date(2017, 1, 2, 3, 4, 5, 0, time.UTC), 3
	for cells, want := range map[string]string{
		",": "granted 2017-01-02T03:04:05 newsletter/email undated v3",
		"2019-02-30 10:11:12,": `! LAST_CHANGED: "2019-02-30 10:11:12" isn't a valid time: ` +
			"no such day",
	} {
		rows := readList(t, o, subscribedHeader+"\na@example.org,A,2,,,,,"+cells)
		if got := formatRow(rows[0]); got != want {
			t.Errorf("row ending in %q = %s, want %s", cells, got, want)
		}
	}
}

// TestMailchimpLanguages reads exports with the translated names of the address column.
func TestMailchimpLanguages(t *testing.T) {
	for _, name := range []string{
		"E-Mail-Adresse", "Adresse e-mail", "Courriel", "Correo electrónico",
		"Correo electro\u0301nico", "Dirección de correo electrónico", "Indirizzo email",
		"Indirizzo e-mail", "E-mailadres", "Endereço de e-mail", "E-postadress",
		"Adres e-mail", //nolint:misspell // Polish
	} {
		list := strings.Replace(subscribedHeader, "Email Address", name, 1) +
			"\na@example.org,A,2,,,2018-03-04 05:06:07,,,\n"
		row := readList(t, mailchimpOptions, list)[0]
		if row.Subject != "a@example.org" || row.Err != nil {
			t.Errorf("column %q: row subject, error = %q, %v, want a@example.org, nil",
				name, row.Subject, row.Err)
		}
	}
}

func TestMailchimpNamedColumn(t *testing.T) {
	o := mailchimpOptions
	o.Column = "how we reach you"
	list := strings.Replace(subscribedHeader, "First Name", "How we reach you", 1) +
		"\nx@example.org,a@example.org,2,,,2018-03-04 05:06:07,,,\n"
	row := readList(t, o, list)[0]
	if row.Subject != "a@example.org" || row.Err != nil {
		t.Errorf("row subject, error = %q, %v, want a@example.org, nil", row.Subject, row.Err)
	}
}

// TestNowPerRow reads a consent from a stream that was opened before the consent was given.
func TestNowPerRow(t *testing.T) {
	in, out := io.Pipe()
	go func() {
		// Open reads the start of the stream.
		fmt.Fprint(out, strings.Repeat("\n", 2*textfile.SampleBytes))
		line := `{"subject": "a", "kind": "EVENT_KIND_GRANTED", "occurredAt": "` +
			time.Now().Format(time.RFC3339Nano) + `"}`
		_, err := io.WriteString(out, line+"\n")
		out.CloseWithError(err)
	}()
	r, err := Open([]string{"-"}, Options{Format: NDJSON, Encoding: textfile.UTF8, Stdin: in})
	if err != nil {
		t.Fatal(err)
	}
	if row := readAll(t, r)[0]; row.Err != nil {
		t.Error(row.Err)
	}
}

func TestMailchimpZIP(t *testing.T) {
	archive := writeZIP(t, "lists/subscribed.csv",
		subscribedHeader+
			"\nAnna@Example.org,Ännä,2,,,2018-03-04 05:06:07,,,\"one, two\n\"\"three\"\"\"\n",
		"__MACOSX/lists/subscribed.csv", "junk", "lists/unsubscribed.csv",
		unsubscribedHeader+"\nanna@example.org,,,,,2020-02-03 04:05:06,,,,\n",
		"lists/nonsubscribed_members.csv",
		subscribedHeader+"\nbuyer@example.org,B,2,,,2018-03-04 05:06:07,,,\n", "readme.txt",
		"not a list")
	r := openList(t, mailchimpOptions, archive)
	rows := readAll(t, r)
	if len(rows) != 3 || r.Duplicates() != 1 || !rows[1].Duplicate {
		t.Fatalf("got %d rows and %d duplicates, want 3 rows with the second a duplicate: %v",
			len(rows), r.Duplicates(), rows)
	}
	if got, want := rows[0].Fields[8], "one, two\n\"three\""; got != want {
		t.Errorf("NOTES field = %q, want %q", got, want)
	}
	if at := rows[1].Fields[strings.Count(subscribedHeader, ",")+1]; at != "2020-02-03 04:05:06" {
		t.Errorf("fields = %q with header %q, want the timestamp in the UNSUB_TIME column",
			rows[1].Fields, r.Header())
	}
	if len(rows[2].Events) != 0 || rows[2].Err != nil {
		t.Errorf("row for a contact who never subscribed = %s, want no events and no error",
			formatRow(rows[2]))
	}
	if done, total := r.Progress(); done != total || total == 0 {
		t.Errorf("Progress() at EOF = %d, %d, want equal nonzero values", done, total)
	}
	for i, name := range []string{"subscribed.csv", "unsubscribed.csv",
		"nonsubscribed_members.csv"} {
		if rows[i].File != "lists/"+name || rows[i].Number != uint64(i+1) || rows[i].Line != 2 {
			t.Errorf("row %d position = %s:%d, number %d, want lists/%s:2, number %d",
				i, rows[i].File, rows[i].Line, rows[i].Number, name, i+1)
		}
	}
}

// TestNameOfOptOutsOverridesMailchimpColumns reads exports that lack UNSUB_TIME and CLEAN_TIME.
func TestNameOfOptOutsOverridesMailchimpColumns(t *testing.T) {
	const list = "Email Address,OPTIN_TIME,CONFIRM_TIME,LAST_CHANGED\n" +
		"a@x.org,2024-01-02 10:00:00,2024-01-02 10:05:00,2024-03-01 10:00:00\n"

	for name, want := range map[string]string{
		"unsubscribed.csv":                            "granted withdrawn",
		"unsubscribed/part-0.csv":                     "granted withdrawn",
		"unsubscribed_members_export_7c1d09e4f2.csv":  "granted withdrawn",
		"cleaned_members_export_7c1d09e4f2.csv":       "granted undeliverable",
		"subscribed_members_export_7c1d09e4f2.csv":    "granted",
		"nonsubscribed_members_export_7c1d09e4f2.csv": "",
	} {
		path := writeZIP(t, name, list)
		for _, format := range []Format{Auto, Mailchimp} {
			o := Options{Format: format, Permission: "newsletter/email", Now: now}
			var kinds []string
			for _, e := range readAll(t, openList(t, o, path))[0].Events {
				kinds = append(kinds, enumName(e.Kind, "EVENT_KIND_"))
			}
			equal(t, name, strings.Join(kinds, " "), want)
		}

		if strings.HasPrefix(want, "granted ") {
			o := Options{Format: CSV, Permission: "newsletter/email", Now: now}
			o.Columns = map[string]string{"granted_at": "OPTIN_TIME"}
			hasText(t, name, openError(t, o, path), "add --all-rows")
		}
	}
}

func TestGroupBySubject(t *testing.T) {
	in := writeList(t, "in.csv",
		subscribedHeader+
			"\nAnna@example.org,A,2,,,2018-03-04 05:06:07,,,\n"+
			"bert@example.org,B,2,,,2018-03-04 05:06:07,,,\n"+
			"cleo@example.org,C,2,,,2018-03-04 05:06:07,,,\n"+
			"dora@example.org,D,2,,,2018-03-04 05:06:07,,,\ndora@example.org,D,2,long ago,,,,,\n")
	out := writeList(t, "out.csv",
		unsubscribedHeader+
			"\nanna@EXAMPLE.org,,,,,2020-02-03 04:05:06,,,,\ncleo@example.org,,,,,,,,,\n")
	g, err := groupFiles([]string{in, out}, mailchimpOptions)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, row := range readAll(t, openList(t, mailchimpOptions, in, out)) {
		events, err := g.Events(row)
		got = append(got, formatRow(Row{Events: events, Err: err}))
	}
	const (
		anna = "granted 2018-03-04T05:06:07 newsletter/email; " +
			"withdrawn 2020-02-03T04:05:06 newsletter/email"
		bert = "granted 2018-03-04T05:06:07 newsletter/email"
		cleo = bert + "; withdrawn 2026-06-01T12:00:00 newsletter/email undated"
	)
	const unread = `OPTIN_TIME: "long ago" isn't a valid time`
	want := []string{anna, bert, cleo,
		"! another row of the same person (line 6 of in.csv) is invalid: " + unread,
		"! " + unread, anna, cleo}
	for i := range want {
		if !strings.HasPrefix(got[i], want[i]) {
			t.Errorf("Events(row %d) = %q, want prefix %q", i, got[i], want[i])
		}
	}
}
