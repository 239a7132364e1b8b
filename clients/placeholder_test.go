package clients_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// placeholderSenders are programs that do what optOutInGo does. Their argument is the server's URL.
var placeholderSenders = map[string][]string{
	"python": {runners["python"][0], "-B", "-c", `
import sys
sys.path.insert(0, "python")
from consentd import Consentd, ConsentdError
def report(call, *args):
    try:
        call(*args)
        print("recorded")
    except ConsentdError as error:
        print(error.reason, str("placeholder" in str(error)).lower())
with Consentd(sys.argv[1], write_timeout=30) as consentd:
    report(consentd.withdraw, "anna", "ranking")
    report(consentd.withdraw, "customer-undefined", "ranking")
    report(consentd.erase, "ben", "customer-null")`},
	"javascript": {"node", "-e", `
const { Consentd } = require('./javascript/consentd.js');
const consentd = new Consentd(process.argv[1], { writeTimeout: 30000 });
const report = (call) => call.then(
  () => console.log('recorded'),
  (error) => console.log(error.reason + ' ' + error.message.includes('placeholder')));
(async () => {
  await report(consentd.withdraw('anna', 'ranking'));
  await report(consentd.withdraw('customer-undefined', 'ranking'));
  await report(consentd.erase('ben', 'customer-null'));
  await consentd.close();
})();`},
	"php": {"php", "-r", `
spl_autoload_register(
    fn (string $name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
function report(callable $call): void {
    try {
        $call();
        echo "recorded\n";
    } catch (Consentd\ConsentdError $e) {
        echo $e->reason, ' ', json_encode(str_contains($e->getMessage(), 'placeholder')), "\n";
    }
}
$consentd = new Consentd\Consentd($argv[1], writeTimeout: 30);
report(fn () => $consentd->withdraw('anna', 'ranking'));
report(fn () => $consentd->withdraw('customer-undefined', 'ranking'));
report(fn () => $consentd->erase('ben', 'customer-null'));`},
}

// optOutInGo withdraws for anna and for a placeholder, and erases ben together with a placeholder.
// It returns a line for each call: "recorded", or the error's reason and whether its message names
// the cause.
func optOutInGo(t *testing.T, server *consenttest.Server) string {
	t.Helper()
	var out strings.Builder
	for _, err := range []error{
		server.Withdraw(t.Context(), "anna", "ranking"),
		server.Withdraw(t.Context(), "customer-undefined", "ranking"),
		server.Erase(t.Context(), "ben", "customer-null"),
	} {
		switch {
		case err == nil:
			fmt.Fprintln(&out, "recorded")
		case errors.Is(err, apierrors.ErrUncovered):
			fmt.Fprintln(&out, "UNCOVERED", strings.Contains(err.Error(), "placeholder"))
		default:
			t.Fatal(err)
		}
	}
	return out.String()
}

// optOutIn is optOutInGo for any language.
func optOutIn(t *testing.T, language string, server *consenttest.Server) string {
	t.Helper()
	command := placeholderSenders[language]
	switch language {
	case "go":
		return optOutInGo(t, server)
	case "java":
		installJava(t)
		command = javaProgram("Placeholder")
	}
	if _, err := exec.LookPath(command[0]); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}

	program := testexec.CommandContext(t.Context(), command[0], command[1:]...)
	program.Args = append(program.Args, server.URL)
	var log strings.Builder
	program.Stderr = &log
	out, err := program.Output()
	if err != nil {
		t.Fatalf("%s client failed: %v\n%s%s", language, err, out, &log)
	}
	return string(out)
}

// TestOptOutOfPlaceholderFails checks that each client fails without a retry, and that the rest of
// the write is recorded.
func TestOptOutOfPlaceholderFails(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	for _, language := range []string{"go", "python", "javascript", "php", "java"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			server := consenttest.Start(t, rankingPolicy)

			const want = "recorded\nUNCOVERED true\nUNCOVERED true\n"
			if got := optOutIn(t, language, server); got != want {
				t.Errorf("results = %q, want %q", got, want)
			}
			wantRanking(t, server, false, "anna", "ben")

			history, err := consentv1.NewRecordServiceClient(server.Conn()).ListEvents(t.Context(),
				&consentv1.ListEventsRequest{Subject: "customer-undefined"})
			if err != nil || len(history.GetEvents()) != 1 {
				t.Errorf("history of the placeholder = %v, %v, want one event", history, err)
			}
		})
	}
}
