package lists

import (
	"errors"
	"slices"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestOptOutAppliesToAliases reads rows with an email address, a phone number and an opt-out. The
// opt-out applies to both ids, scoped to the channels that each id is used for.
func TestOptOutAppliesToAliases(t *testing.T) {
	const phone = "+491711234567"
	const both = "a@x.org newsletter/email, " + phone + " newsletter"
	const all = "a@x.org newsletter/email, a@x.org all, " + phone + " newsletter, " + phone + " all"
	withdrawn := consentv1.EventKind_EVENT_KIND_WITHDRAWN
	for _, tt := range []struct {
		name, list, want string
		all              consentv1.EventKind
		permission       string
		column           string
	}{
		{name: "a ban on advertising",
			list: "E-Mail;Mobil;Keine Werbung\na@x.org;0171 1234567;x", want: all},
		{name: "an opt-out", list: "Email,Phone,Unsubscribed\na@x.org,+49 171 1234567,yes", want: both},
		{name: "everybody",
			list: "E-Mail;Telefon\na@x.org;0171/1234567 (privat)", all: withdrawn, want: both},
		{name: "a remark",
			list: "E-Mail;Telefon;Notiz\na@x.org;0171/1234567;will nichts mehr", want: all},
		{name: "e-mails alone", list: "E-Mail;Telefon;Newsletter\na@x.org;0171 1234567;nein",
			want: "a@x.org newsletter/email"},
		{name: "calls alone", list: "E-Mail;Telefon;Bemerkung\na@x.org;0171 1234567;keine Anrufe",
			want: "a@x.org phone, " + phone + " phone"},
		{name: "letters alone", list: "E-Mail;Telefon;Bemerkung\na@x.org;0171 1234567;keine Post",
			want: "a@x.org post"},
		{name: "a yes to calls", list: "E-Mail;Telefon;Abgemeldet;Telefonwerbung\n" +
			"a@x.org;0171 1234567;ja;ja", want: "a@x.org newsletter/email"},
		{name: "several numbers", list: "E-Mail;Telefon;Mobil;Werbesperre\n" +
			"a@x.org;0171 1234567, 0171 1234568;0171 1234569;x",
			want: "a@x.org newsletter/email, a@x.org all, " + phone + " newsletter, " + phone + " all, " +
				"+491711234568 newsletter, +491711234568 all, +491711234569 newsletter, +491711234569 all"},
		{name: "a bounce",
			list: "E-Mail;Telefon;Bounced\na@x.org;0171 1234567;yes", want: "a@x.org email"},
		{name: "a tool", list: "Email,Klaviyo ID,Phone Number,Email Marketing Consent\n" +
			"a@x.org,01A,+491711234567,UNSUBSCRIBED", want: "a@x.org newsletter/email"},
		{name: "a list for calls", list: "Telefon;E-Mail;Abgemeldet\n0171 1234567;a@x.org;ja",
			permission: "newsletter/phone", want: phone + " newsletter/phone, a@x.org newsletter"},
		{name: "no calls to either number", permission: "newsletter/phone", column: "Telefon",
			list: "Name;Telefon;Mobil;Bemerkung\nA;030 2810001;0171 1234567;nicht mehr anrufen",
			want: "+49302810001 newsletter/phone, " + phone + " newsletter/phone"},
		{name: "an opt-out from calls", permission: "newsletter/phone", column: "Home phone",
			list: "Home phone,Mobile,Do not call\n030 2810001,0171 1234567,yes",
			want: "+49302810001 newsletter/phone, " + phone + " newsletter/phone"},
		{name: "a refusal of calls", permission: "newsletter/phone", column: "Portable",
			list: "Téléphone;Portable;Remarque\n030 2810001;0171 1234567;ne plus appeler",
			want: phone + " newsletter/phone, +49302810001 newsletter/phone"},
		{name: "consent to calls", permission: "newsletter/phone", column: "Telefon",
			list: "Telefon;Mobil;Einwilligung am\n030 2810001;0171 1234567;02.01.2024",
			want: "+49302810001 newsletter/phone"},
		{name: "no calls without a number in the column", permission: "newsletter/phone",
			column: "Telefon", want: phone + " newsletter/phone",
			list: "Name;Telefon;Mobil;Bemerkung\nA;;0171 1234567;nicht mehr anrufen"},
		{name: "a row without an address",
			list: "E-Mail;Telefon;Keine Werbung\n;0171 1234567;x\na@x.org;;",
			want: phone + " newsletter, " + phone + " all"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := exportOptions
			o.Country, o.AllRows, o.Column = "DE", tt.all, tt.column
			if tt.permission != "" {
				o.Permission = tt.permission
			}
			var got []string
			row := readList(t, o, tt.list+"\n")[0]
			for _, e := range row.Events {
				s := e.GetScope()
				names := append(append(s.GetPermissions(), s.GetPurposes()...), s.GetChannels()...)
				if names = names[:min(1, len(names))]; len(names) == 0 {
					names = []string{"all"}
				}
				got = append(got, e.GetSubject()+" "+names[0])
			}
			equal(t, formatRow(row), strings.Join(got, ", "), tt.want)
			equal(t, "missed", row.MissedPhone, nil)
		})
	}
	rows := readList(t, exportOptions, "E-Mail;Telefon;Keine Werbung\na@x.org;0171 1234567;x\n")
	hasText(t, "without a country", rows[0].MissedPhone, "has no country code")
}

// TestDenialOfNationalNumber reads a do-not-call list whose numbers have no country code. The
// opt-outs aren't dropped: each row returns an error until the country is set.
func TestDenialOfNationalNumber(t *testing.T) {
	const list = "Name;Telefon;Bemerkung\nA;0171 3000005;bitte nicht anrufen\n" +
		"B;0171 3000006;keine Werbung\nC;Tel. 0171 3000007 (Tochter);nicht mehr anrufen\n"
	o := exportOptions
	o.Permission = "newsletter/phone"
	for _, row := range readList(t, o, list) {
		var why *RowError
		if !errors.As(row.Err, &why) || why.Missing() != OptionCountry {
			t.Errorf("%s: row.Err = %v, want a RowError for the missing OptionCountry",
				formatRow(row), row.Err)
		}
		hasText(t, "the lost number", row.MissedPhone, "has no country code")
	}
	o.Country = "DE"
	for _, row := range readList(t, o, list) {
		if row.Err != nil || len(row.Events) == 0 || !isDenial(row.Events[0]) {
			t.Errorf("row = %s, error = %v, want an opt-out", formatRow(row), row.Err)
		}
	}
}

// TestRowsWithOnlyAnotherNumber reads rows with an empty subject column and a phone number in
// another column. A possible opt-out is flagged for review. A clear opt-out returns an error until
// the number's country is set.
func TestRowsWithOnlyAnotherNumber(t *testing.T) {
	for _, permission := range []string{"newsletter/phone", "newsletter/email"} {
		column, remark := "E-Mail", "will nicht mehr belästigt werden"
		if permission == "newsletter/phone" {
			column = "Telefon"
		}
		list := column + ";Mobil;Bemerkung\n;0171 3000007;%s\n"
		o := exportOptions
		o.Permission, o.Column, o.Country = permission, column, "DE"
		r := openList(t, o, writeList(t, "list.csv", strings.Replace(list, "%s", remark, 1)))
		if open := r.Questions(); len(open) != 1 || open[0].Value != remark {
			t.Errorf("%s: Questions() = %v, want one question about %q", permission, open, remark)
		}
		equal(t, permission, outcome(readAll(t, r)[0]), "UNKNOWN_STATUS")
		o.Country = ""
		row := readList(t, o, strings.Replace(list, "%s", "keine Werbung", 1))[0]
		hasText(t, permission+" without a country", row.Err, "has no country code")
	}
}

// TestAliasOptOutsWithOtherChannels checks that opt-outs for other channels don't overwrite the
// opt-out for a second address or number, regardless of how many events the row has.
func TestAliasOptOutsWithOtherChannels(t *testing.T) {
	o := exportOptions
	o.Column = "Email"
	for _, ids := range [][2]string{
		{"anna@example.org,anna@home.example,", "anna@home.example"},
		{",,+491713920001", "+491713920001"},
	} {
		for _, consent := range []string{",", "2022-01-01,", "2022-01-01,2022-01-02"} {
			for _, others := range []string{",", "yes,", "yes,yes"} {
				rows := readList(t, o, "Email,Second email,Phone,Unsubscribed,Newsletter since,"+
					"Newsletter confirmed,No letters,No push\n"+
					ids[0]+",2020-01-01,"+consent+","+others+"\n")
				isFound := slices.ContainsFunc(rows[0].Events, func(e *consentv1.Event) bool {
					return e.GetSubject() == ids[1] && isDenial(e) && e.GetScope().GetChannels() == nil
				})
				equal(t, ids[0]+" "+consent+" "+others, isFound, true)
			}
		}
	}
}

func TestBounceBlocksOneAddress(t *testing.T) {
	for name, tt := range map[string]struct{ permission, column, list, want string }{
		"second address": {
			"newsletter/email", "email",
			"email,work_email,status\na@x.org,b@x.org,bounced", "a@x.org",
		},
		"mail headers": {
			"newsletter/email", "to",
			"from,to,cc,status\nb@x.org,a@x.org,c@x.org,bounced", "a@x.org",
		},
		"customer number": {
			"newsletter/email", "customer_id",
			"customer_id,cc,email,status\nK1,b@x.org,a@x.org,bounced", "K1 a@x.org",
		},
		"second address first": {
			"newsletter/email", "customer_id",
			"customer_id,Email 2,Email,status\nK1,b@x.org,a@x.org,bounced", "K1 a@x.org",
		},
		"empty main address": {
			"newsletter/email", "customer_id",
			"customer_id,Email 2,Email,status\nK1,b@x.org,,bounced", "K1 b@x.org",
		},
		"no main address": {
			"newsletter/email", "customer_id",
			"customer_id,Email 2,Email 1,status\nK1,b@x.org,a@x.org,bounced", "K1 b@x.org a@x.org",
		},
		"no main number": {
			"newsletter/sms", "customer_id",
			"customer_id,phone,mobile,status\nK1,+493012345678,+491711234567,bounced",
			"K1 +493012345678 +491711234567",
		},
		"only the second address": {
			"newsletter/email", "email", "email,work_email,status\n,b@x.org,bounced", "b@x.org",
		},
		"second number": {
			"newsletter/sms", "mobile",
			"mobile,phone,status\n+491711234567,+491711234568,bounced", "+491711234567",
		},
		"a withdrawal is shared": {
			"newsletter/email", "email",
			"email,work_email,status\na@x.org,b@x.org,unsubscribed", "a@x.org b@x.org",
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{Format: Auto, Permission: tt.permission, Column: tt.column}
			var blocked []string
			for _, e := range readList(t, o, tt.list+"\n")[0].Events {
				blocked = append(blocked, e.GetSubject())
			}
			equal(t, "blocked ids", strings.Join(blocked, " "), tt.want)
		})
	}
}

func TestSecondAddressIsListedAsUsed(t *testing.T) {
	o := Options{Format: Auto, Permission: "newsletter/email", Column: "email"}
	path := writeList(t, "list.csv", "email,work_email,status\na@x.org,b@x.org,unsubscribed\n")
	equal(t, "unused columns", openList(t, o, path).Schemas()[0].Unused, nil)
}
