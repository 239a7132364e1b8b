package clients_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// misspellers are programs that do what misspellInGo does. Their arguments are the server's URL and
// the tenant.
var misspellers = map[string][]string{
	"python": {runners["python"][0], "-B", "-c", `
import sys
from datetime import datetime, timezone
sys.path.insert(0, "python")
from consentd import Consentd, ConsentdError
def refuse(subject, permission):
    consentd.record_form(subject, {permission: False}, reference="forms/1", source="settings",
                         method="app", submitted_at=datetime.now(timezone.utc))
with Consentd(sys.argv[1], tenant=sys.argv[2], timeout=30, write_timeout=30) as consentd:
    for call in consentd.check, consentd.withdraw, consentd.check, refuse:
        try:
            call("anna", "rankin")
        except ConsentdError as error:
            print(error.reason, error)`},
	"javascript": {"node", "-e", `
const { Consentd } = require('./javascript/consentd.js');
const [url, tenant] = process.argv.slice(1);
const consentd = new Consentd(url, { tenant, timeout: 30000, writeTimeout: 30000 });
const form = { reference: 'forms/1', source: 'settings', method: 'app', submittedAt: new Date() };
const print = (error) => console.log(error.reason, error.message);
(async () => {
  for (const call of ['check', 'withdraw', 'check']) {
    await consentd[call]('anna', 'rankin').catch(print);
  }
  await consentd.recordForm('anna', { rankin: false }, form).catch(print);
  await consentd.close();
})();`},
	"php": {"php", "-r", `
spl_autoload_register(
    fn (string $name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
$consentd = new Consentd\Consentd($argv[1], tenant: $argv[2], timeout: 30, writeTimeout: 30);
$refuse = fn (string $subject, string $permission) => $consentd->recordForm(
    $subject, [$permission => false], 'forms/1', 'settings', 'app', new DateTimeImmutable());
$check = $consentd->check(...);
foreach ([$check, $consentd->withdraw(...), $check, $refuse] as $call) {
    try {
        $call('anna', 'rankin');
    } catch (Consentd\ConsentdError $error) {
        echo "$error->reason {$error->getMessage()}\n";
    }
}`},
}

// misspellInGo checks a misspelled permission, withdraws it, checks it again, and refuses it in a
// form. It returns a line with the reason and the message of each error.
func misspellInGo(t *testing.T, sdk *client.Client) (lines string) {
	t.Helper()
	check := func() error {
		_, err := sdk.Check(t.Context(), client.Question{Subject: "anna", Permission: "rankin"})
		return err
	}
	withdraw := func() error { return sdk.Withdraw(t.Context(), "anna", "rankin") }
	form := client.Form{
		Subject:     "anna",
		Choices:     map[string]bool{"rankin": false},
		Reference:   "forms/1",
		Source:      "settings",
		Method:      "app",
		SubmittedAt: time.Now(),
	}

	for _, err := range []error{check(), withdraw(), check(), sdk.RecordForm(t.Context(), form)} {
		if failure, ok := errors.AsType[*client.Error](err); ok {
			lines += fmt.Sprintln(failure.Reason, err)
		}
	}
	return lines
}

// misspellIn is misspellInGo for any client.
func misspellIn(t *testing.T, language string, server *consenttest.Server, tenant string) string {
	t.Helper()
	command := misspellers[language]
	switch language {
	case "go":
		return misspellInGo(t, server.ForTenant(tenant))
	case "go with a cache":
		sdk, err := client.Dial(t.Context(), server.Addr, client.WithNearCache(16<<20, tenant))
		if err != nil {
			t.Fatal(err)
		}
		defer sdk.Close()
		return misspellInGo(t, sdk.ForTenant(tenant))
	case "java":
		installJava(t)
		command = javaProgram("Misspell")
	}
	if _, err := exec.LookPath(command[0]); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}

	program := testexec.CommandContext(t.Context(), command[0], command[1:]...)
	program.Args = append(program.Args, server.URL, tenant)
	program.Stderr = t.Output()
	out, err := program.Output()
	if err != nil {
		t.Fatalf("%s client failed: %v\n%s", language, err, out)
	}
	return string(out)
}

// TestOnlyAMissingPolicyWarnsOfLostData makes the same typo in a tenant with a policy, and in an
// unknown tenant. The opt-out creates that tenant, as it would after a loss of data.
func TestOnlyAMissingPolicyWarnsOfLostData(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	reasons := map[string][]string{
		"default": {"UNKNOWN_PERMISSION", "UNCOVERED", "UNKNOWN_PERMISSION", "UNCOVERED"},
		"shop":    {"UNKNOWN_TENANT", "UNCOVERED", "UNKNOWN_PERMISSION", "UNCOVERED"},
	}

	languages := []string{"go", "go with a cache", "python", "javascript", "php", "java"}
	for _, language := range languages {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			server := consenttest.Start(t, rankingPolicy)
			for tenant, want := range reasons {
				lines := slices.Collect(strings.Lines(misspellIn(t, language, server, tenant)))
				if len(lines) != len(want) {
					t.Fatalf("errors in tenant %s = %q, want %q", tenant, lines, want)
				}

				for i, line := range lines {
					wantAdvice(t, line, want[i], tenant == "shop")
				}

				// The form's opt-out is recorded, but the permission that was meant stays allowed.
				formError := strings.TrimSpace(lines[len(lines)-1])
				if want := "opt-outs may not be in effect"; !strings.HasSuffix(formError, want) {
					t.Errorf("error = %q, want it to end in %q", formError, want)
				}
			}
		})
	}
}

func wantAdvice(t *testing.T, line, reason string, lacksPolicy bool) {
	t.Helper()
	isAboutSpelling := strings.Contains(line, "spelling") ||
		strings.Contains(line, "correct the name")
	if !strings.HasPrefix(line, reason+" ") || !isAboutSpelling {
		t.Errorf("error = %q, want %s with advice about spelling", line, reason)
	}
	for _, text := range []string{"may have lost its data", `tenant "shop"`} {
		if got := strings.Contains(line, text); got != lacksPolicy {
			t.Errorf("error %q contains %q = %t, want %t", line, text, got, lacksPolicy)
		}
	}
}
