package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestRetentionPage runs the commands of docs/retention.md against a server with old consents.
func TestRetentionPage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/retention.md"
	text, err := os.ReadFile("../../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	policy := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(string(text))[1]
	withoutKey := strings.Replace(policy, ", forget_after: 6mo", "", 1)

	program, folder := clitest.Plain.Command(t), t.TempDir()
	if err := os.Symlink(program.Path, filepath.Join(folder, "consentd")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(folder, "policy.yaml"), []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "before.yaml", withoutKey))

	run := func(commands string) string {
		t.Helper()
		shell := testexec.CommandContext(t.Context(), "bash", "-ec", "PATH=$PWD:$PATH\n"+commands)
		shell.Dir, shell.Env = folder, append(slices.Clip(program.Env), "CONSENTD_ADDR="+addr,
			"OLD="+time.Now().AddDate(-1, 0, 0).Format(time.RFC3339))
		out, err := shell.CombinedOutput()
		if err != nil {
			t.Fatalf("script %q failed: %v\n%s", commands, err, out)
		}
		return string(out)
	}
	reasonOf := func(id string) string { return run("consentd check " + id + " ads || true") }

	run(`consentd record grant expired ads --method banner --source www --proof c/1 --at $OLD
		consentd record refuse refused ads --at $OLD
		consentd record object objected --all --at $OLD
		consentd policy apply policy.yaml --tenant staging`)

	apply := pageBlocks(t, page, "--dry-run")[0]
	want := regexp.MustCompile("a line such as `(.*?)`").FindStringSubmatch(string(text))[1]
	out := run(apply)
	for _, want := range []string{want, "forget_after keeps 1 old id", "no longer covers"} {
		if !strings.Contains(out, want) {
			t.Errorf("policy apply output is missing %q:\n%s", want, out)
		}
	}

	testwait.For(t, "the deletion of both ids", func() bool {
		return strings.Count(reasonOf("expired")+reasonOf("refused"), "NO_CONSENT") >= 2
	})
	if out := reasonOf("objected"); !strings.Contains(out, "OBJECTED") {
		t.Errorf("check after the retention cleanup = %q, want OBJECTED", out)
	}

	run(pageBlocks(t, page, "--purge")[0])
	out = run("consentd check anna ads --tenant staging || true")
	if !strings.Contains(out, "UNKNOWN_TENANT") {
		t.Errorf("check after purging the tenant = %q, want UNKNOWN_TENANT", out)
	}
}
