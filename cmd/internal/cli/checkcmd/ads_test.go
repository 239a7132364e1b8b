package checkcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testtcf"
)

// zeros is the advertising id of a phone whose owner has switched tracking off.
const zeros = "00000000-0000-0000-0000-000000000000"

// TestCheckWithoutID checks the error for a missing id. An empty variable in a script shifts the
// permission into the id's position.
func TestCheckWithoutID(t *testing.T) {
	t.Parallel()
	got := clitest.Ask(t, clitest.StartShop(t), "check", "recommendations/web")
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "missing person id") {
		t.Errorf("check without an id = %+v, want a usage error with \"missing person id\"", got)
	}
}

// TestCheckNamesIgnoredSignals checks that a signal is reported as ignored if the policy doesn't
// configure it for the permission.
func TestCheckNamesIgnoredSignals(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	accepts := "--tc-string " + testtcf.AcceptAll(time.Now()).String()
	rejects := "--tc-string " + testtcf.RejectAll(time.Now()).String()

	for _, tt := range []struct {
		name, question string
		ignored        []string
		message        string
	}{
		{"no signal", "newsletter/phone", nil, ""},
		{"GPC with its key", "recommendations/web --gpc", nil, ""},
		{"refused device", "recommendations/web " + rejects, nil, ""},
		{
			"GPC", "newsletter/phone --gpc", []string{"gpc"},
			"newsletter/phone ignores --gpc: the policy doesn't set gpc: objection\n",
		},
		{
			"consent without tcf", "recommendations/web " + accepts, []string{"tc_string"},
			"recommendations/web ignores --tc-string: the policy doesn't set tcf\n",
		},
		{
			"two signals", "newsletter/phone --gpc " + rejects, []string{"tc_string", "gpc"},
			"ignores --tc-string, --gpc: the policy doesn't set tcf and gpc: objection\n",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"check", clitest.Subject}, strings.Fields(tt.question)...)

			got := clitest.Ask(t, addr, args...)
			hasMessage := strings.Contains(got.Stderr, " ignores ")
			if hasMessage != (tt.message != "") || !strings.Contains(got.Stderr, tt.message) {
				t.Errorf("check %s = %+v, want ignored-signal warning %q",
					tt.question, got, tt.message)
			}

			for _, explain := range []string{"--explain=false", "--explain"} {
				got = clitest.Ask(t, addr, append(args, explain, "-o", "json")...)
				out := clitest.Decode[struct {
					Decisions []struct {
						Ignored []string `json:"ignored_signals"`
					}
				}](t, got.Stdout)
				if diff := cmp.Diff(tt.ignored, out.Decisions[0].Ignored); diff != "" {
					t.Errorf("check %s: ignored_signals mismatch (-want +got):\n%s", explain, diff)
				}
			}
		})
	}
}

// TestCheckSkipsAdvertisingIDOfZeros checks that an all-zero advertising id is skipped, that the
// remaining ids still apply, and that other placeholders are rejected.
func TestCheckSkipsAdvertisingIDOfZeros(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "object", "cookie-1", "--all")

	for _, tt := range []struct {
		name, ids string
		code      int
	}{
		{"further id", clitest.Subject + " --also " + zeros, cli.ExitDone},
		{"with a prefix", clitest.Subject + " --also idfa:" + zeros, cli.ExitDone},
		{"beside an opt-out", clitest.Subject + " --also " + zeros + " --also cookie-1",
			cli.ExitDenied},
		{"only id", zeros, cli.ExitUsage},
		{"another placeholder", clitest.Subject + " --also undefined", cli.ExitUsage},
	} {
		for _, explain := range []string{"--explain=false", "--explain"} {
			args := strings.Fields("check " + tt.ids + " newsletter/phone " + explain)
			if got := clitest.Ask(t, addr, args...); got.Code != tt.code {
				t.Errorf("%s: check %s = %+v, want exit code %d", tt.name, explain, got, tt.code)
			}
		}
	}
}

func TestSegmentSkipsAdvertisingIDOfZeros(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for _, customer := range []string{"1001", "1002"} {
		clitest.Must(t, addr, "record", "set", customer, "relationship=customer")
	}
	clitest.Must(t, addr, "record", "object", "cookie-2", "--all")

	users := clitest.WriteFile(t, "users.csv",
		"customer,idfa,cookie\n1001,"+zeros+",cookie-1\n1002,"+zeros+",cookie-2\n")
	got := clitest.Ask(t, addr, "segment", "newsletter/post", "--in", users, "--column", "customer",
		"--also-column", "idfa", "--also-column", "cookie")

	if got.Code != cli.ExitDone || got.Stdout != "1001\n" ||
		!strings.Contains(got.Stderr, "1 allowed, 1 denied") {
		t.Errorf("segment = %+v, want success with 1001 allowed and 1 id denied", got)
	}
}
