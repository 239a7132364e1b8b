package lists

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/idcell"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestMappedColumns reads one row per case. Each field=value pair becomes a mapped column that
// contains the value.
func TestMappedColumns(t *testing.T) {
	long := strings.Repeat("x", 513)
	for _, tt := range [][3]string{ // name, fields and result
		{"a grant with its proof", "subject=c1;granted_at=25.05.2019 10:11;method=Web-Form;source=shop;" +
			"proof=forms/1;notice_version=12;notice_hash=" + strings.Repeat("ab", 32) +
			";explicit=ja;valid_from=01.06.2019;expires_at=2029-06-01",
			"granted 2019-05-25T10:11:00 v12 #abab by web_form from shop in forms/1 explicit=true " +
				"from=2019-06-01T23:59:59.999 until=2029-06-01"},
		{"an express consent without dates", "granted_at=2020-01-02;explicit=yes",
			"granted 2020-01-02 v1 explicit=true from=- until=-"},
		{"the longest evidence", "source=" + long[:256] + ";proof=" + long[:512],
			"granted default v1 by unspecified from " + long[:256] + " in " + long[:512]},
		{"too long a source", "source=" + long[:257], "! source: " + errTooLong.Error()},
		{"too long a proof", "proof=" + long, "! proof: " + errTooLong.Error()},
		{"an unreadable end", "granted_at=2020-01-02;expires_at=05/06/2030",
			`! expires_at: "05/06/2030": ambiguous day and month`},
		{"a grant at the default time", "source=shop",
			"granted default v1 by unspecified from shop in "},

		{"a withdrawal is no default grant", "granted_at=;withdrawn_at=2020-01-02",
			"withdrawn 2020-01-02T23:59:59.999"},
		{"no withdrawal is no default grant", "withdrawn_at=;source=shop;method=web_form",
			"! " + errNothingToRecord.Error()},
		{"an empty time is no grant", "withdrawn_at=;granted_at=", "! " + errEmptyConsent.Error()},
		{"an unreadable grant beside a withdrawal",
			"granted_at=05/06/2019;withdrawn_at=2020-01-02;customer=yes", "withdrawn " +
				`2020-01-02T23:59:59.999; but granted_at: "05/06/2019": ambiguous day and month`},
		{"a future request beside an objection",
			"requested_at=2026-06-01 12:00:01;objected_at=2026-06-01",
			"objected 2026-06-01T23:59:59.999; but 2026-06-01 12:00:01 UTC is in the future: " +
				"import the row again after that time"},
		{"an unreadable denial beside another",
			"granted_at=2019-01-02;withdrawn_at=05/06/2019;suppressed_at=2020-01-02",
			"withdrawn default; suppressed 2020-01-02T23:59:59.999 all; granted 2019-01-02 v1"},
		{"a void consent beside an unreadable confirmation",
			"granted_at=2030-01-02;confirmed_at=05/06/2019;method=pre_ticked",
			"granted 2030-01-02 v1 by pre_ticked from  in ; " +
				`but confirmed_at: "05/06/2019": ambiguous day and month`},
		{"all events", "requested_at=2020-01-01;granted_at=2020-01-02 03:04;" +
			"confirmed_at=2020-01-03T00:00:00+02:00;used_at=2020-01-04;refused_at=2020-01-05;" +
			"withdrawn_at=2020-01-06 07:08;objected_at=2020-01-07 08:09:10;" +
			"undeliverable_at=8.1.2020;suppressed_at=2020-01-09",
			"requested 2020-01-01 v1; confirmed 2020-01-02T22:00:00; refused 2020-01-05T23:59:59.999; " +
				"withdrawn 2020-01-06T07:08:59.999; objected 2020-01-07T08:09:10; used 2020-01-04; " +
				"undeliverable 2020-01-08T23:59:59.999 email; suppressed 2020-01-09T23:59:59.999 all; " +
				"granted 2020-01-02T03:04:00 v1"},

		{"facts", "facts_at=03.04.2020;customer=ja;address_from_sale=1;opt_out_notice=nein;" +
			"contract_active=TRUE;birth_date=24.7.1961;country=de;business=n;guardian_authorised=",
			"attributes_set 2020-04-03 all customer sale=true notice=false contract=true " +
				"business=false born=1961-07-24 country=DE"},
		{"no customer", "customer=no;granted_at=", "attributes_set default all none"},
		{"facts are no grant", "relationship=former customer;granted_at=",
			"attributes_set default all former_customer"},
		{"no facts", "customer=", "! " + errNothingToRecord.Error()},
		{"deleted facts", "birth_date=None;country=none",
			"attributes_set default all born=none country=none"},

		{"an early date", "granted_at=1969-12-31", `! granted_at: "1969-12-31" is a placeholder, not a date`},
		{"an unknown method", "method=telepathy", `! method: unknown value "telepathy": ` +
			"use one of app, banner, bought_list, email, implied, in_person, paper, phone, " +
			"pre_ticked, sms, web_form"},
		{"no number", "notice_version=-3", `! notice_version: invalid number "-3"`},
		{"no hash", "notice_hash=abcd",
			"! notice_hash: invalid SHA-256 hash: expected 64 hexadecimal digits"},
		{"neither yes nor no", "business=maybe",
			`! business: invalid value "maybe": use yes or no`},
		{"no country", "country=Österreich",
			`! country: invalid country code "Österreich": use two letters, such as DE`},
		{"an address in place of a time", "granted_at=b@example.org",
			"! granted_at: (redacted) isn't a valid time: " +
				"use 2019-05-25 10:11:12, 2019-05-25T10:11:12Z or 25.05.2019 10:11"},
		{"no subject", "subject= ;source=x", "! " + idcell.ErrNoSubject.Error()},
		{"too long a subject", "subject=" + long[:257] + ";source=x",
			"! id is too long: 257 bytes (limit 256)"},
	} {
		t.Run(tt[0], func(t *testing.T) {
			at := time.Date(2021, 7, 8, 9, 10, 11, 0, time.UTC)
			got := strings.NewReplacer(" newsletter/email", "", "2021-07-08T09:10:11 all undated",
				"default all", "2021-07-08T09:10:11 newsletter/email undated", "default",
				"T00:00:00", "").Replace(formatRow(readMapped(t, tt[1], at)))
			if got != tt[2] {
				t.Errorf("readMapped(%q) = %q, want %q", tt[1], got, tt[2])
			}
		})
	}
	for cells, want := range map[string]error{
		"source=shop": errGrantTime, "granted_at=": errGrantTime, "customer=no": errFactsTime,
	} {
		if got := readMapped(t, cells, time.Time{}).Err; !errors.Is(got, want) {
			t.Errorf("readMapped(%q).Err without a default time = %v, want %v", cells, got, want)
		}
	}
}

// readMapped reads a row with a column for each field, as in "granted_at=2020-01-02;method=paper".
func readMapped(t *testing.T, cells string, at time.Time) Row {
	t.Helper()
	o := Options{Format: CSV, Permission: "newsletter/email", NoticeVersion: 1, At: at, Zone: time.UTC,
		Columns: map[string]string{}}
	header, row := "email", "a@example.org"
	for i, cell := range strings.Split(cells, ";") {
		field, value, _ := strings.Cut(cell, "=")
		o.Columns[field] = fmt.Sprint("column ", i)
		header, row = header+";"+o.Columns[field], row+";"+value
	}
	rows := readList(t, o, header+"\n"+row)
	if len(rows) != 1 {
		t.Fatalf("got %d rows, want 1", len(rows))
	}
	return rows[0]
}

func TestNDJSON(t *testing.T) {
	const list = `{"subject": "a@example.org", "kind": "EVENT_KIND_GRANTED", ` +
		`"occurredAt": "2020-01-02T03:04:05Z", ` +
		`"scope": {"permissions": ["newsletter/phone"]}, "evidence": {"method": "METHOD_PHONE", "source": "calls", "reference": "c/1"}}

{"subject": "b", "kind": "EVENT_KIND_GRANTED", "occurred_at": "2020-01-02T03:04:05Z", "evidence": {"notice_version": 2}}
{"subject": "c", "kind": "EVENT_KIND_WITHDRAWN"}
{"subject": "d", "occurred_at": "2020-01-02T03:04:05Z"}
{"subject": "", "kind": "EVENT_KIND_WITHDRAWN", "occurred_at": "2020-01-02T03:04:05Z"}
{"subject": "e", "kind": "EVENT_KIND_WITHDRAWN", "occurred_at": "2020-01-02T03:04:05Z", "mood": "bad"}
{"subject": "f@example.org"
{"subject": "g", "kind": "EVENT_KIND_CONFIRMED", "occurred_at": "2090-01-02T03:04:05Z"}
{"subject": "h", "kind": "EVENT_KIND_WITHDRAWN", "occurred_at": "0001-01-02T03:04:05Z"}

{"subject": "i", "kind": "EVENT_KIND_GRANTED"}
{"subject": "j", "kind": "EVENT_KIND_GRANTED", "occurred_at": "0001-01-02T03:04:05Z"}`
	tests := []struct {
		line int
		want string
	}{
		{1, "granted 2020-01-02T03:04:05 newsletter/phone v3 by phone from calls in c/1"},
		{3, "granted 2020-01-02T03:04:05 all v2"},
		{4, "withdrawn - all"},
		{5, "! the event has no kind"},
		{6, "! " + idcell.ErrNoSubject.Error()},
		{7, "! invalid consent.v1.Event JSON: "},
		{8, "! invalid consent.v1.Event JSON"},
		{9, "! 2090-01-02 03:04:05 UTC is in the future: import the row again after that time"},
		{10, "withdrawn 0001-01-02T03:04:05 all"},
		{12, "! " + errNoTime.Error()},
		{13, "! the event's time is outside the years 1970 to 2248"},
		{14, "! " + textfile.ErrRowTooLong.Error()},
	}
	tooLong := "\n" + strings.Repeat("x", textfile.RowBytes+1)
	rows := readAll(t,
		openList(t, Options{Format: NDJSON, NoticeVersion: 3, Encoding: "utf8"},
			writeList(t, "calls.ndjson", list+tooLong)))
	if len(rows) != len(tests) {
		t.Fatalf("got %d rows, want %d", len(rows), len(tests))
	}
	for i, tt := range tests {
		if got := formatRow(rows[i]); rows[i].Line != tt.line || !strings.HasPrefix(got, tt.want) {
			t.Errorf("got line %d with %q, want line %d with prefix %q",
				rows[i].Line, got, tt.line, tt.want)
		}
		if err := rows[i].Err; err != nil && strings.Contains(err.Error(), "@") {
			t.Errorf("row.Err = %v, want no email address in the message", err)
		}
	}
	dated := Options{Format: NDJSON, At: time.Date(2021, 7, 8, 9, 10, 11, 0, time.UTC)}
	got, want := formatRow(readAll(t, openList(t, dated, writeList(t, "calls.ndjson", list)))[2]),
		"withdrawn 2021-07-08T09:10:11 all undated"
	if got != want {
		t.Errorf("row with a default time = %q, want %q", got, want)
	}
}

// TestMappedSubject checks that the column mapped to "subject" supplies the ids regardless of its
// name, and that importing only attributes requires no permission.
func TestMappedSubject(t *testing.T) {
	o := Options{
		Format: CSV, At: now, Columns: map[string]string{"subject": "no.", "customer": "k"},
	}
	for range 20 { // map iteration order is random
		if err := o.Validate(); err != nil {
			t.Fatal(err)
		}
	}
	rows := readList(t, o, "email,no.,k\na@example.org,4711,yes")
	if len(rows) != 1 || rows[0].Err != nil || rows[0].Subject != "4711" {
		t.Errorf("rows = %+v, want one row with subject 4711", rows)
	}
}

func TestUndatedFacts(t *testing.T) {
	for _, tt := range []struct {
		columns map[string]string
		at      time.Time
		want    []string
	}{
		{map[string]string{"country": "c", "customer": "k", "granted_at": "g"}, time.Time{},
			[]string{"customer", "country"}},
		{map[string]string{"customer": "k", "facts_at": "f"}, time.Time{}, nil},
		{map[string]string{"customer": "k"}, time.Unix(1e9, 0), nil},
		{map[string]string{"granted_at": "g"}, time.Time{}, nil},
	} {
		got := (Options{Columns: tt.columns, At: tt.at}).UndatedFacts()
		if !slices.Equal(got, tt.want) {
			t.Errorf("UndatedFacts() with columns %v and At %v = %v, want %v",
				tt.columns, tt.at, got, tt.want)
		}
	}
}

// TestEmptyCellIsNoConsent reads mapped lists with a default time, in which Ben has an empty cell.
func TestEmptyCellIsNoConsent(t *testing.T) {
	const agreed = "Mail,Agreed\nanna@x.org,2024-01-02\nben@x.org,\n"
	for name, tt := range map[string]struct {
		mapping, list string
		all           consentv1.EventKind
		isConsent     bool
	}{
		"mapped time":     {mapping: "granted_at=Agreed", list: agreed},
		"placeholder":     {mapping: "granted_at=Agreed", list: strings.TrimSpace(agreed) + "NULL"},
		"unmapped time":   {list: strings.Replace(agreed, "Agreed", "Opt-in date", 1)},
		"unmapped status": {list: "Mail,Status\nanna@x.org,subscribed\nben@x.org,\n"},
		"only addresses":  {list: "Mail,City\nanna@x.org,Bonn\nben@x.org,\n", isConsent: true},
		"all rows granted": {
			mapping: "granted_at=Agreed", list: agreed, isConsent: true,
			all: consentv1.EventKind_EVENT_KIND_GRANTED,
		},
		"stated by a status": {
			mapping: "granted_at=Agreed", isConsent: true,
			list: "Mail,Agreed,Status\nanna@x.org,2024-01-02,subscribed\nben@x.org,,subscribed\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			mappings := strings.Fields("source=Mail subject=Mail " + tt.mapping)
			o := tableOptions(now.Add(-time.Hour), mappings...)
			o.Permission = "newsletter/email"
			o.AllRows = tt.all

			rows := readList(t, o, tt.list)
			equal(t, "Anna's consent", slices.ContainsFunc(rows[0].Events, isConsent), true)
			equal(t, "Ben's consent", slices.ContainsFunc(rows[1].Events, isConsent), tt.isConsent)
		})
	}
}

func TestMappedListOfOptOuts(t *testing.T) {
	const header, left = "Mail,Since,Until\n", "anna@x.org,2024-01-02,2024-03-04\n"
	const list = header + left + "ben@x.org,2024-01-02,\n"
	for name, tt := range map[string]struct {
		path, mappings string
		all            consentv1.EventKind
		want           string // part of the error
	}{
		"file name": {
			path: writeList(t, "unsubscribed.csv", list), mappings: "granted_at=Since",
			want: "no opt-out in line 2, so nothing was recorded: add --all-rows withdrawn",
		},
		"directory": {
			path: writeZIP(t, "bounced/part-0.csv", list), mappings: "granted_at=Since",
			want: "--all-rows undeliverable",
		},
		"title": {
			path: writeList(t, "list.csv", "Unsubscribed\n"+list), mappings: "granted_at=Since",
			want: "line 3",
		},
		"one empty time": {
			path: writeList(t, "unsubscribed.csv", list), mappings: "withdrawn_at=Until",
			want: "line 3",
		},
		"all rows have an opt-out": {
			path:     writeList(t, "unsubscribed.csv", header+left),
			mappings: "granted_at=Since withdrawn_at=Until",
		},
		"all rows withdrawn": {
			path: writeList(t, "unsubscribed.csv", list), mappings: "granted_at=Since",
			all: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		},
		"other name": {path: writeList(t, "members.csv", list), mappings: "granted_at=Since"},
	} {
		t.Run(name, func(t *testing.T) {
			o := tableOptions(time.Time{}, strings.Fields("subject=Mail "+tt.mappings)...)
			o.Permission = "newsletter/email"
			o.AllRows = tt.all

			if err := openError(t, o, tt.path); tt.want == "" {
				noError(t, err)
			} else {
				hasText(t, "Open", err, tt.want)
			}
		})
	}
}

func TestOptOutColumnIsNoConsentTime(t *testing.T) {
	for column, isRefused := range map[string]bool{
		"unsubscribed_at": true, "Opt-out date": true, "revoked_at": true,
		"subscribed_at": false, "Opt-in": false, "created_at": false, "price_drop_alerts_at": false,
	} {
		o := Options{Format: CSV, Permission: "price_drop_alerts/email", Now: now}
		o.Columns = map[string]string{"granted_at": column}
		path := writeList(t, "list.csv", "email,"+column+"\na@x.org,2024-01-02\n")

		want := "<nil>"
		if isRefused {
			want = "map it to withdrawn_at"
		}
		hasText(t, column, openError(t, o, path), want)
	}
}
