package lists

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// eachWord calls visit with the plain spelling of each vocabulary word, except the yes and no
// markers.
func eachWord(visit func(meaning, word string)) {
	for line := range strings.Lines(vocabulary) {
		columns := strings.Fields(line)
		if len(columns) < 3 || columns[0] == "yes" || columns[0] == "no" {
			continue
		}
		for _, word := range columns[2:] {
			visit(columns[0], strings.ReplaceAll(strings.TrimSuffix(word, "*"), "-", " "))
		}
	}
}

// TestVocabulary checks that each line has a known meaning and that no word has two meanings once
// accents are removed. Every opt-out word must be recognized in a status, a remark and a sheet
// name. Most must also be recognized in a column name.
func TestVocabulary(t *testing.T) {
	seen := map[string]string{}
	eachWord(func(meaning, word string) {
		if meaningNames[meaning] == 0 {
			t.Errorf("vocabulary uses unknown meaning %q", meaning)
		}
		if other := seen[colname.Fold(word)]; other != "" && other != meaning {
			t.Errorf("vocabulary word %q has meanings %s and %s, want only one",
				word, other, meaning)
		}
		seen[colname.Fold(word)] = meaning
		if meaningNames[meaning]&(denialWords|endedWord) == 0 {
			return
		}
		p := words().parse(word)
		isStrong := meaningNames[meaning]&denialWords != 0
		if !p.status().isDenial() || !p.remark("email").denial.isDenial() ||
			!statusOfTitle(word).isDenial() || isStrong && !roleOfName(word).in(denialRoles) {
			t.Errorf("%q isn't recognized as an opt-out in a status, remark, title or column name",
				word)
		}
	})
}

// consentNames are column names that indicate consent.
var consentNames = []string{
	"Newsletter", "Newsletter since", "Newsletter?", "Newsletter (ja/nein)", "Subscribed",
	"Subscribed at", "Opt-in", "Opt-in date", "Marketing consent", "Accepts Marketing",
	"Accepts email marketing", "Email consent", "Wants newsletter", "Consent date", "Newsletter seit",
	"Einwilligung am", "Werbung erlaubt", "Newsletter-Anmeldung am", "Zgoda marketingowa",
	"Ich möchte den Newsletter erhalten", "Nieuwsbrief", "Newsletter sign-up", "HasOptedIn",
}

// TestUnrelatedWordInConsentColumnName inserts an unrelated word into the name of a consent column.
// A "yes" or a date in that column must no longer produce a consent.
func TestUnrelatedWordInConsentColumnName(t *testing.T) {
	var others []string
	eachWord(func(meaning, word string) {
		if meaningNames[meaning]&(otherWord|pastWord|limitWord) != 0 {
			others = append(others, word)
		}
	})
	others = append(others, "invoices", "Rechnungen", "course", "received", "terms", "partner", "app")
	for _, name := range consentNames {
		if got := outcomes(t, exportOptions, "Email,"+quote(name)+",Since\na@x.example,yes,2024-01-02\n"+
			"b@x.example,no,"); got != "agreed no" {
			t.Errorf("column %q: outcomes = %q, want \"agreed no\"", name, got)
		}
	}
	testrapid.Check(t, func(rt *rapid.T) {
		parts := strings.Fields(rapid.SampledFrom(consentNames).Draw(rt, "name"))
		at := rapid.IntRange(0, len(parts)).Draw(rt, "at")
		word := rapid.OneOf(rapid.SampledFrom(others), rapid.StringMatching("Q[qxzjk]{3,5}")).
			Draw(rt, "word")
		name := strings.Join(append(append(parts[:at:at], word), parts[at:]...), " ")
		cell := rapid.SampledFrom([]string{"yes", "2024-01-02", "x", "subscribed"}).Draw(rt, "cell")
		r, err := Open([]string{writeList(t, "list.csv", "Email,Since,"+quote(name)+
			"\na@x.example,2024-01-02,"+cell)}, exportOptions)
		if err != nil {
			return // no consent column was detected
		}
		defer r.Close()
		if row, err := r.Next(); err != nil || slices.ContainsFunc(row.Events, isConsent) {
			rt.Fatalf("cell %q in column %q: Next() events = %v, %v, want no consent and no error",
				cell, name, row.Events, err)
		}
	})
}

func quote(cell string) string { return `"` + cell + `"` }

// TestNamesThatArentKnown checks that yes/no columns are flagged for review regardless of their
// name, because they may hold contact preferences.
func TestNamesThatArentKnown(t *testing.T) {
	for _, name := range []string{
		"Consent form", "GDPR form", "DSGVO unterschrieben", "Einwilligung Formular", "Interests",
		"Newsletter Filiale", "Christmas card", "May we call or write", "Customer", "Company", "Xyz",
		"Email language", "Source", "Created", "Mail", "Kino-Newsletter", "Terms accepted",
		"Marketing email received",
	} {
		r := openList(t, exportOptions, writeList(t, "list.csv", "Email,Newsletter since,"+name+
			"\na@x.example,2024-01-02,yes\nb@x.example,2024-01-02,no\n"))
		if questions := r.Questions(); len(questions) != 2 {
			t.Errorf("column %q: Questions() = %+v, want 2 questions", name, questions)
		}
	}
}

// TestDenialsAnywhere reads lists whose second row has an opt-out with nonstandard wording or in an
// unusual column. The first row is a consent, or is also flagged for review.
func TestDenialsAnywhere(t *testing.T) {
	tests := []struct {
		column, harmless string
		denials          []string
	}{
		{"Notes", "", []string{"unsubscribed by phone", "unsubscribed via SMS", "Abmeldung per Post",
			"per SMS abgemeldet", "fed up", "please leave me in peace", "droht mit Anwalt",
			"opted out by phone", "unsubscribed by post", "cancelled by phone", "withdrew by phone call",
			"opt-out (call 2 May)", "opted out via SMS", "refused on the phone", "said no on the phone",
			"declined by telephone 3/4", "removed by phone request", "per Telefon abgemeldet",
			"Abmeldung per Telefon 3.4.", "am Telefon widersprochen", "per Post widerrufen",
			"Anruf: abgemeldet", "tel. abgemeldet", "tel. Widerspruch", "Nein am Telefon",
			"no, by phone", "phone: unsubscribed", "hat beim Anruf abgelehnt", "telefonisch abgelehnt",
			"wollte am Telefon keine mehr"}},
		{"Abmeldung per Telefon", "", []string{"2025-01-02", "ja"}},
		{"Telefon", "0731 123456", []string{"hat genug", "abgemeldet", "0731 123456 hat genug von uns",
			"0731 123456 - will keine Mails mehr", "bitte nicht mailen"}},
		{"Telefonnotiz", "", []string{"will keine Mails mehr", "hat genug"}},
		{"Newsletter", "ja", []string{"ja 🚫", "ja ❌", "~~ja~~", "j\u0336a\u0336", "[ ] ja", "ja ?!",
			"ja -", "(ja)", "ja (Post)", "nur Rechnungen", "yes until 2023", "was subscribed"}},
		{"Name", "Anna Klein", []string{"Bernd Klein abgemeldet", "Bernd Klein will nichts mehr",
			"please unsubscribe", "Bernd Klein †", "XXX Bernd Klein", "🚫 Bernd", "B\u0336e\u0336",
			"Bernd Klein (gekündigt)", "Bernd Klein NL-Stop", "Bernd Klein Keine Mails", "Klein Mail Stop",
			"Bert (unsubscribed)", "Bert - keine Werbung!"}},
		{"Name", "Max Block", []string{"Bob Lee REMOVED", "zzz Bob Lee", "Bob Lee (bounced twice)",
			"DO NOT USE Bob Lee", "NOT ANY MORE", "do not email", "XXX NO MAIL Bert"}},
		{"Company", "No Limits Ltd", []string{"Acme (left)", "Bob asked to be removed",
			"ACME: unsubscribed"}},
		{"Firma", "Stop & Go Post GmbH", []string{"Klein GmbH Keine Werbung"}},
		{"Ort", "Ulm", []string{"Ulm - abgemeldet 3/25", "Ulm ABGEMELDET", "raus"}},
		{"Source", "Website", []string{"unsubscribed via link", "called and wants out",
			"complaint by phone"}},
		{"Nachname", "Groß", []string{"Klein*"}},
		{"Newsletter nein", "", []string{"x", "ja", "1"}},
		{"Last spam complaint", "", []string{"2025-01-02"}},
		{"Bestellung", "4711", []string{"nie wieder!", "never again", "plus jamais", "¡nunca más!",
			"mai più", "nooit meer", "aldrig mere", "nunca mais", "nigdy więcej"}},
		{"Opt-out", "", []string{"active", "2025-01-02", "x"}},
		{"Country", "NO", []string{"no mail"}},
		{"Consent refused", "", []string{"2025-01-02", "x"}},
		{"Created", "2024-05-06", []string{"unsubscribed", "wants out"}},
	}
	for _, tt := range tests {
		for _, denial := range tt.denials {
			list := fmt.Sprintf("Email,Newsletter since,%s\na@x.example,2024-01-02,%q\n"+
				"b@x.example,2024-01-02,%q\n", tt.column, tt.harmless, denial)
			got := strings.Fields(outcomes(t, exportOptions, list))
			if tt.harmless+tt.column != "Notes" && got[0] != "agreed" ||
				strings.HasPrefix(got[1], "agreed") {
				t.Errorf("outcomes = %q, want a consent in the first row only; list:\n%s",
					got, list)
			}
		}
	}
}

// TestHarmlessColumns checks that prices, numbers and regions aren't flagged for review if the row
// has a clear status.
func TestHarmlessColumns(t *testing.T) {
	for column, cells := range map[string]string{
		"State": "IL TX|DE TX|IN CA|LA TX|OK TX|OR TX|ON BC|NO TX", "Beitrag": "120,00 € 0,00 €|£350 £400",
		"Transaction Count": "27 0|1 12", "Xyz": "27 1",
	} {
		for pair := range strings.SplitSeq(cells, "|") {
			a, b, _ := strings.Cut(strings.Replace(pair, " €", "€", 2), " ")
			equal(t, column+": "+pair, outcomes(t, exportOptions, fmt.Sprintf("Email,Newsletter,Since,%s\n"+
				"a@x.example,yes,2024-01-02,%q\nb@x.example,yes,2024-01-02,%q\n", column, a, b)), "agreed agreed")
		}
	}
	// Spreadsheet dates in a sparse column and a database's -1 for true are flagged for review.
	for cells, want := range map[[2]string]string{
		{"45321", ""}: "UNKNOWN_STATUS agreed", {"12.03", ""}: "UNKNOWN_STATUS agreed",
		{"-1", "0"}: "UNKNOWN_STATUS UNKNOWN_STATUS",
	} {
		equal(t, cells[0], outcomes(t, exportOptions, "Email,Newsletter,Since,Odhlášen\n"+
			"a@x.example,yes,2024-01-02,"+cells[0]+"\nb@x.example,yes,2024-01-02,"+cells[1]), want)
	}
	for _, column := range []string{"Xyz", "GDPR"} { // the number may be a status code
		equal(t, column, outcomes(t, exportOptions, "Email,Newsletter,Since,"+column+"\n"+
			"a@x.example,yes,2024-01-02,2\n"), "UNKNOWN_STATUS")
	}
}

// TestRemarkOptOutUsesCurrentTime checks that an opt-out in a remark gets the current time rather
// than the row's status date. The remark may be newer, so it must override a consent given after
// that date.
func TestRemarkOptOutUsesCurrentTime(t *testing.T) {
	for remark, want := range map[string]string{
		"no mails please": "withdrawn 2026-06-01T12:00:00 newsletter/email undated",
		"unsubscribed":    "withdrawn 2026-06-01T12:00:00 newsletter/email undated",
	} {
		rows := readList(t, exportOptions, "Email,Subscription status,Status since,Remark\n"+
			"a@x.example,subscribed,2024-01-02,"+remark+"\n")
		if got := formatRow(rows[0]); got != want {
			t.Errorf("remark %q: row = %s, want %s", remark, got, want)
		}
	}
}

// TestCodes checks that customer codes aren't misread when they contain an opt-out word.
func TestCodes(t *testing.T) {
	list := "Email,Newsletter,Since,Customer no\n"
	for i, code := range []string{"EX-417", "TT-100", "AB-417", "dead-42", "3fe0ex91", "NO-1"} {
		list += fmt.Sprintf("a%d@x.example,yes,2024-01-05,%s\n", i, code)
	}
	if got := outcomes(t, exportOptions, list); strings.Count(got, "agreed") != 6 {
		t.Errorf("outcomes = %q, want 6 consents; list:\n%s", got, list)
	}
}

// TestManyTexts reads a column with more distinct values than can be shown. A single question
// covers the values beyond the limit. Answering it doesn't accept those rows, because nobody has
// reviewed them.
func TestManyTexts(t *testing.T) {
	var list strings.Builder
	list.WriteString("Email,Newsletter since,Remark\n")
	for i := range maxWords + 5 {
		fmt.Fprintf(&list, "a%d@x.example,2024-01-02,met %s\n", i, strings.Repeat("x", i+1))
	}
	list.WriteString("b@x.example,2024-01-02,no thanks\n")
	o := exportOptions
	o.Answers = &Answers{}
	r := openList(t, o, writeList(t, "list.csv", list.String()))
	questions := r.Questions()
	if len(questions) != maxWords+2 || questions[0].Proposal != WantsNoMail {
		t.Fatalf("got %d questions starting with %v, want %d starting with a WantsNoMail proposal",
			len(questions), questions[0], maxWords+2)
	}
	for _, q := range questions {
		if q.Value == OtherTexts && q.Rows == 5 {
			o.Answers.Set(r, q, SaysNothing)
		}
	}
	rows := readAll(t, r)
	for i, want := range map[int]string{maxWords + 4: "UNKNOWN_STATUS",
		maxWords + 5: "UNKNOWN_STATUS"} {
		if got := outcome(rows[i]); got != want {
			t.Errorf("outcome for %s = %s, want %s", rows[i].Subject, got, want)
		}
	}
}
