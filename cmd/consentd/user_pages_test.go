package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
)

const userPagesPolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
  statistics: {bases: [consent]}
  recommendations: {bases: [consent, legitimate_interest], assessment: a, notice_at_collection: true}
`

// TestUserPages runs the commands of the pages whose examples need nothing but a server. No command
// may fail, and the output has to contain the given texts, in this order.
func TestUserPages(t *testing.T) {
	t.Parallel()
	examples := strings.NewReplacer(
		// watch runs until it is stopped.
		"-o ndjson", "-o ndjson >lines & until grep -qs current lines; do kill -0 $! || exit; "+
			"sleep 0.05; done; kill $!; wait $!; cat lines",
		"REVISION/POSITION", `"$(consentd record withdraw anna@example.com statistics -o json | `+
			`sed -n 's/.*"revision": "\(.*\)".*/\1/p')"`,
		`"2026-03-15 09:00"`, `"$STARTED"`, // the past begins with the policy
	)
	for page, wants := range map[string][]string{
		"cli.md":    {`"allowed": false`, `"cache_for"`, `"type":"answer"`, `"type":"current"`},
		"policy.md": {"marketing_without_consent", "PKE"},
		"events.md": {"ALLOW", "DENY WITHDRAWN", "DENY WITHDRAWN", "ALLOW"},
		"decisions.md": {
			"NO_CONSENT", "LEGITIMATE_INTEREST", "DENY PENDING", "ALLOW CONSENT", "DENY WITHDRAWN",
		},
		"ids.md":      {"APPLIED", "NO_CONSENT"},
		"requests.md": {"DENY newsletter/email", "customer-1001"},
	} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile("../../docs/" + page)
			if err != nil {
				t.Fatal(err)
			}
			addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", userPagesPolicy))
			program, folder := clitest.Plain.Command(t), t.TempDir()
			if err := os.Symlink(program.Path, filepath.Join(folder, "consentd")); err != nil {
				t.Fatal(err)
			}
			// Exit code 3 is a denial.
			script := "PATH=$PWD:$PATH\necho anna@example.com >subscribers.txt\n" +
				"trap '[ $? = 3 ] || exit 1' ERR\n" + examples.Replace(strings.Join(
				regexp.MustCompile("(?m)^    consentd .*\n").FindAllString(string(text), -1), ""))
			shell := exec.CommandContext(t.Context(), "bash", "-c", script+"true\n")
			shell.Dir, shell.Env = folder, append(slices.Clip(program.Env), "CONSENTD_ADDR="+addr,
				"STARTED="+time.Now().Format(time.RFC3339Nano))
			out, err := shell.CombinedOutput()
			if err != nil {
				t.Fatalf("%v:\n%s", err, out)
			}
			rest := string(out)
			for _, want := range wants {
				var found bool
				if _, rest, found = strings.Cut(rest, want); !found {
					t.Fatalf("%q is missing in\n%s", want, out)
				}
			}
		})
	}
}
