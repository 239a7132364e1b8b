package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/server/callers"
)

var (
	selectField    = regexp.MustCompile(`(?s)<select id="[^"]+" name="([^"]+)".*?</select>`)
	selectedOption = regexp.MustCompile(`<option value="([^"]*)" selected`)
	checkedBox     = regexp.MustCompile(`name="(answer-\w+)" id="[^"]+" value="(\w+)" checked`)
)

// answers returns the menus and checkboxes of a list's form, as a browser would send them.
func (p reply) answers() url.Values {
	fields := url.Values{}
	for _, menu := range selectField.FindAllStringSubmatch(p.text, -1) {
		fields.Set(menu[1], "")
		if option := selectedOption.FindStringSubmatch(menu[0]); option != nil {
			fields.Set(menu[1], option[1])
		}
	}
	for _, box := range checkedBox.FindAllStringSubmatch(p.text, -1) {
		fields.Set(box[1], box[2])
	}
	return fields
}

// fieldLabeled returns the name of the answer whose label starts with text.
func (p reply) fieldLabeled(tb testing.TB, text string) string {
	tb.Helper()
	before, _, found := strings.Cut(p.text, `">`+text)
	if !found {
		tb.Fatalf("page %s has no label %q", p.path, text)
	}
	return before[strings.LastIndex(before, `"`)+1:]
}

// TestManyRemarksAreAnsweredAtOnce answers a column of distinct remarks in one form. A third of
// them look like opt-outs, and the user marks one more. The test isn't parallel, because the large
// list needs seconds of CPU time, and would time out beside all other tests.
func TestManyRemarksAreAnsweredAtOnce(t *testing.T) {
	for _, rows := range []int{3000, 30_000} {
		t.Run(fmt.Sprint(rows), func(t *testing.T) {
			if rows > 3000 {
				testlong.Skip(t)
			}
			var list strings.Builder
			list.WriteString(strings.Replace(provenHeader, "Unsubscribed at", "Remark", 1))
			for i := range rows {
				remark := [...]string{"no mails, ticket", "met at stand", "sister of member"}[i%3]
				list.WriteString(provenRow(fmt.Sprintf("p%d@example.org", i),
					"2026-07-01T10:00:00Z", fmt.Sprintf("%s %05d", remark, i)))
			}
			b := open(t, newClient(t))
			page := b.uploadAll([2]string{"list.csv", list.String()})

			answers := page.answers()
			answers.Set(page.fieldLabeled(t, fmt.Sprint("Remark: all ", rows/3*2)), "nothing")
			answers.Set(page.fieldLabeled(t, fmt.Sprintf("“sister of member %05d”", rows-1)), "no")

			// The second form repeats the answers of the first.
			for range 2 {
				page = b.result(b.post(page.path, http.StatusOK, answers))
				heading := regexp.MustCompile(`<h1>.*</h1>`).FindString(page.text)
				want := fmt.Sprintf("%d of %d people", rows/3*2-1, rows)
				if !strings.Contains(strings.ReplaceAll(heading, ",", ""), want) {
					t.Fatalf("heading = %s, want %q", heading, want)
				}
				answers = page.answers()
			}
		})
	}
}

// TestAnswerAboutCodeAppliesOnlyToIt checks that the answer about one remark doesn't replace that
// about another.
func TestAnswerAboutCodeAppliesOnlyToIt(t *testing.T) {
	t.Parallel()
	list := strings.Replace(provenHeader, "Unsubscribed at", "Remark", 1)
	for i, remark := range []string{"K-417", "K-418", "14.03.2024", "met at a fair"} {
		list += provenRow(fmt.Sprintf("p%d@example.org", i), "2026-07-01T10:00:00Z", remark)
	}
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", list})

	page = b.result(b.post(page.path, http.StatusOK, url.Values{
		page.fieldLabeled(t, "Remark: all 4"):   {"nothing"},
		page.fieldLabeled(t, "Remark: “K-417”"): {"no"},
	}))
	page.mustHave(t, "3 of 4 people", "Record this opt-out")
}

func TestClearedDateIsForgotten(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"fair.csv", "E-Mail\n" + anna + "\n"})
	answers := granted("")
	b.result(b.post(page.path, http.StatusOK, answers)).mustHave(t, "1 of 1 people")

	answers.Set("at", "")
	page = b.result(b.post(page.path, http.StatusOK, answers))
	page.mustHave(t, `name="at" type="date" value=""`, "1 waits for an answer")
	page.mustNotSay(t, "Import this list")
}

// TestListUsesConsoleZone checks a consent at 15:00 against a withdrawal at 09:00 in Berlin.
func TestListUsesConsoleZone(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	c := newClient(t)
	withdrawAt(t, c, anna, time.Date(2026, time.June, 10, 9, 0, 0, 0, berlin))
	list := [2]string{"list.csv", provenHeader + provenRow(anna, "2026-06-10 15:00:00", "")}

	// Without a zone, the consent may be older than the withdrawal.
	open(t, c).uploadAll(list).mustHave(t, "Nobody on this list")

	b := newConsole(t, Options{Client: c, Zone: berlin})
	b.openLink()
	page := b.uploadAll(list)
	page.mustHave(t, "1 of 1 people", "<dd>Europe/Berlin</dd>")

	page = b.result(b.post(page.path, http.StatusOK, proven))
	b.record(b.preview(page, recordAll))
	if !mayMail(t, c, anna) {
		t.Error("mayMail(anna) after importing her later consent = false, want true")
	}

	page = b.uploadAll([2]string{"fair.csv", "E-Mail\nberta@example.org\n"})
	b.result(b.post(page.path, http.StatusOK, granted(""))).mustHave(t, `value="2026-06-01"`)
}

// TestListUsesConsoleCountry checks that an answer about the country holds only for its list, and
// only until it is cleared.
func TestListUsesConsoleCountry(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPhonePolicy(t, c, "+491713000005")
	b := newConsole(t, Options{Client: c, Country: "DE"})
	b.openLink()
	check := func() reply {
		return b.result(b.upload(http.StatusOK, "list.csv", "Telefon\n0171 3000005\n",
			"permission", "newsletter/phone", "format", "records"))
	}
	answer := func(page reply, country string) reply {
		return b.result(b.post(page.path, http.StatusOK, url.Values{"country": {country}}))
	}

	const german = "1 of 1 people may be called"
	page := check()
	answer(page, "AT").mustNotSay(t, german)
	check().mustHave(t, german)
	answer(page, "").mustHave(t, german)
}

// TestListsNameMissingRoles signs in with too few roles for importing opt-outs, and then with the
// roles that the page names.
func TestListsNameMissingRoles(t *testing.T) {
	t.Parallel()
	text := "callers:\n"
	for _, roles := range []string{"refuse", "refuse, read", "refuse, read, check-only"} {
		text += fmt.Sprintf("  c%d: {roles: [%s], token_sha256: %s}\n",
			len(roles), roles, callers.HashToken(roles))
	}
	known, err := callers.Parse([]byte(text), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	address := newServer(t, callers.Fixed(known))
	b := newConsole(t, Options{
		SignIn: func(_ context.Context, token string) (*client.Client, error) {
			return dial(t, address, client.WithToken(token)), nil
		},
	})

	const read, check = "<code>read</code>", "<code>check-only</code>"
	b.post("/sign-in", http.StatusForbidden, url.Values{"token": {"refuse"}}).
		mustHave(t, read, check)

	b.post("/sign-in", http.StatusOK, url.Values{"token": {"refuse, read"}})
	page := b.get("/lists", http.StatusForbidden)
	page.mustHave(t, check)
	page.mustNotSay(t, read)

	b.post("/sign-in", http.StatusOK, url.Values{"token": {"refuse, read, check-only"}})
	b.record(b.preview(b.checkAnnaAndOptOuts(2), recordOptOuts)).
		mustHave(t, "2 opt-outs are recorded")
}
