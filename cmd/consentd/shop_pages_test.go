package main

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
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

const shopPages = "../../examples/shop-pages/"

// shopVisitor uses the pages of examples/shop-pages and reads the shop's mails.
type shopVisitor struct {
	t     *testing.T
	home  string // the address of the sign-up form
	mails string // the folder with the mails
	api   string // consentd's URL for the shop
	addr  string // that for commands

	server  *clitest.ServerProcess
	restart func() // starts consentd again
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

// startShop starts the example, also once more after its end.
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
	shop.Env = append(os.Environ(), "CONSENTD_URL="+v.api,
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

// log returns what the shop has logged.
func (v *shopVisitor) log() string {
	text, err := os.ReadFile(filepath.Join(v.mails, "shop.log"))
	if err != nil {
		v.t.Error(err)
	}
	return string(text)
}

// open returns a page.
func (v *shopVisitor) open(link string) string {
	v.t.Helper()
	reply, err := http.Get(link)
	return v.read(reply, err, http.StatusOK)
}

// submit sends a form, and returns the page after it.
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
		v.t.Fatalf("%s: %s, want %d: %s", reply.Request.URL.Path, reply.Status, status, page)
	}
	return string(page)
}

// newestMail returns the last mail of the shop, and the link in its text.
func (v *shopVisitor) newestMail(to string) (m *mail.Message, link string) {
	v.t.Helper()
	names, err := filepath.Glob(filepath.Join(v.mails, "*.eml"))
	if err != nil || len(names) == 0 {
		v.t.Fatalf("no mail has arrived: %v", err)
	}
	f, err := os.Open(names[len(names)-1]) // the names are times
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
		v.t.Fatalf("a mail to %s, want %s with a link: %s", m.Header.Get("To"), to, text)
	}
	return m, link
}

// countMails returns the number of mails that the shop has sent.
func (v *shopVisitor) countMails() int {
	v.t.Helper()
	names, err := filepath.Glob(filepath.Join(v.mails, "*.eml"))
	if err != nil {
		v.t.Fatal(err)
	}
	return len(names)
}

// want waits for a decision about a permission with its reason, because the shop delivers each "no"
// after its answer.
func (v *shopVisitor) want(subject, permission, decision string) {
	v.t.Helper()
	testwait.For(v.t, permission+" of "+subject+" to be "+decision, func() bool {
		got := clitest.Ask(v.t, v.addr, "check", subject, permission, "--similar-goods")
		answer := strings.Join(strings.Fields(got.Stdout), " ")
		return strings.Contains(answer, " "+permission+" "+decision+" ")
	})
}

// TestShopPages signs up, confirms, changes preferences and unsubscribes, at last while consentd is
// down. Opening a link records nothing, and a sale doesn't allow what was refused.
func TestShopPages(t *testing.T) {
	t.Parallel()
	const (
		anna, ben          = "anna+r&d@example.com", "ben@example.com"
		news, invitations  = "newsletter/email", "invitations/email"
		consented, refused = "ALLOW CONSENT", "DENY REFUSED"
	)
	v := visitShop(t, shopPages+"policy.yaml")
	v.submit(v.home, http.StatusBadRequest, url.Values{"address": {anna}}) // without the box
	v.submit(v.home, http.StatusOK, url.Values{"address": {anna}, "news": {"on"}})
	_, confirm := v.newestMail(anna)
	v.open(confirm)
	v.want(anna, news, "DENY UNCONFIRMED")
	v.submit(strings.Replace(confirm, "/confirm/", "/preferences/", 1), http.StatusBadRequest, nil)
	v.submit(confirm, http.StatusOK, nil)
	v.want(anna, news, consented)

	welcome, preferences := v.newestMail(anna)
	if page := v.open(preferences); !strings.Contains(page, "anna+r&amp;d@example.com") {
		t.Errorf("the address isn't there as text: %s", page)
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
		t.Errorf("List-Unsubscribe-Post: %s", how)
	}
	unsubscribe := strings.Trim(welcome.Header.Get("List-Unsubscribe"), "<>")
	v.open(unsubscribe)
	if page := v.open(preferences); !strings.Contains(page, `value="`+news+`" checked`) {
		t.Errorf("opening the link was taken for a withdrawal: %s", page)
	}
	for range 2 { // the second consent mustn't count as a repetition of the first
		v.submit(unsubscribe, http.StatusOK, url.Values{"List-Unsubscribe": {"One-Click"}})
		v.want(anna, news, "DENY WITHDRAWN")
		mails := v.countMails()
		v.submit(confirm, http.StatusBadRequest, nil)
		if n := v.countMails(); n != mails {
			t.Errorf("%d mails after the withdrawal", n-mails)
		}
		// The preferences were opened before, so that the page had ticked the box.
		page := v.submit(preferences, http.StatusOK, url.Values{"on": {news}, "was_on": {news}})
		v.want(anna, news, "DENY WITHDRAWN")
		if !strings.Contains(page, `value="`+news+`">`) { // without "checked"
			t.Errorf("the saved page doesn't show that the box is off: %s", page)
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
	v.want(anna, news, "DENY WITHDRAWN")
}

// TestShopPagesUndelivered unsubscribes while consentd answers checks, but records no withdrawals.
// Then the shop sends no mail, and shows that the box is off.
func TestShopPagesUndelivered(t *testing.T) {
	t.Parallel()
	const anna, news = "anna@example.com", "newsletter/email"
	consentd := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.Contains(body, []byte("EVENT_KIND_WITHDRAWN")) {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, `{"uncovered": [], "results": [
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
		t.Errorf("%d mails after the withdrawal", n-mails)
	}
	if page := v.open(preferences); !strings.Contains(page, `value="`+news+`">`) {
		t.Errorf("the page doesn't show that the box is off: %s", page)
	}

	// The queued withdrawal would cancel a consent that overtakes it.
	v.submit(preferences, http.StatusServiceUnavailable, url.Values{"on": {news, "invitations/email"}})
}

// TestShopPagesPolicy opens the preferences while the policy lacks one of their permissions.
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
		t.Errorf("the missing permission isn't named: %s", page)
	}
}

// TestShopPagesTypes checks the type annotations of the example.
func TestShopPagesTypes(t *testing.T) {
	t.Parallel()
	mypy := lookRuntime(t, "mypy")
	out, err := exec.CommandContext(t.Context(), mypy, "--strict", "--cache-dir", os.DevNull,
		shopPages+"shop.py").CombinedOutput()
	if err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
