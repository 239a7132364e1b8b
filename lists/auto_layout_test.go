package lists

import (
	"errors"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestAutoRows reads lists that match no known export format. The test prepends an address to each
// row and replaces "%" with a date.
func TestAutoRows(t *testing.T) {
	plain, dated, granted, withdrawn := exportOptions, exportOptions, exportOptions, exportOptions
	dated.At = time.Date(2024, 5, 6, 0, 0, 0, 0, time.UTC)
	granted.At, granted.AllRows = dated.At, consentv1.EventKind_EVENT_KIND_GRANTED
	withdrawn.AllRows = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	confirmed, denials, words := exportOptions, exportOptions, exportOptions
	confirmed.Confirmed, denials.DenialsOnly = true, true
	words.Statuses = map[string]string{"Dormant": "unsubscribed", "3": "subscribed"}
	for _, tt := range []struct {
		name       string
		o          Options
		list, want string
	}{
		{"a word without a known meaning", plain,
			"Status,Opted in at|subscribed,%|dormant,%|unsubscribed,%", "agreed UNKNOWN_STATUS no"},
		{"consents that were granted and denied", plain,
			"Marketing consent,Newsletter since|Granted,%|Denied,%", "agreed no"},
		{"words that the caller knows", words, "Status,Opted in at|3,%|dormant,%", "agreed no"},
		{"a code in place of a word", plain, "Status,Newsletter since|1,%|0,%",
			"UNKNOWN_STATUS UNKNOWN_STATUS"},
		{"an unknown word beside a no", plain, "Status,Opt-out|dormant,yes", "no"},
		{"accounts that are active", plain, "Status,Created|active,%|closed,%",
			"UNKNOWN_STATUS UNKNOWN_STATUS"},
		{"accounts that are active, and an answer", plain,
			"Status,Newsletter,Created|active,,%|active,yes,%|active,no,%", "nothing agreed no"},
		{"a no in a column of notes", plain, "Newsletter since,Remark|%,Unsubscribed|%,customer",
			"no UNKNOWN_STATUS"},
		{"a no to another channel", plain, "SMS opt-out,Newsletter since|yes,%",
			"agreed+no:sms"},
		{"a status that is missing", plain, "Status,Newsletter since|,%|subscribed,%",
			"nothing agreed"},
		{"no time of a yes", plain, "Newsletter|yes|no|", "NO_TIME no nothing"},
		{"a time for all", dated, "Newsletter|yes|no|", "agreed no nothing"},
		{"a time of the future", plain, "Newsletter since|2031-01-02 03:04:05", "FUTURE_TIME"},
		{"an unreadable yes", plain, "Newsletter since|2024-02-31 10:11:12|%",
			"UNREADABLE_TIME agreed"},
		{"zero times", plain, "Newsletter since,Unsubscribed at|%,0000-00-00 00:00:00", "agreed"},
		{"zero times of the unsubscribed", plain, "Unsubscribed at|0000-00-00 00:00:00", "no"},
		{"an empty second address", plain, "Private email,Opt-out|,yes", "no"},
		{"the same address twice", plain, "Login,Opt-out|A@x.example,yes", "no"},
		{"somebody else's address", plain, "Account manager,Opt-out|boss@y.example,yes", "no"},
		{"all confirmed", confirmed, "Newsletter since|%", "confirmed"},
		{"a status that confirms", plain, "Email status,Newsletter since|Confirmed,%", "confirmed"},
		{"a consent after an opt-out, which the status confirms", plain,
			"Status,Opted in at,Opt-out date|subscribed,%,2023-01-02|unsubscribed,%,2023-01-02",
			"no+agreed no"},
		{"an order of dates that another column shows", plain,
			"Newsletter since,Confirmed|03/02/2024,13/02/2024", "confirmed"},
		{"all withdrawn", withdrawn, "Name|A|B", "no no"},
		{"all granted, but for a no", granted, "Opt-out||1", "agreed no"},
		{"who was asked", plain, "Consent requested at,Opt-out|%,no", "UNKNOWN_STATUS"},
		{"who signed up, perhaps for a course", plain, "Signed up|%", "UNKNOWN_STATUS"},
		{"who signed up, by a status", plain, "Signed up,Status|%,subscribed|%,", "agreed nothing"},
		{"who came back", plain, "Unsubscribed at,Opted in at|2023-01-02,%", "no+agreed"},
		{"names that deny", plain, "Not subscribed,Kein Newsletter|yes,|,x|no,", "no no nothing"},
		{"only opt-outs", denials, "Newsletter,Created|yes,%|no,%", "nothing no"},
		{"only opt-outs, and no consent time", denials, "Newsletter|yes", "nothing"},
		{"only opt-outs of a bare list", denials, "Name|A", "nothing"},
	} {
		list := "Email," + strings.ReplaceAll(tt.list, "|", "\na@x.example,")
		list = strings.ReplaceAll(list, "%", "2024-01-02 03:04:05")
		equal(t, tt.name, outcomes(t, tt.o, list), tt.want)
	}
	equal(t, "a row without an address", outcomes(t, plain,
		"Email,Opted in at\nKim,2024-01-02\na@x.example,2024-01-02"), "UNUSABLE_SUBJECT agreed")
	equal(t, "an id beside the address", outcomes(t, plain,
		"customer_id,billing_email,opt_out_date\n17,a@x.example,2024-01-02"), "no")
}

// TestAmbiguousLists checks that opening an ambiguous list fails with an error that names the
// option needed to resolve the ambiguity.
func TestAmbiguousLists(t *testing.T) {
	for list, missing := range map[string]Option{
		"Email\na@x.example":                                       OptionAllRows,
		"Email,Created\na@x.example,2024-01-02":                    OptionAllRows,
		"Email,Private email,Opt-out\na@x.example,b@x.example,yes": OptionColumn,
		"Email,Username,Opt-out\na@x.example,b@x.example,yes":      OptionColumn,
		"Name,Opt-out\nKim,yes":                                    OptionColumn,
	} {
		var why *RowError
		err := listError(t, exportOptions, list)
		if !errors.As(err, &why) || why.Missing() != missing {
			t.Errorf("Open(%q) = %v, want a RowError for the missing option %s", list, err, missing)
		}
	}
}

// TestDenialsInUnmappedColumns checks that opt-outs in unmapped columns apply in the CSV and
// Mailchimp formats.
func TestDenialsInUnmappedColumns(t *testing.T) {
	mapped := exportOptions
	mapped.Format, mapped.Columns = CSV, map[string]string{"granted_at": "Since"}
	list := "Email,Since,Status,Do not email\n"
	for _, cells := range []string{"subscribed,0", "unsubscribed,0", "pending,0", "dormant,0",
		"subscribed,1"} {
		list += "a@x.example,2024-01-02," + cells + "\n"
	}
	equal(t, "a mapping", outcomes(t, mapped, list),
		"agreed agreed+no nothing UNKNOWN_STATUS agreed+no")

	list = "E-Mail-Adresse,Email,OPTIN_TIME,OPTIN_IP,CONFIRM_TIME,CONFIRM_IP,LAST_CHANGED,STATUS\n"
	for _, status := range []string{"subscribed", "unsubscribed", "cleaned", "pending"} {
		list += "a@x.example,b@x.example,2024-01-02,192.0.2.1,2024-01-02,,," + status + "\n"
	}
	chimp := exportOptions
	for _, format := range []Format{Mailchimp, Auto} {
		chimp.Format = format
		equal(t, "Mailchimp with a status", outcomes(t, chimp, list),
			"agreed agreed+no agreed+bounced nothing")
		equal(t, "not the merge field", readList(t, chimp, list)[0].Subject, "a@x.example")
	}
}

// TestTimesOfConsents checks which timestamps are used and which events are marked as undated. A
// consent gets the earliest possible time, and an opt-out the latest.
func TestTimesOfConsents(t *testing.T) {
	berlin := must[*time.Location](t)(time.LoadLocation("Europe/Berlin"))
	lastWeek := Options{At: now.AddDate(0, 0, -7)}
	isNew := Options{At: lastWeek.At, NewConsents: true}
	const since, left = "Newsletter since|2024-07-02 12:00:00", "Unsubscribed|2024-07-02 12:00:00"
	const both = "Newsletter since,Confirmed|2024-01-02 10:11:12,"
	for _, tt := range []struct {
		name       string
		o          Options
		list, want string
	}{
		{"a yes at an old time", lastWeek, "Newsletter|yes", "granted 2026-05-25T12:00:00 undated"},
		{"a new yes", isNew, "Newsletter|yes", "granted 2026-05-25T12:00:00"},
		{"a no", isNew, "Newsletter|no", "withdrawn 2026-06-01T12:00:00 undated"},
		{"a yes in an unknown zone", Options{}, since, "granted 2024-07-01T22:00:00"},
		{"a yes in Berlin", Options{Zone: berlin}, since, "granted 2024-07-02T10:00:00"},
		{"a no in an unknown zone", Options{}, left, "withdrawn 2024-07-03T00:00:00.001"},
		{"a no in Berlin", Options{Zone: berlin}, left, "withdrawn 2024-07-02T10:00:00"},
		{"a confirmation on the same day", Options{Zone: time.UTC}, both + "2024-01-02",
			"granted 2024-01-02T10:11:12; confirmed 2024-01-02T10:11:12"},
		{"a confirmation on the day before", Options{Zone: time.UTC}, both + "2024-01-01",
			"granted 2024-01-02T10:11:12; confirmed 2024-01-01T00:00:00"},
		{"the end of a consent", Options{Zone: time.UTC},
			"Consent given,Consent valid until|2024-01-02,2026-01-02",
			"granted 2024-01-02T00:00:00 explicit=false from=- until=2026-01-02T00:00:00"},
	} {
		tt.o.Format, tt.o.Permission = Auto, "news/email"
		list := "Email," + strings.ReplaceAll(tt.list, "|", "\na@x.example,")
		got := strings.ReplaceAll(formatRow(readList(t, tt.o, list)[0]), " news/email", "")
		equal(t, tt.name, got, tt.want)
	}
}

func TestSchemas(t *testing.T) {
	list := "Nr;Email;Status;Newsletter seit;Notiz\n1;a@x.example;abonniert;2.1.2024 10:11;\n" +
		"2;b@x.example;ruhend;2.1.2024 10:11;\n" +
		"3;c@x.example;TRUE;2.1.2024 10:11;abgemeldet\n"
	got := openList(t, exportOptions, writeList(t, "liste.csv", list)).Schemas()[0]
	equal(t, "columns", got.Columns, []ColumnMapping{{"Email", "subject"}, {"Status", "status"},
		{"Newsletter seit", "consent"}, {"Notiz", `only a "no"`}})
	equal(t, "unused columns", got.Unused, []string{"Nr"})
	equal(t, "unknown words", got.UnknownStatuses, map[string]int{"ruhend": 1})
	equal(t, "format, file and zone", got.Format+got.File+got.Zone, "CSVliste.csv")
	if len(got.Examples) != 3 || outcome(got.Examples[0]) != "agreed" {
		t.Errorf("got %d example rows, want 3, starting with a consent", len(got.Examples))
	}
}
