package clients_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// lateConsents are programs that record a consent for a person, and exit with 3 if that fails.
var lateConsents = map[string][]string{
	"python": {runners["python"][0], "-B", "-c", `
import sys
sys.path.insert(0, "python")
from consentd import Consentd, ConsentdError
try:
    Consentd(sys.argv[1], write_timeout=0.3).record("python", "granted", "news", evidence={
        "method": "web_form", "source": "shop", "reference": "forms/1"})
except ConsentdError:
    sys.exit(3)`},
	"asyncio": {runners["python"][0], "-B", "-c", `
import asyncio, sys
sys.path.insert(0, "python")
from consentd import AsyncConsentd, ConsentdError
try:
    asyncio.run(AsyncConsentd(sys.argv[1], write_timeout=0.3).record("asyncio", "granted", "news",
        evidence={"method": "web_form", "source": "shop", "reference": "forms/1"}))
except ConsentdError:
    sys.exit(3)`},
	"javascript": {"node", "-e", `
const { Consentd } = require('./javascript/consentd.js');
const evidence = { method: 'web_form', source: 'shop', reference: 'forms/1' };
new Consentd(process.argv[1], { writeTimeout: 300 })
  .record('javascript', 'granted', 'news', { evidence })
  .catch(() => process.exit(3));`},
	"shop": {runners["python"][0], "-B", "-c", `
import os, sys, tempfile
sys.path.insert(0, os.path.abspath("../examples/shop-pages"))
os.environ.update(CONSENTD_URL=sys.argv[1], SHOP_URL="http://127.0.0.1", SHOP_SECRET="secret")
with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    import shop
    for record, *details in (shop.grant, "account", {}), (shop.confirm, "1"):
        try:
            record("shop", ["news"], *details)
            break
        except OSError:
            pass
    else:
        sys.exit(3)`},
	"php": {"php", "-r", `
spl_autoload_register(fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
try {
    (new Consentd\Consentd($argv[1], writeTimeout: 0.3))->record('php', 'granted', 'news',
        ['method' => 'web_form', 'source' => 'shop', 'reference' => 'forms/1']);
} catch (Consentd\ConsentdError) {
    exit(3);
}`},
}

// TestLateConsent sends consents over connections that close without a response, and delivers them
// only after the subjects have withdrawn. The withdrawals must win, because each consent carries
// its original client timestamp.
func TestLateConsent(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	if hasJavaTools() {
		installJava(t)
	}
	server := consenttest.Start(t, "purposes: {news: {bases: [consent]}}")
	var lock sync.Mutex
	var late []*http.Request
	network := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		request, err := http.NewRequest(r.Method, server.URL+r.URL.Path, bytes.NewReader(body))
		if err != nil {
			t.Error(err)
			return
		}
		request.Header.Set("Content-Type", r.Header.Get("Content-Type"))
		if !bytes.Contains(body, []byte("stamped")) && r.URL.Path != "/v1/forms" {
			t.Errorf("request body = %s, want a client timestamp", body)
		}
		lock.Lock()
		defer lock.Unlock()
		late = append(late, request)
		panic(http.ErrAbortHandler)
	}))
	var programs sync.WaitGroup
	var subjects []string
	for subject, command := range lateConsents {
		if _, err := exec.LookPath(command[0]); err != nil && os.Getenv("CI") != "true" {
			t.Log(err)
			continue
		}
		subjects = append(subjects, subject)
		programs.Go(func() {
			program := testexec.CommandContext(t.Context(), command[0],
				append(command[1:], network.URL)...)
			if out, err := program.CombinedOutput(); program.ProcessState.ExitCode() != 3 {
				t.Errorf("%s client with a dropped response: got %v, want exit status 3\n%s",
					subject, err, out)
			}
		})
	}
	programs.Wait()
	network.Close()
	for _, subject := range subjects {
		if err := server.Withdraw(t.Context(), subject, "news"); err != nil {
			t.Fatal(err)
		}
	}
	for _, request := range late {
		reply, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(reply.Body)
		_ = reply.Body.Close()

		// A form is recorded too, but fails because its consent isn't in effect.
		if reply.StatusCode != http.StatusOK && !bytes.Contains(body, []byte("NO_EFFECT")) {
			t.Errorf("delayed consent = %s %s, want 200 OK or NO_EFFECT", reply.Status, body)
		}
	}
	for _, subject := range subjects {
		answer, err := server.Check(t.Context(), client.Question{Subject: subject, Permission: "news"})
		if err != nil || answer.Allowed || answer.Reason != consent.ReasonWithdrawn {
			t.Errorf("Check(%q) after a delayed consent = %+v, %v, want DENY WITHDRAWN",
				subject, answer, err)
		}
	}
}
