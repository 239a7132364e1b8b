package servecmd

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestServeDev starts the dev server the way a non-Go test suite would.
func TestServeDev(t *testing.T) {
	t.Parallel()
	cmd := clitest.Plain.Command(t, "serve", "--dev", "-o", "json")
	cmd.Dir = t.TempDir()
	// --dev must ignore these settings, which are meant for a real replica.
	cmd.Env = append(cmd.Env, "CONSENTD_DATA_DIR=data", "CONSENTD_LISTEN=unix:///nowhere/s.sock",
		"CONSENTD_RAFT_LISTEN=127.0.0.1:0", "CONSENTD_CALLERS=callers.yaml")
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	ready := clitest.Decode[daemon.ReadyOutput](t, line)
	if ready.PID != cmd.Process.Pid {
		t.Errorf("ready output = %+v, want PID %d", ready, cmd.Process.Pid)
	}
	clitest.Must(t, ready.Listen[0], "record", "grant", "anna", "newsletter/email",
		"--notice-version", "1", "--method", "web_form", "--source", "shop", "--proof", "1")
	clitest.Must(t, ready.Listen[0], "check", "anna", "newsletter/email")
	reply, err := http.Get("http://" + ready.HTTPListen + "/healthz")
	if err != nil {
		t.Fatal(err)
	}
	if reply.Body.Close(); reply.StatusCode != http.StatusOK {
		t.Errorf("GET /healthz = %s, want 200 OK", reply.Status)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(cmd.Dir); err != nil || len(left) > 0 {
		t.Errorf("ReadDir(working directory) after shutdown = %v, %v, want no files", left, err)
	}
}

func TestServeDevKeepsNoData(t *testing.T) {
	t.Parallel()
	got := clitest.Run(t, "serve", "--dev", "--data-dir", "data")
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "combined with --data-dir") {
		t.Errorf("serve --dev --data-dir = %+v, want a usage error about --data-dir", got)
	}
}

// TestServeDevCommands runs the example commands that the dev server prints at startup.
func TestServeDevCommands(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip(err)
	}
	cmd := clitest.Plain.Command(t, "serve", "--dev")
	dir := clitest.ShortDir(t)
	if err := os.Symlink(cmd.Path, filepath.Join(dir, "consentd")); err != nil {
		t.Fatal(err)
	}
	shell := testexec.CommandContext(t.Context(), "bash", "-c", `
		trap 'kill $!; wait' EXIT
		PATH=$PWD:$PATH
		consentd serve --dev > text &
		until grep -q curl text; do sleep 0.05; done
		grep '^  ' text | bash`)
	shell.Dir, shell.Env, shell.WaitDelay = dir, cmd.Env, clitest.Timeout
	out, err := shell.CombinedOutput()
	for _, want := range []string{"NO_CONSENT", "APPLIED", "ALLOW newsletter/email", `"allowed":true`} {
		if !strings.Contains(string(out), want) {
			t.Errorf("output of the example commands (error %v) is missing %q:\n%s", err, want, out)
		}
	}
}
