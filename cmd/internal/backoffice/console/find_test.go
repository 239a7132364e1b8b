package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestFindPerson searches for people by free-form input, with Germany as the default country for
// phone numbers.
func TestFindPerson(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	for _, id := range []string{
		annaTel, "0171 999", "491711111111", "+49 171 2222222", "+491712222222", "K-4471",
		"01715550100", "customer-10417", "clara@gmail.com",
	} {
		write(t, c, by(id, eventOf(consentv1.EventKind_EVENT_KIND_SUPPRESSED)))
	}
	b := newConsole(t, Options{Client: c, Country: "DE"})
	b.openLink()
	for typed, want := range map[string][]string{
		"Anna <" + anna + ">": {anna, "Understood from “Anna &lt;" + anna + "&gt;”"},
		"0171/1234567": {
			"&#43;491711234567", "Understood from “0171/1234567”",
		},
		"491711234567":            {"&#43;491711234567"},      // only the phone number has a record
		"491711111111":            {"<h1>491711111111</h1>"},  // only the customer number has a record
		"491713333333":            {"Which one do you mean?"}, // neither ID has a record
		"+49 171 2222222":         {"Which one do you mean?"}, // both IDs have records
		"0171 999":                {"<h1>0171 999</h1>"},      // exact match
		"0171/555 0100":           {"Which one do you mean?", "01715550100"},
		"o’neil@example.org":      {"<h1>o&#39;neil@example.org</h1>"},
		"a@example.org; b@b.test": {"Which one do you mean?"}, // two people
		"ida @example,org": {
			"<h1>ida@example.org</h1>", "Understood from “ida @example,org”",
		},
		"ida＠example．org":                     {"<h1>ida@example.org</h1>"},
		"ida@example.org?subject=stop":        {"<h1>ida@example.org</h1>"},
		"mailto:ida@example.org?subject=stop": {"<h1>ida@example.org</h1>"},
		"ida%40example.org,":                  {"<h1>ida@example.org</h1>"},
		"<\u00a0ida@example.org>.":            {"<h1>ida@example.org</h1>"},
		"tel:+49-171-1234567":                 {"<h1>&#43;491711234567</h1>"},
		"<K-4471>.":                           {"Did you mean K-4471?"},
		"null": {
			"This isn&#39;t the id of a person", "<h1>Find a person</h1>",
		},
		"mailto:": {
			"This isn&#39;t the id of a person", "<h1>Find a person</h1>",
		},
		"ida@exampleorg":       {"Did you mean ida@example.org?", "No, ida@exampleorg"},
		"K-4471":               {"<h1>K-4471</h1>"},
		"k-4471":               {"Did you mean K-4471?", "No, k-4471"},
		"K 4471":               {"Did you mean K-4471?"},
		"customer k4471":       {"Did you mean K-4471?"},
		"10417":                {"Did you mean customer-10417?"},
		"clara@gmial.com":      {"Did you mean clara@gmail.com?", "No, clara@gmial.com"},
		"clara@gmail.com":      {"<h1>clara@gmail.com</h1>"},
		"K-4472":               {"<h1>K-4472</h1>", "Nothing is recorded"},
		"ida@b.test, 0815/1":   {"<h1>ida@b.test</h1>"},
		"0664 1234567890123":   {"Which country is this number"}, // not a valid German number
		"+49 171 1; +49 171 2": {"This isn&#39;t one complete phone number"},
		"<script>": {
			"<h1>&lt;script&gt;</h1>", "neither an e-mail address nor a phone",
		},
		"\u200b": {"<h1>Find a person</h1>"},
	} {
		status := http.StatusOK
		if strings.Contains(want[0], "isn&#39;t") {
			status = http.StatusBadRequest
		}
		b.post("/people", status, url.Values{"subject": {typed}}).mustHave(t, want...)
	}
}

// TestCountryIsAsked checks the prompt of a console without a country.
func TestCountryIsAsked(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	typed := url.Values{"subject": {"0171/1234567"}}
	b.post("/people", http.StatusOK, typed).mustHave(t, `name="code" value="&#43;49"`)
	typed.Set("code", "+1")
	b.post("/people", http.StatusBadRequest, typed).mustHave(t, "doesn&#39;t exist with that code")
	typed.Set("code", "0049")
	b.post("/people", http.StatusOK, typed).mustHave(t, "<h1>&#43;491711234567</h1>")
	typed.Del("code")
	b.post("/people", http.StatusOK, typed).mustHave(t, "Which country is this number from?")
	typed.Set("exact", "0171/1234567")
	b.post("/people", http.StatusOK, typed).mustHave(t, "<h1>0171/1234567</h1>")
}

// TestAnswerKeepsConsoleCountry checks that a calling code applies only to the number that it was
// asked for.
func TestAnswerKeepsConsoleCountry(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, by(annaTel, grant(time.Hour, "newsletter/post")))
	b := newConsole(t, Options{Client: c, Country: "DE"})
	b.openLink()

	short := url.Values{"subject": {"0171/123456"}}
	b.post("/people", http.StatusOK, short).mustHave(t, "Which country is this number from?")
	short.Set("code", "+43")
	b.post("/people", http.StatusOK, short).mustHave(t, "<h1>&#43;43171123456</h1>")

	found := b.find("0171/1234567")
	found.mustHave(t, "<h1>&#43;491711234567</h1>", "Allowed: 1 of 2")
	b.post(found.path+"/record/move", http.StatusOK, url.Values{"address": {"0171/7654321"}}).
		mustHave(t, "<strong>&#43;491717654321</strong>")
}

// TestNationalNumberWithoutZero types Italian mobile numbers, whose end is a valid number too.
func TestNationalNumberWithoutZero(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, by("+393770318304", grant(time.Hour, "newsletter/post")))
	b := newConsole(t, Options{Client: c, Country: "IT"})
	b.openLink()

	found := b.find("377 031 8304")
	found.mustHave(t, "<h1>&#43;393770318304</h1>")
	b.post(found.path+"/record/move", http.StatusOK, url.Values{"address": {"377 031 8305"}}).
		mustHave(t, "<strong>&#43;393770318305</strong>")
}

// TestNumberBesideAddress checks that the user can select just the email address from input that
// also contains a name and a number.
func TestNumberBesideAddress(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	typed := url.Values{"subject": {"Ida Kern, ida@example.org, 0815 4711"}}
	const only = `<button name="exact" value="ida@example.org" formnovalidate>Only ida@example.org`
	b.post("/people", http.StatusOK, typed).mustHave(t, "Which country is this number from?", only)
	typed.Set("code", "+1")
	b.post("/people", http.StatusBadRequest, typed).mustHave(t, only)
	typed.Set("exact", "ida@example.org")
	b.post("/people", http.StatusOK, typed).mustHave(t, "<h1>ida@example.org</h1>")
}
