package clients_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// resenders are programs that do what resendInGo does. Their arguments are the server's URL, the
// form's source, and the time of the erasure.
var resenders = map[string][]string{
	"python": {runners["python"][0], "-B", "-c", `
import sys
from datetime import datetime
sys.path.insert(0, "python")
from consentd import Consentd
with Consentd(sys.argv[1], write_timeout=30) as consentd:
    consentd.record_form(
        "anna", {"ranking": False}, reference="forms/1", source=sys.argv[2], method="web_form",
        submitted_at=datetime.fromisoformat("2026-01-10T09:00:00+00:00"))
    consentd.erase_at(datetime.fromisoformat(sys.argv[3].replace("Z", "+00:00")), "ben")`},
	"javascript": {"node", "-e", `
const { Consentd } = require('./javascript/consentd.js');
const [url, source, erasedAt] = process.argv.slice(1);
const consentd = new Consentd(url, { writeTimeout: 30000 });
const submittedAt = new Date('2026-01-10T09:00:00Z');
(async () => {
  await consentd.recordForm(
    'anna', { ranking: false }, { reference: 'forms/1', source, method: 'web_form', submittedAt });
  await consentd.eraseAt(new Date(erasedAt), 'ben');
  await consentd.close();
})();`},
	"php": {"php", "-r", `
spl_autoload_register(
    fn (string $name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
$consentd = new Consentd\Consentd($argv[1], writeTimeout: 30);
$consentd->recordForm('anna', ['ranking' => false], 'forms/1', $argv[2], 'web_form',
    new DateTimeImmutable('2026-01-10T09:00:00Z'));
$consentd->eraseAt(new DateTimeImmutable($argv[3]), 'ben');`},
}

const rankingPolicy = `purposes:
  ranking:
    {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
     profiling_for_marketing: true, gpc: objection}`

var submittedAt = time.Date(2026, 1, 10, 9, 0, 0, 0, time.UTC)

// resendInGo records a form with anna's opt-out, erases ben, and returns the client's log.
func resendInGo(
	t *testing.T, server *consenttest.Server, source string, erasedAt time.Time,
) string {
	t.Helper()
	log := new(logtest.Recorder)
	sdk, err := client.Dial(t.Context(), server.Addr, client.WithLogger(log.Logger()))
	if err != nil {
		t.Fatal(err)
	}
	defer sdk.Close()

	err = sdk.RecordForm(t.Context(), client.Form{
		Subject: "anna", Choices: map[string]bool{"ranking": false}, Reference: "forms/1",
		Source: source, Method: "web_form", SubmittedAt: submittedAt,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := sdk.EraseAt(t.Context(), erasedAt, "ben"); err != nil {
		t.Fatal(err)
	}
	return strings.Join(log.Warnings(), "\n")
}

// resendIn is resendInGo for any language.
func resendIn(
	t *testing.T, language string, server *consenttest.Server, source string, erasedAt time.Time,
) string {
	t.Helper()
	command := resenders[language]
	switch language {
	case "go":
		return resendInGo(t, server, source, erasedAt)
	case "java":
		installJava(t)
		command = javaProgram("Resend")
	}
	if _, err := exec.LookPath(command[0]); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}

	program := testexec.CommandContext(t.Context(), command[0], command[1:]...)
	program.Args = append(program.Args, server.URL, source, erasedAt.UTC().Format(time.RFC3339))
	out, err := program.CombinedOutput()
	if err != nil {
		t.Fatalf("%s client failed: %v\n%s", language, err, out)
	}
	return string(out)
}

// retractAll retracts every event of an id.
func retractAll(t *testing.T, server *consenttest.Server, subject string) {
	t.Helper()
	history, err := consentv1.NewRecordServiceClient(server.Conn()).ListEvents(t.Context(),
		&consentv1.ListEventsRequest{Subject: subject})
	if err != nil {
		t.Fatal(err)
	}

	request := &consentv1.WriteEventsRequest{}
	for _, e := range history.GetEvents() {
		request.Events = append(request.Events, &consentv1.Event{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
			Retraction: &consentv1.Retraction{
				Revision: e.GetRevision(), Position: e.Position, Reason: "mistake", Author: "desk",
			},
		})
	}
	if _, err := server.Write(t.Context(), request); err != nil {
		t.Fatal(err)
	}
}

// wantRanking checks whether each id is allowed.
func wantRanking(t *testing.T, server *consenttest.Server, isAllowed bool, subjects ...string) {
	t.Helper()
	for _, subject := range subjects {
		answer, err := server.Check(t.Context(), client.Question{
			Subject: subject, Permission: "ranking", Consistency: consent.Consistency{Full: true},
		})
		if err != nil || answer.Allowed != isAllowed {
			t.Errorf("Check(%s) = %+v, %v, want allowed %t", subject, answer, err, isAllowed)
		}
	}
}

// TestResentRetractedEvents resends a retracted opt-out and a retracted erasure with each client.
// The opt-out applies again. The erasure doesn't, until the test follows the advice in the log.
func TestResentRetractedEvents(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	for _, language := range []string{"go", "python", "javascript", "php", "java"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			server := consenttest.Start(t, rankingPolicy)
			resendInGo(t, server, "settings", submittedAt)
			retractAll(t, server, "anna")
			retractAll(t, server, "ben")

			log := resendIn(t, language, server, "settings", submittedAt)
			const advice = "erase the id again with the current time"
			if !strings.Contains(log, advice) || strings.Contains(log, "new source") {
				t.Errorf("log of the replay = %q, want only %q", log, advice)
			}
			wantRanking(t, server, false, "anna")
			wantRanking(t, server, true, "ben")

			if log := resendIn(t, language, server, "settings-2", time.Now()); log != "" {
				t.Errorf("log after following the advice = %q, want none", log)
			}
			wantRanking(t, server, false, "anna", "ben")
		})
	}
}
