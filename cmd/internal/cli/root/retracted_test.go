package root

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testtcf"
)

// These tests retract an opt-out, resend it, and follow the advice of each command that writes.

const rankingPolicy = `
tcf: {vendor: 755, consent: [1], interest: [2]}
purposes:
  ranking:
    {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
     profiling_for_marketing: true, gpc: objection, tcf: [2], channels: {web: }}
`

func startRanking(t *testing.T) (addr string) {
	t.Helper()
	return clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", rankingPolicy))
}

// retractBlocking retracts all of an id's events, except its valid consents.
func retractBlocking(t *testing.T, addr, id string) {
	t.Helper()
	ids := clitest.WriteFile(t, "ids.txt", id+"\n")
	var wrong strings.Builder
	for line := range strings.Lines(clitest.Must(t, addr, "subject", "history", "--ids", ids)) {
		if !strings.Contains(line, "forms/valid") {
			wrong.WriteString(line)
		}
	}
	clitest.Must(t, addr, "record", "retract", "--reason", "bad deploy", "--author", "ops", "--yes",
		"--events", clitest.WriteFile(t, "wrong.ndjson", wrong.String()))
}

// answerFor returns the decision and the reason for an id.
func answerFor(t *testing.T, addr, id string) string {
	t.Helper()
	got := clitest.Ask(t, addr, "check", "--fully-consistent", "-o", "json", "--", id, "ranking/web")
	out := clitest.Decode[struct {
		Decisions []struct{ Decision, Reason string }
	}](t, got.Stdout)
	return out.Decisions[0].Decision + " " + out.Decisions[0].Reason
}

// stderrOf runs a command that has to succeed, and returns its standard error.
func stderrOf(t *testing.T, addr, command, stdin string) string {
	t.Helper()
	call := clitest.Call{
		Args: strings.Fields(command), Stdin: stdin, Env: clitest.SettingsFor(t, addr),
	}
	got := call.Run(t)
	if got.Code != cli.ExitDone {
		t.Fatalf("consentd %s = %+v, want success", command, got)
	}
	return got.Stderr
}

var advisedCommand = regexp.MustCompile(`equals a retracted event.* run: consentd (.*)`)

func TestAdvisedCommandReplacesRetractedOptOut(t *testing.T) {
	t.Parallel()
	yesterday := testtcf.Day(time.Now().AddDate(0, 0, -1))
	at := yesterday.Add(9*time.Hour + 250*time.Millisecond).Format(time.RFC3339Nano)
	event := func(fields string) string {
		return `{"subject": "anna", "occurred_at": "` + at + `", ` + fields + "}\n"
	}
	const list = "import FILE --permission ranking/web"

	for name, tt := range map[string]struct{ command, file, advised string }{
		"dated list":   {list, "id,withdrawn_at\nanna," + at + "\n", "withdraw anna ranking/web"},
		"undated list": {list + " --all-rows withdrawn", "id\nanna\n", "withdraw anna ranking/web"},
		"table": {
			"import-table FILE --id id --answer ok=ranking/web --chosen-at at " +
				"--method app --source settings --proof exports/1",
			"id,ok,at\nanna,false," + at + "\n", "withdraw anna ranking/web --at " + at,
		},
		"refusal": {"import FILE", event(`"kind": "REFUSED", "scope": {"purposes": ["ranking"]}`),
			"withdraw anna purposes=ranking"},
		"objection": {"import FILE",
			event(`"kind": "OBJECTED", "objection": "PROFILING", "scope": {"channels": ["web"]}`),
			"object anna channels=web objection=profiling"},
		"suppression":  {"import FILE", event(`"kind": "SUPPRESSED"`), "suppress anna"},
		"restriction":  {"import FILE", event(`"kind": "RESTRICTED"`), "restrict anna"},
		"erasure":      {"import FILE", event(`"kind": "ERASED"`), "erase anna"},
		"bounce":       {"import FILE", event(`"kind": "UNDELIVERABLE"`), "undeliverable anna"},
		"invalidation": {"import FILE", event(`"kind": "INVALIDATED"`), "invalidate anna"},
		"invalid consent": {"import FILE",
			event(`"kind": "GRANTED", "scope": {"permissions": ["ranking/web"]}, ` +
				`"evidence": {"method": "PRE_TICKED", "reference": "forms/1"}`),
			"grant anna ranking/web"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startRanking(t)
			command := strings.Replace(tt.command, "FILE", clitest.WriteFile(t, "list", tt.file), 1)
			send := func() string { return stderrOf(t, addr, command, tt.file) }

			send()
			want := strings.Replace(answerFor(t, addr, "anna"), "REFUSED", "WITHDRAWN", 1)
			retractBlocking(t, addr, "anna")

			replay := clitest.Call{
				Args: strings.Fields(command), Stdin: tt.file, Env: clitest.SettingsFor(t, addr),
			}.Run(t)
			if replay.Code == cli.ExitDone {
				t.Errorf("replay = %+v, want a failure", replay)
			}
			stderr := replay.Stderr
			advice := advisedCommand.FindAllStringSubmatch(stderr, -1)
			if len(advice) != 1 || !strings.HasPrefix(advice[0][1], "record "+tt.advised) {
				t.Fatalf("replay printed %q, want one command record %s", stderr, tt.advised)
			}
			if strings.Contains(stderr, "a later event") {
				t.Errorf("replay printed %q, want no blame on a later event", stderr)
			}

			stderrOf(t, addr, advice[0][1], "")
			if got := answerFor(t, addr, "anna"); got != want {
				t.Errorf("answer after %s = %s, want %s", advice[0][1], got, want)
			}
			if stderr := send(); advisedCommand.MatchString(stderr) {
				t.Errorf("replay after the advice printed %q, want no warning", stderr)
			}
		})
	}
}

// Unlike a file, a write, signal or stream records a retracted opt-out again.
func TestResentOptOutReplacesRetractedOne(t *testing.T) {
	t.Parallel()
	yesterday := testtcf.Day(time.Now().AddDate(0, 0, -1))
	at := yesterday.Add(9 * time.Hour).Format(time.RFC3339)
	rejection := testtcf.RejectAll(yesterday).String()
	line := `{"subject": "anna", "occurred_at": "` + at + `", "kind": "WITHDRAWN"}` + "\n"

	for name, command := range map[string]string{
		"withdrawal":               "record withdraw anna ranking/web --at " + at,
		"objection":                "record object anna --all --at " + at,
		"stream":                   "import - --follow",
		"GPC":                      "record signal anna --gpc --at " + at,
		"TC string":                "record signal anna --tc-string " + rejection + " --at " + at,
		"TC string without a time": "record signal anna --tc-string " + rejection,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startRanking(t)
			stderrOf(t, addr, command, line)
			retractBlocking(t, addr, "anna")

			if got := stderrOf(t, addr, command, line); strings.Contains(got, "retracted") {
				t.Errorf("replay printed %q, want no warning", got)
			}
			if got := answerFor(t, addr, "anna"); !strings.HasPrefix(got, "DENY") {
				t.Errorf("answer after the replay = %s, want DENY", got)
			}
		})
	}
}

func TestNewSourceReplacesRetractedErasure(t *testing.T) {
	t.Parallel()
	addr := startRanking(t)
	erase := "record erase anna --at " + time.Now().Add(-time.Hour).Format(time.RFC3339)
	stderrOf(t, addr, erase, "")
	retractBlocking(t, addr, "anna")

	for _, flags := range []string{" --dry-run", ""} {
		const advice = "run the command again with the same --at and a new --source"
		got := clitest.Ask(t, addr, strings.Fields(erase+flags)...)
		if got.Code != cli.ExitUncovered || !strings.Contains(got.Stderr, advice) {
			t.Errorf("replay%s = %+v, want exit code 4 and %q", flags, got, advice)
		}
	}

	if got := stderrOf(t, addr, erase+" --source support", ""); strings.Contains(got, "retracted") {
		t.Errorf("command with a new source printed %q, want no warning", got)
	}
	if got := answerFor(t, addr, "anna"); !strings.HasPrefix(got, "DENY") {
		t.Errorf("answer after a new source = %s, want DENY", got)
	}
}

// A click on a banner revokes a person's own objection, but not the objection of a signal.
func TestResentSignalSurvivesALaterTCString(t *testing.T) {
	t.Parallel()
	const policy = `
tcf: {vendor: 755, consent: [1, 3, 4]}
purposes:
  ranking:
    {bases: [consent], profiling_for_marketing: true, gpc: objection, tcf: [1, 3, 4],
     channels: {web: }}
`
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy))
	yesterday := testtcf.Day(time.Now().AddDate(0, 0, -1))
	at := func(sinceMidnight time.Duration) string {
		return " --at " + yesterday.Add(sinceMidnight).Format(time.RFC3339)
	}

	signal := "record signal anna --gpc" + at(9*time.Hour)
	stderrOf(t, addr, signal, "")
	retractBlocking(t, addr, "anna")
	stderrOf(t, addr, signal, "")

	acceptance := testtcf.AcceptAll(yesterday).String()
	stderrOf(t, addr, "record signal anna --tc-string "+acceptance+at(10*time.Hour), "")
	if got, want := answerFor(t, addr, "anna"), "DENY OBJECTED_MARKETING"; got != want {
		t.Errorf("answer after a later TC string = %s, want %s", got, want)
	}
}
