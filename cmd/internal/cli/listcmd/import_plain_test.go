package listcmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// plainLists are lists whose consent columns can be recognized by name.
var plainLists = map[string]string{
	"newsletter": "Email,Newsletter,Since\n" +
		"a@x.example,yes,2024-01-05\n" +
		"b@x.example,no,2024-01-06\n",
	"subscribed": "Email,Name,Subscribed at\n" +
		"a@x.example,Ann Lee,2024-01-05 10:11:12\n",
	"optin": "email;first_name;last_name;opt_in_date;opt_out_date\n" +
		"a@x.example;Ann;Lee;2024-01-05;\n" +
		"b@x.example;Bo;No;2024-01-05;2024-03-05\n",
	"status": "Email,Status,Subscribed on\n" +
		"a@x.example,subscribed,2024-01-05\n" +
		"b@x.example,unsubscribed,2024-01-05\n" +
		"c@x.example,pending,2024-01-05\n",
	"german": "E-Mail;Vorname;Nachname;PLZ;Ort;Newsletter;Newsletter seit\n" +
		"a@x.example;Anna;Klein;10115;Berlin;ja;05.01.2024\n" +
		"b@x.example;Bernd;Groß;89073;Ulm;nein;\n",
	"french": "Courriel;Nom;Prénom;Newsletter;Date\n" +
		"a@x.example;Petit;Anne;oui;05/01/2024\n" +
		"b@x.example;Grand;Bruno;non;25/01/2024\n",
	"shop": "customer_id,email,billing_city,billing_state,payment_method,total_spent,orders,newsl" +
		"etter_optin,created\n" +
		"1,a@x.example,Oslo,ON,PayPal,12.50,0,yes,2024-01-02 10:00:00\n" +
		"2,b@x.example,Bonn,BW,Visa,99,3,no,2024-01-03 10:00:00\n",
	"app": "id,email,email_verified,is_admin,locale,last_login_at,marketing_opt_in,created_at\n" +
		"1,a@x.example,true,false,en,2024-01-02T10:00:00Z,true,2024-01-02T10:00:00Z\n",
	"people": "name,address,company,city,phone,email,created_at,newsletter\n" +
		"Ann Sim,1 Main St,No Limits Ltd,Baja California,555-1234,a@x.example,2024-01-02,yes" +
		"\n" +
		"Bo No,2 Elm St,Spam & Sons,Paris,,b@x.example,2024-01-03,yes\n",
	"optouts": "Email,Unsubscribed at\n" +
		"a@x.example,2024-01-05 10:00\n" +
		"b@x.example,2024-01-06 10:00\n",
	"donotemail": "Email,Do not email\n" +
		"a@x.example,yes\n" +
		"b@x.example,no\n",
	"consent": "Email,Consent date,Consent source,Consent method,Notice version\n" +
		"a@x.example,2024-01-05,checkout,web_form,1\n",
	"confirmed": "Email,Newsletter since,Confirmed,Bounced\n" +
		"a@x.example,2024-01-05,2024-01-05,\n" +
		"b@x.example,2024-01-05,2024-01-05,550 user unknown\n",
	"anrede": "Anrede;Titel;Vorname;Nachname;Firma;Land;E-Mail-Adresse;Geburtstag;Sprache;Einwillig" +
		"ung am\n" +
		"Herr;Dr.;Jo;Block;Sand GmbH;Deutschland;a@x.example;01.02.1970;de;13.02.2024\n" +
		"Frau;;Ida;Post;;Schweiz;b@x.example;;de;13.02.2024\n",
	"mailchimp": "Email Address,First Name,Last Name,MEMBER_RATING,OPTIN_TIME,OPTIN_IP,CONFIRM_TIME,CO" +
		"NFIRM_IP,LATITUDE,LONGITUDE,GMTOFF,DSTOFF,TIMEZONE,CC,REGION,LAST_CHANGED,LEID,EUID," +
		"NOTES,TAGS\n" +
		"a@x.example,Ann,Lee,2,2024-01-02 10:00:00,192.0.2.1,2024-01-02 10:05:00,192.0.2.1,53" +
		".5,10,1,2,Europe/Berlin,DE,HH,2024-01-02 10:05:00,1,e1,likes tea,\"\"\"VIP\"\"\"\n",
	"klaviyo": "Email,Klaviyo ID,First Name,Last Name,Email Marketing Consent,Email Marketing Consen" +
		"t Timestamp,SMS Marketing Consent,Email Suppressions\n" +
		"a@x.example,01A,Ann,Lee,SUBSCRIBED,2024-01-02 03:04:05,UNSUBSCRIBED,[]\n",
	"shopify": "First Name,Last Name,Email,Accepts Email Marketing,Default Address Company,Default A" +
		"ddress Address1,Default Address City,Default Address Province Code,Default Address C" +
		"ountry Code,Default Address Zip,Default Address Phone,Phone,Accepts SMS Marketing,To" +
		"tal Spent,Total Orders,Note,Tax Exempt,Tags\n" +
		"Ann,Lee,a@x.example,yes,,1 Main St,Oslo,,NO,0150,,,no,12.50,1,,no,VIP\n" +
		"Bo,No,b@x.example,no,,2 Elm St,Rome,RM,IT,00100,,,no,0.00,0,,no,\n",
	"hubspot": "Record ID,First Name,Last Name,Email,Phone Number,Contact owner,Last Activity Date,L" +
		"ead Status,Marketing contact status,Create Date,Unsubscribed from all email,Legal ba" +
		"sis for processing contact's data\n" +
		"1,Ann,Lee,a@x.example,,Eve Boss,2024-01-02 10:00,New,Marketing contact,2024-01-02 10" +
		":00,false,Freely given consent from contact\n" +
		"2,Bo,No,b@x.example,,Eve Boss,2024-01-02 10:00,New,Marketing contact,2024-01-02 10:0" +
		"0,true,\n",
	"spanish": "Correo electrónico;Nombre;Apellidos;Ciudad;Newsletter;Fecha\n" +
		"a@x.example;Ana;Gil;Cádiz;sí;05/01/2024\n" +
		"b@x.example;Blas;Ruiz;Jaén;no;25/01/2024\n",
	"phones": "Name,Email,Mobile,Birthday,Newsletter,Newsletter since\n" +
		"Ann Lee,a@x.example,+49 170 3920001,1970-02-01,yes,2024-01-05\n",
	"channels": "E-Mail;Newsletter;Telefonwerbung;SMS;Newsletter seit\n" +
		"a@x.example;ja;nein;nein;2024-01-05\n" +
		"b@x.example;nein;ja;nein;2024-01-05\n",
	"order": "Order ID,Order Date,Customer Name,Email,Total,Currency,Accepts Marketing,Created at" +
		"\n" +
		"1001,2024-01-02,Ann Lee,a@x.example,12.50,EUR,yes,2024-01-02 10:00:00\n" +
		"1002,2024-01-03,Bo No,b@x.example,9.00,EUR,no,2024-01-03 10:00:00\n",
	"brevo": "EMAIL;NACHNAME;VORNAME;DOUBLE_OPT-IN;BLACKLISTED;ADDED_TIME;MODIFIED_TIME\n" +
		"a@x.example;Lee;Ann;Yes;0;2024-01-02 03:04:05;2024-01-02 03:04:05\n",
}

// TestPlainLists checks that common lists and exports import without prompts. Unattended nightly
// imports rely on this.
func TestPlainLists(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	paths := map[string]string{}
	for name, list := range plainLists {
		paths[name] = clitest.WriteFile(t, "list.csv", list)
	}
	exports, err := os.ReadDir("testdata/exports")
	if err != nil {
		t.Fatal(err)
	}
	for _, export := range exports {
		paths[export.Name()] = filepath.Join("testdata", "exports", export.Name())
	}
	for name, path := range paths {
		args := importArgs(path, "--dry-run", "--at", "2024-06-01", "--answers",
			filepath.Join(t.TempDir(), answersName))
		if name == "rapidmail.csv" || name == "salesforce.csv" {
			args = append(args, "--encoding", "windows-1252")
		}

		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitDone {
			t.Errorf("import %s: exit code = %d, want 0:\n%s%s",
				name, got.Code, got.Stdout, got.Stderr)
		}
	}
}

// TestFormsOfLists checks that a list yields the same events with different encodings, delimiters
// and date formats.
func TestFormsOfLists(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	date := regexp.MustCompile(`(\d{4})-(\d\d)-(\d\d)`)
	replace := func(from, to string) func(string) string {
		return func(text string) string { return strings.ReplaceAll(text, from, to) }
	}
	encode := func(e encoding.Encoding) func(string) string {
		return func(text string) string {
			encoded, err := e.NewEncoder().String(text)
			if err != nil {
				t.Fatal(err)
			}
			return encoded
		}
	}
	forms := map[string]func(string) string{
		"as it is":      replace("", ""),
		"Windows-1252":  encode(charmap.Windows1252),
		"UTF-16":        encode(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)),
		"a mark":        func(text string) string { return "\ufeff" + text },
		"semicolons":    replace(",", ";"),
		"tabs":          replace(",", "\t"),
		"CR and LF":     replace("\n", "\r\n"),
		"empty rows":    replace("\n", "\n\n"),
		"a title":       func(text string) string { return "Newsletter 2024\n\n" + text },
		"dots in dates": func(text string) string { return date.ReplaceAllString(text, "$3.$2.$1") },
		"slashes":       func(text string) string { return date.ReplaceAllString(text, "$3/$2/$1") },
		"empty columns": replace("\n", ",,\n"),
		"capitals":      strings.ToUpper,
		"spaces":        replace(",", " ,"),
	}
	for _, name := range []string{"newsletter", "people", "optouts"} {
		events := map[string]string{}
		for form, save := range forms {
			list := strings.NewReplacer("-02", "-25", "-05", "-25").Replace(plainLists[name])
			args := importArgs(clitest.WriteFile(t, "list.csv", save(list)),
				"--dry-run", "--at", "2024-06-01", "-o", "json")
			if form == "Windows-1252" {
				args = append(args, "--encoding", form)
			}
			got := clitest.Ask(t, addr, args...)
			var out struct{ Events map[string]int }
			if err := json.Unmarshal([]byte(got.Stdout), &out); err != nil ||
				got.Code != cli.ExitDone {
				t.Errorf("import %s (%s): exit code = %d, JSON error = %v, want 0, nil:\n%s",
					name, form, got.Code, err, got.Stderr)
			}
			events[form] = fmt.Sprint(out.Events)
		}
		for form, got := range events {
			if got != events["as it is"] || got == "map[]" {
				t.Errorf("import %s (%s): events = %s, want %s (non-empty)",
					name, form, got, events["as it is"])
			}
		}
	}
}
