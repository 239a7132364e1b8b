package console

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/callers"
)

// unreachable returns a client for a nonexistent server.
func unreachable(t *testing.T) *client.Client {
	t.Helper()
	c, err := client.Dial(t.Context(), "unix:///nowhere", client.WithoutWaiting(),
		client.WithTimeout(time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestLinkOpensSession(t *testing.T) {
	t.Parallel()
	b := newConsole(t, Options{Client: newClient(t)})
	b.get("/people", http.StatusForbidden)
	b.get("/open?secret=guess", http.StatusForbidden)
	b.get("/people", http.StatusForbidden)
	link, err := url.Parse(b.console.Link())
	if err != nil {
		t.Fatal(err)
	}
	b.get(link.RequestURI(), http.StatusOK)
	b.get("/people", http.StatusOK)
	b.get(link.RequestURI(), http.StatusOK) // the same browser may reuse the link
	signedOut := b.post("/sign-out", http.StatusOK, nil)
	if cookie := signedOut.header.Get("Set-Cookie"); !strings.Contains(cookie, "Max-Age=0") {
		t.Errorf("Set-Cookie after sign-out = %q, want Max-Age=0", cookie)
	}
	b.get("/people", http.StatusForbidden)
	b.get(link.RequestURI(), http.StatusForbidden) // replayed from the browser history
	b.post("/people", http.StatusForbidden, nil).mustHave(t, "Nothing was recorded")
	b.openLink()
	b.get("/people", http.StatusOK)

	b.expireSession()
	b.get("/people", http.StatusForbidden)
	lost := b.post("/people", http.StatusForbidden, url.Values{"subject": {anna}})
	back := strings.Split(lost.text, `href="/people?change=`)
	if len(back) != 2 {
		t.Fatalf("session expiry page doesn't have exactly one link to the saved form:\n%s",
			lost.text)
	}
	b.openLink()
	draft, _, _ := strings.Cut(back[1], `"`)
	b.get("/people?change="+draft, http.StatusOK).mustHave(t, `value="`+anna+`"`)
}

func TestForeignRequestsAreRefused(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	for _, site := range []string{"cross-site", "same-site", ""} {
		b.do(b.form("/sign-out", site, nil), http.StatusForbidden)
	}
	r := b.form("/sign-out", "", nil)
	r.Header.Set("Origin", "http://127.0.0.1:1")
	b.do(r, http.StatusForbidden)
	r = b.form("/sign-out", "same-origin", nil)
	r.Host = "stranger.example"
	b.do(r, http.StatusMisdirectedRequest)
	b.get("/people", http.StatusOK) // still signed in
}

func TestHeaders(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.get("/people", http.StatusOK)
	for name, want := range map[string]string{
		"Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; " +
			"connect-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; " +
			"frame-ancestors 'none'",
		"Referrer-Policy":            "no-referrer",
		"X-Content-Type-Options":     "nosniff",
		"Cross-Origin-Opener-Policy": "same-origin",
		"Cache-Control":              "no-store",
	} {
		if got := page.header.Get(name); got != want {
			t.Errorf("header %s = %q, want %q", name, got, want)
		}
	}
	style, err := assetPath("style.css")
	if err != nil {
		t.Fatal(err)
	}
	page.mustHave(t, style)
	if kept := b.get(style, http.StatusOK).header.Get("Cache-Control"); !strings.Contains(
		kept, "immutable",
	) {
		t.Errorf("Cache-Control of the stylesheet = %q, want it to contain \"immutable\"", kept)
	}
	b.get("/assets/0-style.css", http.StatusNotFound)
}

func TestLanguages(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.get("/people", http.StatusOK).mustHave(t, `lang="en"`, "Find a person")
	chosen := b.post("/settings", http.StatusOK, url.Values{
		"language": {"de"}, "theme": {"dark"}, "to": {"/people"},
	})
	chosen.mustHave(t, `lang="de"`, `data-theme="dark"`, "Person suchen")
}

// returnPath matches the page to which a change of language returns.
var returnPath = regexp.MustCompile(`name="to" value="([^"]*)"`)

// TestLanguageKeepsInput switches the language on the response to a form.
func TestLanguageKeepsInput(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	person := b.find(anna).path

	for path, field := range map[string]string{
		"/people":                   "subject",
		person + "/record/withdraw": "proof",
		person + "/record/move":     "address",
		person + "/record/erase":    "proof",
		person + "/letter":          "also",
	} {
		const typed = "0171 1234567, 0171 7654321"
		failed := b.post(path, http.StatusBadRequest, url.Values{field: {typed}})
		to := html.UnescapeString(returnPath.FindStringSubmatch(failed.text)[1])

		b.post("/settings", http.StatusOK, url.Values{"language": {"de"}, "to": {to}}).
			mustHave(t, `<html lang="de"`, typed)
	}
}

func TestLocalPath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/people/x": "/people/x", "": "/", "people": "/", "//other.example": "/",
		`/\other.example`: "/", "https://other.example": "/", "/\t/other.example": "/",
	} {
		if got := localPath(path); got != want {
			t.Errorf("localPath(%q) = %q, want %q", path, got, want)
		}
	}
}

func TestSignIn(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := newConsole(t, Options{
		SignIn: func(_ context.Context, token string) (*client.Client, error) {
			if token != "right" {
				return nil, fmt.Errorf("%w", client.ErrUnauthenticated)
			}
			return c.ForTenant(""), nil
		},
	})
	asked := b.get("/people", http.StatusOK)
	if asked.path != "/sign-in" {
		t.Fatalf("GET /people without a session redirected to %s, want /sign-in", asked.path)
	}
	fields := asked.fields()
	fields.Set("token", "wrong")
	for range maxTries - 1 {
		b.post("/sign-in", http.StatusForbidden, fields)
	}
	fields.Set("token", "right")
	if page := b.post("/sign-in", http.StatusOK, fields); page.path != "/people" {
		t.Errorf("POST /sign-in redirected to %s, want /people", page.path)
	}
	fields.Set("token", "wrong")
	for range maxTries {
		b.post("/sign-in", http.StatusForbidden, fields)
	}
	b.post("/sign-in", http.StatusTooManyRequests, fields)
}

func TestSessionsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		idle := s.begin(nil, false, nil)
		time.Sleep(idleTimeout - time.Second)
		if s.find(idle, true) == nil {
			t.Error("find() before the idle timeout = nil, want a session")
		}
		time.Sleep(idleTimeout - time.Second)
		if s.find(idle, true) == nil {
			t.Error("find() = nil, want the previous request to have reset the idle timeout")
		}
		time.Sleep(idleTimeout + time.Second)
		if s.find(idle, true) != nil {
			t.Error("find() after the idle timeout returned a session, want nil")
		}
		watched := s.begin(nil, false, nil)
		for range 2 {
			time.Sleep(idleTimeout/2 + time.Second)
			s.find(watched, false)
		}
		if s.find(watched, false) != nil {
			t.Error("find() after only automatic refreshes returned a session, want nil")
		}
		busy := s.begin(nil, false, nil)
		for range int(sessionLength / time.Minute) {
			s.find(busy, true)
			time.Sleep(time.Minute)
		}
		time.Sleep(time.Second)
		if s.find(busy, true) != nil {
			t.Error("find() after the maximum session lifetime returned a session, want nil")
		}
		s.endAll()
	})
}

func TestSealedIDs(t *testing.T) {
	t.Parallel()
	var s sessions
	defer s.endAll()
	first := s.begin(nil, false, nil)
	second := s.begin(nil, false, nil)
	sealed := s.find(first, true).seal("anna@example.com")
	if id, ok := s.find(first, true).unseal(sealed); !ok || id != "anna@example.com" {
		t.Errorf("unseal() = %q, %t, want \"anna@example.com\", true", id, ok)
	}
	if id, ok := s.find(second, true).unseal(sealed); ok {
		t.Errorf("unseal() in a different session = %q, want failure", id)
	}
}

// TestFailuresOfWrites checks that the error page claims "Nothing was recorded" only if the write
// definitely failed.
func TestFailuresOfWrites(t *testing.T) {
	t.Parallel()
	c := newConsole(t, Options{Client: unreachable(t)}).console
	for want, err := range map[string]error{
		"isn&#39;t known whether": &client.WriteError{Unknown: true, Err: client.ErrUnauthenticated},
		"open for too long":       &client.WriteError{Unknown: true, Err: consent.ErrRequestExpired},
		"isn&#39;t valid any":     &client.WriteError{Err: client.ErrUnauthenticated},
		"Nothing was recorded</h": &client.WriteError{Err: client.ErrUnreachable},
	} {
		page := httptest.NewRecorder()
		form := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/people/x", nil)
		form.SetPathValue("action", actionWithdraw)
		c.serve(func(*request) error { return err })(page, form)
		if !strings.Contains(page.Body.String(), want) {
			t.Errorf("error page for %v is missing %q:\n%s", err, want, page.Body)
		}
	}
}

// TestFormIsSentAgain checks that if the server doesn't respond, the error page preserves the form
// and offers a retry button.
func TestFormIsSentAgain(t *testing.T) {
	t.Parallel()
	b := newConsole(t, Options{Client: unreachable(t), AnswerTimeout: 50 * time.Millisecond})
	b.openLink()
	b.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	person := b.post("/people", http.StatusSeeOther, url.Values{"subject": {anna}}).
		header.Get("Location")
	sent := url.Values{
		"kind": {"all"}, "proof": {`"><b>tickets/1`}, "confirmed": {"yes"}, "request_id": {newRequestID()},
	}
	page := b.post(person+"/record/object", http.StatusBadGateway, sent)
	page.mustHave(t, "can&#39;t reach", `action="`+person+`/record/object"`, "Send again",
		`name="proof" value="&#34;&gt;&lt;b&gt;tickets/1"`)
	if strings.Contains(page.text, "<title>"+anna) {
		t.Error("page title contains the person's ID, which would leak into the browser history")
	}
}

// TestFormOutlivesSession checks that a form submitted after session expiry is restored when the
// same user signs in again.
func TestFormOutlivesSession(t *testing.T) {
	t.Parallel()
	text := "callers:\n"
	for _, name := range []string{"mara", "jonas"} {
		text += "  " + name + ": {roles: [check, record, read, erase, observe], token_sha256: " +
			callers.HashToken(name) + "}\n"
	}
	list, err := callers.Parse([]byte(text), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	address := newServer(t, callers.Fixed(list))
	b := newConsole(t, Options{
		SignIn: func(_ context.Context, token string) (*client.Client, error) {
			return dial(t, address, client.WithToken(token)), nil
		},
	})
	signIn := func(page reply, name string) reply {
		fields := page.fields()
		fields.Set("token", name)
		return b.post("/sign-in", http.StatusOK, fields)
	}
	signIn(reply{}, "mara")
	path := b.find(anna).path
	form := url.Values{"scope": {"newsletter/email"}, "proof": {"tickets/4471"}}

	b.expireSession()
	lost := b.post(path+"/record/withdraw", http.StatusOK, form)
	lost.mustHave(t, "The form is kept")
	if lost.path != "/sign-in" { // without a redirect, Back would prompt to resubmit
		t.Errorf("POST with an expired session redirected to %s, want /sign-in", lost.path)
	}
	if strings.Contains(lost.text, anna) || strings.Contains(lost.text, "4471") {
		t.Error("sign-in page leaks the submitted form data")
	}
	signIn(lost, "mara").mustHave(t, "<h1>“Stop this”</h1>", anna, `value="tickets/4471"`,
		`value="newsletter/email" checked`)

	confirmed := b.post(path+"/record/withdraw", http.StatusOK, form).fields()
	b.expireSession()
	again := signIn(b.post(path+"/record/withdraw", http.StatusOK, confirmed), "mara")
	again.mustHave(t, "Record this?", "tickets/4471", anna)
	confirmed = again.fields()
	confirmed.Set("unknown", "yes")
	b.post(path+"/record/withdraw", http.StatusOK, confirmed).
		mustHave(t, "The withdrawal is recorded")
	if n := countEvents(t, dial(t, address, client.WithToken("mara"))); n != 1 {
		t.Errorf("got %d events after resuming the form, want 1", n)
	}

	b.expireSession()
	signIn(b.post("/people", http.StatusOK, url.Values{"subject": {anna}}), "mara").
		mustHave(t, `name="subject" value="`+anna+`"`)
	b.expireSession()
	signIn(b.get(path, http.StatusOK), "mara").mustHave(t, "<h1>"+anna+"</h1>")

	b.expireSession()
	lost = b.post(path+"/record/withdraw", http.StatusOK, form)
	fields := lost.fields()
	fields.Set("token", "jonas")
	if other := b.post("/sign-in", http.StatusNotFound, fields); strings.Contains(other.text, anna) {
		t.Error("saved form is visible to a different caller")
	}
	b.post("/sign-out", http.StatusOK, nil)
	b.post(path+"/record/withdraw", http.StatusOK, form).mustHave(t, "Fill in the form again")
}

// TestAddresseeIsNotStored sends a letter form with an error, which is saved for a change of
// language.
func TestAddresseeIsNotStored(t *testing.T) {
	t.Parallel()
	const addressee = "Anna Kern, Hauptstr. 5"
	b, _ := openWithConsents(t, anna)
	path := b.find(anna).path + "/letter"
	fields := url.Values{"also": {"bo@exampleorg"}, "addressee": {addressee}, "language": {"en"}}
	b.post(path, http.StatusBadRequest, fields).mustHave(t, addressee)

	reopened := b.get(path+"?change=last-people", http.StatusOK)
	reopened.mustHave(t, ">bo@exampleorg</textarea>")
	reopened.mustLack(t, addressee)
}
