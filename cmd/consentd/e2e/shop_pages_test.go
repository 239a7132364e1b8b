package e2e

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

const shopPages = "../../../examples/shop-pages/"

// shopVisitor simulates a user who browses examples/shop-pages and reads the shop's emails.
type shopVisitor struct {
	t     *testing.T
	home  string // URL of the sign-up form
	mails string // directory of sent emails
	api   string // consentd URL used by the shop
	addr  string // consentd address used by the CLI
	token string // path of the shop's token file, if it has one

	server  *clitest.ServerProcess
	restart func() // restarts consentd
	shop    *exec.Cmd
}

// visitShop starts consentd and the example.
func visitShop(t *testing.T, policy string) *shopVisitor {
	t.Helper()
	api, data := testnet.FreeAddress(t), filepath.Join(t.TempDir(), "data")
	v := &shopVisitor{
		t: t, home: "http://" + testnet.FreeAddress(t) + "/", mails: t.TempDir(),
		api: "http://" + api, addr: "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock"),
	}
	v.restart = func() {
		v.server = clitest.Plain.ReplicaAt(t, v.addr, data, "--http-listen", api,
			"--policy", policy)
	}
	v.restart()
	v.startShop()
	return v
}

// startShop starts or restarts the example shop.
func (v *shopVisitor) startShop() {
	v.t.Helper()
	program, err := filepath.Abs(shopPages + "shop.py")
	if err != nil {
		v.t.Fatal(err)
	}
	log, err := os.OpenFile(filepath.Join(v.mails, "shop.log"),
		os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		v.t.Fatal(err)
	}
	defer log.Close()
	shop := testexec.Command(lookRuntime(v.t, "/usr/bin/python3"), program)
	shop.Dir, shop.Stderr = v.mails, log
	shop.Env = append(os.Environ(), "CONSENTD_URL="+v.api, "CONSENTD_TOKEN_FILE="+v.token,
		"SHOP_URL="+strings.TrimSuffix(v.home, "/"), "SHOP_SECRET=secret")
	if err := shop.Start(); err != nil {
		v.t.Fatal(err)
	}
	v.shop = shop
	v.t.Cleanup(func() {
		shop.Process.Kill()
		shop.Wait()
		if v.t.Failed() {
			v.t.Log(v.log())
		}
	})
	testwait.For(v.t, "the shop to answer", func() bool {
		reply, err := http.Get(v.home)
		if err == nil {
			reply.Body.Close()
		}
		return err == nil
	})
}

// log returns the contents of the shop's log file.
func (v *shopVisitor) log() string {
	text, err := os.ReadFile(filepath.Join(v.mails, "shop.log"))
	if err != nil {
		v.t.Error(err)
	}
	return string(text)
}

// open fetches a URL and returns the response body.
func (v *shopVisitor) open(link string) string {
	v.t.Helper()
	reply, err := http.Get(link)
	return v.read(reply, err, http.StatusOK)
}

// submit posts a form, checks the status code, and returns the response body.
func (v *shopVisitor) submit(link string, status int, fields url.Values) string {
	v.t.Helper()
	patient := http.Client{Timeout: 30 * time.Second}
	reply, err := patient.PostForm(link, fields)
	return v.read(reply, err, status)
}

func (v *shopVisitor) read(reply *http.Response, err error, status int) string {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
	defer reply.Body.Close()
	page, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != status {
		v.t.Fatalf("status of %s = %s, want %d; body: %s",
			reply.Request.URL.Path, reply.Status, status, page)
	}
	return string(page)
}

// newestMail returns the shop's most recent email and the link in its body.
func (v *shopVisitor) newestMail(to string) (m *mail.Message, link string) {
	v.t.Helper()
	names, err := filepath.Glob(filepath.Join(v.mails, "*.eml"))
	if err != nil || len(names) == 0 {
		v.t.Fatalf("found no sent emails: %v", err)
	}
	f, err := os.Open(names[len(names)-1]) // file names are timestamps
	if err != nil {
		v.t.Fatal(err)
	}
	defer f.Close()
	if m, err = mail.ReadMessage(f); err != nil {
		v.t.Fatal(err)
	}
	text, err := io.ReadAll(m.Body)
	link = regexp.MustCompile(`http\S+`).FindString(string(text))
	if err != nil || m.Header.Get("To") != to || link == "" {
		v.t.Fatalf("got an email to %s (read error: %v), want an email to %s with a link; body: %s",
			m.Header.Get("To"), err, to, text)
	}
	return m, link
}

// countMails returns the number of emails that the shop has sent.
func (v *shopVisitor) countMails() int {
	v.t.Helper()
	names, err := filepath.Glob(filepath.Join(v.mails, "*.eml"))
	if err != nil {
		v.t.Fatal(err)
	}
	return len(names)
}

// want waits until a check returns the given decision and reason. It polls because the shop
// delivers opt-outs asynchronously.
func (v *shopVisitor) want(subject, permission, decision string) {
	v.t.Helper()
	testwait.For(v.t, permission+" of "+subject+" to be "+decision, func() bool {
		got := clitest.Ask(v.t, v.addr, "check", subject, permission, "--similar-goods")
		answer := strings.Join(strings.Fields(got.Stdout), " ")
		return strings.Contains(answer, " "+permission+" "+decision+" ")
	})
}

// TestShopPagesWithFormsToken runs a double opt-in and an unsubscribe with the checklist's roles.
func TestShopPagesWithFormsToken(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const anna = "anna@example.com"
	list, api := filepath.Join(t.TempDir(), "callers.yaml"), testnet.FreeAddress(t)
	added := clitest.Run(t, "caller", "add", "shop", "--role", "check-only,forms", "--callers", list)
	v := &shopVisitor{
		t: t, home: "http://" + testnet.FreeAddress(t) + "/", mails: t.TempDir(),
		api: "http://" + api, token: clitest.WriteFile(t, "shop.token", added.Stdout),
	}
	addr := clitest.Plain.Replica(t, t.TempDir(), "--http-listen", api, "--callers", list,
		"--policy", shopPages+"policy.yaml").Addr
	v.startShop()

	v.submit(v.home, http.StatusOK, url.Values{"address": {anna}, "news": {"on"}})
	_, confirm := v.newestMail(anna)
	v.submit(confirm, http.StatusOK, nil)
	welcome, _ := v.newestMail(anna)
	v.submit(strings.Trim(welcome.Header.Get("List-Unsubscribe"), "<>"), http.StatusOK, nil)

	testwait.For(t, "the withdrawal", func() bool {
		got := clitest.Ask(t, addr, "check", anna, "newsletter/email", "--token-file", v.token)
		return strings.Contains(got.Stdout, "REFUSED")
	})
}

// TestShopPages signs up, confirms, changes preferences and unsubscribes, the last time while
// consentd is down. Merely opening a link must not record anything, and a purchase must not
// override a refusal.
func TestShopPages(t *testing.T) {
	t.Parallel()
	const (
		anna, ben          = "anna+r&d@example.com", "ben@example.com"
		news, invitations  = "newsletter/email", "invitations/email"
		consented, refused = "ALLOW CONSENT", "DENY REFUSED"
	)
	v := visitShop(t, shopPages+"policy.yaml")
	v.submit(v.home, http.StatusBadRequest, url.Values{"address": {anna}}) // checkbox not ticked
	v.submit(v.home, http.StatusOK, url.Values{"address": {anna}, "news": {"on"}})
	_, confirm := v.newestMail(anna)
	v.open(confirm)
	v.want(anna, news, "DENY UNCONFIRMED")
	v.submit(strings.Replace(confirm, "/confirm/", "/preferences/", 1), http.StatusBadRequest, nil)
	v.submit(confirm, http.StatusOK, nil)
	v.want(anna, news, consented)

	welcome, preferences := v.newestMail(anna)
	if page := v.open(preferences); !strings.Contains(page, "anna+r&amp;d@example.com") {
		t.Errorf("preferences page is missing the HTML-escaped address: %s", page)
	}
	v.submit(preferences, http.StatusOK, url.Values{"on": {news}, "was_on": {news}})
	v.want(anna, news, consented)
	for _, customer := range []string{anna, ben} {
		clitest.Must(t, v.addr, "record", "set", customer, "relationship=customer",
			"address_from_sale=true", "opt_out_notice_given=true")
	}
	v.want(ben, invitations, "ALLOW EXISTING_CUSTOMER")
	v.want(anna, invitations, refused)

	if how := welcome.Header.Get("List-Unsubscribe-Post"); how != "List-Unsubscribe=One-Click" {
		t.Errorf("List-Unsubscribe-Post header = %q, want \"List-Unsubscribe=One-Click\"", how)
	}
	unsubscribe := strings.Trim(welcome.Header.Get("List-Unsubscribe"), "<>")
	v.open(unsubscribe)
	if page := v.open(preferences); !strings.Contains(page, `value="`+news+`" checked`) {
		t.Errorf("newsletter checkbox is unchecked after a GET of the unsubscribe link, want "+
			"checked: %s", page)
	}
	for range 2 { // the second consent must not be treated as a replay
		v.submit(unsubscribe, http.StatusOK, url.Values{"List-Unsubscribe": {"One-Click"}})
		v.want(anna, news, refused)
		mails := v.countMails()
		v.submit(confirm, http.StatusBadRequest, nil)
		if n := v.countMails(); n != mails {
			t.Errorf("shop sent %d emails after the withdrawal, want 0", n-mails)
		}
		// Submit a preferences page that was loaded before the withdrawal, with the box still
		// checked.
		page := v.submit(preferences, http.StatusOK, url.Values{"on": {news}, "was_on": {news}})
		v.want(anna, news, refused)
		if !strings.Contains(page, `value="`+news+`">`) { // no "checked" attribute
			t.Errorf("page after saving is missing the unchecked newsletter checkbox: %s", page)
		}
		v.submit(preferences, http.StatusOK, url.Values{"on": {news}})
		v.want(anna, news, consented)
	}

	v.server.Stop(t)
	v.submit(unsubscribe, http.StatusOK, url.Values{"List-Unsubscribe": {"One-Click"}})
	v.shop.Process.Kill()
	v.shop.Wait()
	v.restart()
	v.startShop()
	v.want(anna, news, refused)
}

// TestShopPagesUndelivered unsubscribes while consentd serves checks but rejects opt-outs. The
// shop must stop sending email and show the checkbox as unchecked.
func TestShopPagesUndelivered(t *testing.T) {
	t.Parallel()
	const anna, news = "anna@example.com", "newsletter/email"
	consentd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte(`"refused"`)) {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, `{"results": [
			{"permission": "newsletter/email", "answer": {"allowed": true}},
			{"permission": "invitations/email", "answer": {"allowed": true}}]}`)
	}))
	defer consentd.Close()
	v := &shopVisitor{
		t: t, home: "http://" + testnet.FreeAddress(t) + "/", mails: t.TempDir(),
		api: consentd.URL,
	}
	v.startShop()
	v.submit(v.home, http.StatusOK, url.Values{"address": {anna}, "news": {"on"}})
	_, confirm := v.newestMail(anna)
	v.submit(confirm, http.StatusOK, nil)
	welcome, preferences := v.newestMail(anna)
	v.submit(strings.Trim(welcome.Header.Get("List-Unsubscribe"), "<>"), http.StatusOK, nil)
	mails := v.countMails()
	v.submit(confirm, http.StatusBadRequest, nil)
	if n := v.countMails(); n != mails {
		t.Errorf("shop sent %d emails after the withdrawal, want 0", n-mails)
	}
	if page := v.open(preferences); !strings.Contains(page, `value="`+news+`">`) {
		t.Errorf("preferences page is missing the unchecked newsletter checkbox: %s", page)
	}

	// The shop must reject a new consent, because the queued withdrawal would later cancel it.
	v.submit(preferences, http.StatusServiceUnavailable, url.Values{"on": {news, "invitations/email"}})
}

// TestShopPagesPolicy opens the preferences page when one of its permissions is missing from the
// policy.
func TestShopPagesPolicy(t *testing.T) {
	t.Parallel()
	const ben = "ben@example.com"
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	text, err := os.ReadFile(shopPages + "policy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	text = bytes.Replace(text, []byte("  invitations:"), []byte("  events:"), 1)
	if err := os.WriteFile(policy, text, 0o600); err != nil {
		t.Fatal(err)
	}
	v := visitShop(t, policy)
	v.submit(v.home, http.StatusOK, url.Values{"address": {ben}, "news": {"on"}})
	_, confirm := v.newestMail(ben)
	v.submit(confirm, http.StatusOK, nil)
	_, preferences := v.newestMail(ben)
	reply, err := http.Get(preferences)
	page := v.read(reply, err, http.StatusInternalServerError)
	const missing = "invitations/email"
	if !strings.Contains(page, missing) || !strings.Contains(v.log(), missing) {
		t.Errorf("error page or shop log doesn't mention invitations/email; page: %s", page)
	}
}

// TestShopPagesTypes checks the type annotations of the example.
func TestShopPagesTypes(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	mypy := lookRuntime(t, "mypy")
	out, err := testexec.CommandContext(t.Context(), mypy, "--strict", "--cache-dir", os.DevNull,
		shopPages+"shop.py").CombinedOutput()
	if err != nil {
		t.Errorf("mypy failed: %v\n%s", err, out)
	}
}
