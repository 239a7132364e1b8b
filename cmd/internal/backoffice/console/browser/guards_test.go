package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"uuid"

	"github.com/chromedp/chromedp"

	"github.com/consentd/consentd/cmd/internal/backoffice/console"
)

// TestCrossOriginForms checks CSRF protection. It submits the console's forms from another origin
// on the same host while a user is signed in, so the requests carry the session cookie.
func TestCrossOriginForms(t *testing.T) {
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
		fmt.Fprintf(w, form, site, r.URL.Path, uuid.NewV7(), anna)
	}))
	t.Cleanup(foreign.Close)
	before := len(s.events(anna))
	for _, path := range []string{
		person + "/record/withdraw", person + "/record/object", person + "/record/correct",
		person + "/record/erase", "/people", "/settings", "/sign-out",
	} {
		b.visit(foreign.URL + path)
		if status := b.click("button"); status != http.StatusForbidden {
			t.Errorf("cross-origin POST %s = %d, want 403", path, status)
		}
	}
	if after := len(s.events(anna)); after != before {
		t.Errorf("cross-origin forms wrote %d events, want 0", after-before)
	}
	if status := b.visit(site + person); status != http.StatusOK {
		t.Errorf("person page status after a cross-origin sign-out = %d, want 200", status)
	}
}

// TestForeignHost checks that the console rejects an unknown Host header, because any DNS name can
// be pointed at the console's address.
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
		t.Errorf("GET /people with an unknown host = %d, want 421", status)
	}
}

// TestSignInRateLimit checks that after repeated failed sign-ins, even a valid token is rate
// limited.
func TestSignInRateLimit(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := newTab(t)
	b.visit(s.team())
	b.inspect("sign-in")
	b.enter("#token", "wrong")
	b.click("main .first")
	b.inspect("sign-in-wrong")
	b.visit(s.team()) // fresh console: all attempts must fall within one minute
	for range 5 {
		b.enter("#token", "wrong")
		if status := b.click("main .first"); status != http.StatusForbidden {
			t.Errorf("sign-in status with an invalid token = %d, want 403", status)
		}
		b.mustSay("consentd doesn't know this access key")
	}
	b.enter("#token", s.token("mara.vogel"))
	if status := b.click("main .first"); status != http.StatusTooManyRequests {
		t.Errorf("status of the sixth sign-in attempt = %d, want 429", status)
	}
	b.mustSay("it takes a minute")
}

// TestChosenColours checks that the dark theme persists across pages but isn't used for printing.
func TestChosenColours(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.do(chromedp.Click(chromedp.CSS(".you summary")))
	b.click(`[value="dark"]`)
	b.open("/policy")
	const ground = "getComputedStyle(document.body).backgroundColor"
	if got := ask[string](b, ground); got != "rgb(21, 24, 28)" {
		t.Errorf("dark theme background = %s, want rgb(21, 24, 28)", got)
	}
	b.print()
	if got := ask[string](b, ground); got != "rgb(255, 255, 255)" {
		t.Errorf("print background = %s, want rgb(255, 255, 255)", got)
	}
	for _, fault := range ask[[]string](b, fmt.Sprintf("(%s)(1280)", faults)) {
		t.Errorf("layout check failed in print mode: page %s", fault)
	}
}
