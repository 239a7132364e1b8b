package recordcmd

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// fakeSignals returns a fixed response to RecordSignal.
type fakeSignals struct {
	consentv1.UnimplementedRecordServiceServer
	request  *consentv1.RecordSignalRequest // most recent request
	recorded []*consentv1.RecordedSignal
	err      error
}

func (f *fakeSignals) RecordSignal(
	_ context.Context, r *consentv1.RecordSignalRequest,
) (*consentv1.RecordSignalResponse, error) {
	f.request = r
	return &consentv1.RecordSignalResponse{Revision: clitest.FakeRevision, Recorded: f.recorded},
		f.err
}

func startFakeSignals(t *testing.T, fake *fakeSignals) (addr string) {
	t.Helper()
	return clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s,
			fake)
	})
}

func TestRecordSignalOutput(t *testing.T) {
	t.Parallel()
	fake := &fakeSignals{recorded: []*consentv1.RecordedSignal{
		{
			Permission: "ads/web", Kind: consentv1.EventKind_EVENT_KIND_REFUSED,
			Effect: consentv1.Effect_EFFECT_APPLIED,
		},
		{
			Permission: "recommendations/web", Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Effect: consentv1.Effect_EFFECT_SUPERSEDED,
		},
	}}
	addr := startFakeSignals(t, fake)
	args := []string{"record", "signal", "anna", "--gpp", "D", "--gpp-sid", "2", "--addr", addr}
	got := clitest.Run(t, append(args, "--at", "2026-01-10T09:00:00Z")...)
	want := "PERMISSION           KIND     EFFECT      ANSWER\n" +
		"ads/web              REFUSED  APPLIED     -\n" +
		"recommendations/web  GRANTED  SUPERSEDED  -\n\nat revision " + clitest.FakeRevision + "\n"
	if diff := cmp.Diff(want, got.Stdout); diff != "" || got.Code != cli.ExitDone ||
		!strings.Contains(got.Stderr, "recommendations/web: the event has no effect") {
		t.Errorf("record signal = %+v, want success and a no-effect warning; stdout mismatch "+
			"(-want +got):\n%s", got, diff)
	}
	if at := cli.TimeCell(fake.request.GetOccurredAt()); at != "2026-01-10T09:00:00Z" ||
		fake.request.GetRequestId() == "" {
		t.Errorf("RecordSignal request = %v, want occurred_at 2026-01-10T09:00:00Z and a "+
			"request id", fake.request)
	}
	out := clitest.Decode[signalOutput](t, clitest.Run(t, append(args, "-o", "json")...).Stdout)
	if diff := cmp.Diff(signalOutput{Revision: clitest.FakeRevision, Recorded: []recordedSignal{
		{"ads/web", "REFUSED", "APPLIED", "", ""},
		{"recommendations/web", "GRANTED", "SUPERSEDED", "", ""},
	}}, out); diff != "" {
		t.Errorf("record signal output mismatch (-want +got):\n%s", diff)
	}
}

// TestRecordSignalFailures checks the messages after a write that failed, or may have failed.
func TestRecordSignalFailures(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, args string
		err        error
		code       int
		want       string
	}{
		{"no string", "", nil, cli.ExitUsage, "--tc-string, --gpp or --gpc"},
		{"tomorrow", "--tc-string C --at 2999-01-01", nil, cli.ExitUsage, "is in the future"},
		{"nothing in it", "--tc-string C", nil, cli.ExitDone,
			"neither an opt-out nor a valid consent"},
		{"a trial", "--tc-string C --dry-run", nil, cli.ExitDone,
			"nothing was written (--dry-run)"},
		{"an unknown method", "--tc-string C", status.Error(codes.Unimplemented, "unknown method"),
			cli.ExitFailed, "unknown method"},
		{"a lost reply", "--tc-string C", status.Error(codes.Internal, "broken"),
			cli.ExitFailed,
			"outcome of the write is unknown: retry the command with --request-id "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if status.Code(tt.err) == codes.Internal {
				testlong.Skip(t) // the command retries until its timeout
			}
			addr := startFakeSignals(t, &fakeSignals{err: tt.err})
			got := clitest.Run(t, append([]string{"record", "signal", "anna", "--addr", addr},
				strings.Fields(tt.args)...)...)
			if got.Code != tt.code || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("record signal %s = %+v, want exit code %d and %q",
					tt.args, got, tt.code, tt.want)
			}
		})
	}
}

// The TC strings are dated yesterday, so that any time on their date is in the past.
var (
	yesterday  = time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -1)
	allAgreed  = testtcf.AcceptAll(yesterday).String()
	allRefused = testtcf.RejectAll(yesterday).String()
)

// startAdvertiser starts a server with a policy whose purpose depends on consent strings.
func startAdvertiser(t *testing.T) (addr string) {
	t.Helper()
	addr = clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7]}
purposes:
  ads:
    bases: [consent]
    tcf: [1, 3, 4]
    gpc: objection
    channels: {web: }
`))
	return addr
}

// TestCheckWithSignals sends consent strings with checks, without recording them.
func TestCheckWithSignals(t *testing.T) {
	t.Parallel()
	addr := startAdvertiser(t)
	for _, tt := range []struct {
		flags  []string
		reason string
	}{
		{[]string{"--tc-string", allAgreed}, "CONSENT"},
		{[]string{"--tc-string", allRefused}, "SIGNAL_REFUSED"},
		{[]string{"--tc-string", allAgreed, "--gpc"}, "SIGNAL_OBJECTED"},
		{[]string{"--tc-string", allAgreed[:40]}, "SIGNAL_INVALID"},
		{nil, "NO_CONSENT"},
	} {
		for _, explain := range []string{"--explain=false", "--explain"} {
			args := []string{"check", "cookie-1", "ads/web", "-o", "json", explain}
			got := clitest.Ask(t, addr, append(args, tt.flags...)...)
			out := clitest.Decode[struct{ Decisions []struct{ Reason string } }](t, got.Stdout)
			if allowed := tt.reason == "CONSENT"; len(out.Decisions) != 1 ||
				out.Decisions[0].Reason != tt.reason || (got.Code == cli.ExitDone) != allowed {
				t.Errorf("check %q = %+v, want reason %s", tt.flags, got, tt.reason)
			}
		}
	}
}

// TestRecordSignal records an accept-all TC string followed by a reject-all TC string.
func TestRecordSignal(t *testing.T) {
	t.Parallel()
	addr := startAdvertiser(t)
	for _, tt := range []struct {
		text, kind, decision, reason string
		hour                         int
		code                         int
	}{
		{allAgreed, "GRANTED", "ALLOW", "CONSENT", 9, cli.ExitDone},
		{allRefused, "REFUSED", "DENY", "REFUSED", 10, cli.ExitDenied},
	} {
		at := yesterday.Add(time.Duration(tt.hour) * time.Hour).Format(time.RFC3339)
		record := clitest.Call{
			Args: []string{
				"record", "signal", "anna", "--tc-string", "-", "--at", at, "-o", "json",
			},
			Stdin: tt.text + "\n", Env: clitest.SettingsFor(t, addr),
		}
		got := record.Run(t)
		want := []recordedSignal{{"ads/web", tt.kind, "APPLIED", tt.decision, tt.reason}}
		if diff := cmp.Diff(want, clitest.Decode[signalOutput](t,
			got.Stdout).Recorded); diff != "" {
			t.Errorf("recorded signals mismatch (-want +got):\n%s\nstderr: %s", diff, got.Stderr)
		}
		got = clitest.Ask(t, addr, "check", "anna", "ads/web", "--fully-consistent")
		if got.Code != tt.code {
			t.Errorf("check after a %s signal = %+v, want exit code %d", tt.kind, got, tt.code)
		}
	}
}

// TestRecordSignalAfterSameDayRefusal records accept, reject and accept on the same day. The second
// accept doesn't override the refusal, and doesn't affect the purpose based on legitimate interest.
func TestRecordSignalAfterSameDayRefusal(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7]}
purposes:
  ads:
    bases: [consent]
    tcf: [1, 3, 4]
    channels: {web: }
  reports:
    bases: [legitimate_interest]
    assessment: LIA-2026-07
    notice_at_collection: true
    tcf: [7]
    channels: {web: }
`))
	for _, tt := range []struct{ name, text, says string }{
		{"yes", allAgreed, ""},
		{"no", allRefused, ""},
		{"yes again", allAgreed,
			"still applies to ads/web. Consent strings have a date but no time"},
		{"yes again", allAgreed,
			"still applies to reports/web, and the consent string doesn't override it"},
	} {
		got := clitest.Ask(t, addr, "record", "signal", "anna", "--tc-string", tt.text)
		if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, tt.says) ||
			tt.says == "" && got.Stderr != "" {
			t.Errorf("record signal (%s) = %+v, want success with warning %q",
				tt.name, got, tt.says)
		}
	}
}

// TestRecordObjectingSignals records Global Privacy Control and "do not sell".
func TestRecordObjectingSignals(t *testing.T) {
	t.Parallel()
	addr := startAdvertiser(t)

	for subject, flags := range map[string]string{
		"anna":  "--gpc",
		"berta": "--gpp " + testtcf.DoNotSell + " --gpp-sid 8",
		"cara":  "--gpp DBABEYA~YBABY.AhVQ.QA --gpp-sid 24",
	} {
		t.Run(flags, func(t *testing.T) {
			args := strings.Fields("record signal " + subject + " -o json " + flags)
			got := clitest.Ask(t, addr, args...)
			want := []recordedSignal{{"ads/web", "OBJECTED", "APPLIED", "DENY", "OBJECTED"}}
			diff := cmp.Diff(want, clitest.Decode[signalOutput](t, got.Stdout).Recorded)
			if diff != "" || got.Code != cli.ExitDone || got.Stderr != "" {
				t.Errorf("record signal = %+v, want success without warnings; signals mismatch "+
					"(-want +got):\n%s", got, diff)
			}

			// Each page view sends the signal again.
			for range 3 {
				clitest.Must(t, addr, args...)
			}
			history := clitest.Must(t, addr, "subject", "history", subject)
			if strings.Count(history, "OBJECTED") != 4 {
				t.Errorf("subject history = %q, want two copies each of 2 objections", history)
			}

			// A TC string can't revoke the objection.
			click := time.Now()
			clitest.Must(t, addr, "record", "signal", subject, "--tc-string",
				testtcf.AcceptAll(click).String(), "--at", click.Format(time.RFC3339Nano))
			got = clitest.Ask(t, addr, "check", subject, "ads/web", "--fully-consistent")
			if got.Code != cli.ExitDenied {
				t.Errorf("check after an objection and an accept-all TC string = %+v, want "+
					"ExitDenied", got)
			}
		})
	}
}

// TestUnreadableStringAdvisesObjection runs the command that the error prints.
func TestUnreadableStringAdvisesObjection(t *testing.T) {
	t.Parallel()
	addr := startAdvertiser(t)

	for subject, flags := range map[string]string{
		"anna":  "--gpp DBABEYA~YCABY.AhVQ.QA --gpp-sid 24",
		"berta": "--gpp DBABEYA~YBABY.AhVQ",
		"-17":   "--gpp garbage",
		"dora":  "--tc-string " + allRefused[:20],
	} {
		clitest.Must(t, addr, "record", "signal", "--tc-string", allAgreed, "--", subject)

		got := clitest.Ask(t, addr, strings.Fields("record signal "+flags+" -- "+subject)...)
		_, advice, isAdvised := strings.Cut(got.Stderr, "run: consentd ")
		if got.Code != cli.ExitUsage || !isAdvised || strings.Contains(got.Stderr, "treated as") {
			t.Fatalf("record signal %s = %+v, want an error with a command", flags, got)
		}
		command, _, _ := strings.Cut(advice, "\n")
		clitest.Must(t, addr, strings.Fields(command)...)

		if strings.HasPrefix(flags, "--gpp") { // a TC string never revokes "do not sell"
			click := time.Now()
			clitest.Must(t, addr, "record", "signal", "--at", click.Format(time.RFC3339Nano),
				"--tc-string", testtcf.AcceptAll(click).String(), "--", subject)
		}
		got = clitest.Ask(t, addr, "check", "--fully-consistent", "--", subject, "ads/web")
		if got.Code != cli.ExitDenied || !strings.Contains(got.Stdout, "OBJECTED") {
			t.Errorf("check after %q = %+v, want DENY OBJECTED", command, got)
		}
	}
}

// TestAdvisedObjectionKeepsItsTime backfills an unreadable string. With today's date, the objection
// would cancel every consent since.
func TestAdvisedObjectionKeepsItsTime(t *testing.T) {
	t.Parallel()
	const at = "--at 2025-03-03T08:30:00Z"
	got := clitest.Ask(t, startAdvertiser(t),
		strings.Fields("record signal anna --gpp garbage "+at)...)
	if !strings.Contains(got.Stderr, at) {
		t.Errorf("record signal %s = %+v, want a command with that time", at, got)
	}
}

// TestRecordIgnoredSignal records Global Privacy Control under a policy that doesn't set "gpc:
// objection".
func TestRecordIgnoredSignal(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
tcf: {vendor: 755, consent: [1, 3, 4]}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4]}
`))

	got := clitest.Ask(t, addr, "record", "signal", "anna", "--gpc")
	if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, "gpc: objection") {
		t.Errorf("record signal --gpc = %+v, want an error that mentions \"gpc: objection\"", got)
	}

	// An ignored GPC signal must not prevent the accompanying TC string's refusal from being
	// recorded.
	got = clitest.Ask(t, addr, "record", "signal", "anna", "--gpc", "--tc-string", allRefused,
		"-o", "json")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, "nothing was written for --gpc") {
		t.Errorf("record signal --gpc --tc-string = %+v, want success and a warning that --gpc "+
			"was ignored", got)
	}

	out := clitest.Decode[struct {
		Recorded []recordedSignal `json:"recorded"`
		Ignored  []string         `json:"ignored_signals"`
	}](t, got.Stdout)
	want := []recordedSignal{{"ads", "REFUSED", "APPLIED", "DENY", "REFUSED"}}
	if !cmp.Equal(want, out.Recorded) || !cmp.Equal([]string{"gpc"}, out.Ignored) {
		t.Errorf("record signal --gpc --tc-string = %s, want the refusal recorded and gpc ignored",
			got.Stdout)
	}
}
