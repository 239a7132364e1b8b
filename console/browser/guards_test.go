package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/google/uuid"

	"github.com/chromedp/chromedp"

	"github.com/consentd/consentd/console"
)

// TestForeignForms sends the console's forms from a page of another site on this machine, in the
// browser of somebody who is signed in. Such a page gets the session's cookie.
func TestForeignForms(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := s.officer()
	person := b.find(anna)
	site := ask[string](b, "location.origin")
	const form = `<!doctype html><form method="post" action="%s%s">
<input name="confirmed" value="yes"><input name="request_id" value="%s"><input name="scope" value="*">
<input name="kind" value="marketing"><input name="again" value="%s"><button>Win a prize</button></form>`
	foreign := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, form, site, r.URL.Path, uuid.Must(uuid.NewV7()), anna)
	}))
	t.Cleanup(foreign.Close)
	before := len(s.events(anna))
	for _, path := range []string{
		person + "/record/withdraw", person + "/record/object", person + "/record/correct",
		person + "/record/erase", "/people", "/settings", "/sign-out",
	} {
		b.visit(foreign.URL + path)
		if status := b.click("button"); status != http.StatusForbidden {
			t.Errorf("%s: status %d, want 403", path, status)
		}
	}
	if after := len(s.events(anna)); after != before {
		t.Errorf("a foreign site has written %d events", after-before)
	}
	if status := b.visit(site + person); status != http.StatusOK {
		t.Errorf("a foreign site has ended the session: status %d", status)
	}
}

// TestForeignHost opens a console by another name than its own. Any name can be made to lead here.
func TestForeignHost(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	pages, err := console.New(console.Options{Hosts: []string{"console.example"}, Client: s.client})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pages.Close)
	server := httptest.NewServer(pages)
	t.Cleanup(server.Close)
	b := newTab(t)
	if status := b.visit(server.URL + "/people"); status != http.StatusMisdirectedRequest {
		t.Errorf("status %d, want 421", status)
	}
}

// TestWrongTokensWait tries tokens until even the right one has to wait.
func TestWrongTokensWait(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := newTab(t)
	b.visit(s.team())
	b.inspect("sign-in")
	b.enter("#token", "wrong")
	b.click("main .first")
	b.inspect("sign-in-wrong")
	b.visit(s.team()) // another console, because all tries have to be in the same minute
	for range 5 {
		b.enter("#token", "wrong")
		if status := b.click("main .first"); status != http.StatusForbidden {
			t.Errorf("a wrong token: status %d, want 403", status)
		}
		b.mustSay("consentd doesn't know this access key")
	}
	b.enter("#token", s.token("mara.vogel"))
	if status := b.click("main .first"); status != http.StatusTooManyRequests {
		t.Errorf("the sixth try: status %d, want 429", status)
	}
	b.mustSay("it takes a minute")
}

// TestChosenColours keeps the dark theme for the next page, but not on paper.
func TestChosenColours(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.do(chromedp.Click(chromedp.CSS(".you summary")))
	b.click(`[value="dark"]`)
	b.open("/policy")
	const ground = "getComputedStyle(document.body).backgroundColor"
	if got := ask[string](b, ground); got != "rgb(21, 24, 28)" {
		t.Errorf("the dark page has the ground %s", got)
	}
	b.print()
	if got := ask[string](b, ground); got != "rgb(255, 255, 255)" {
		t.Errorf("the printed page has the ground %s", got)
	}
	for _, fault := range ask[[]string](b, fmt.Sprintf("(%s)(1280)", faults)) {
		t.Errorf("the printed page %s", fault)
	}
}
