package servecmd

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestHTTPDocs runs the commands of docs/http.md on a replica, and on a sidecar.
func TestHTTPDocs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip(err)
	}
	text, err := os.ReadFile("../../../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	// Commands are indented, and continue on the next line after a backslash, a pipe or a comma.
	command := regexp.MustCompile(`(?m)^    (?:curl|printf)(?:.*[\\|,]\n)*.*$`)
	commands := command.FindAllString(string(text), -1)
	wanted := []string{
		`"decision":"DECISION_`, `"opt_outs_recorded":true`, `"REASON_REFUSED"`,
		`"effects":["EFFECT_`,
		`"considered":{"also_known_as":1,"tc_string":false,"gpp":false,"gpc":true}`,
		`"status":{"code":0`,
	}
	if len(commands) != len(wanted) {
		t.Fatalf("the docs have %d commands, want %d: %q", len(commands), len(wanted), commands)
	}
	readyFile := filepath.Join(t.TempDir(), "ready")
	flags := []string{"--http-listen", "127.0.0.1:0", "--ready-file", readyFile}
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), flags...)
	for _, server := range []func(){
		func() {},
		func() { clitest.Plain.Sidecar(t, replica.Addr, flags...) },
	} {
		server()
		var ready daemon.ReadyOutput
		if text, err := os.ReadFile(readyFile); err != nil || json.Unmarshal(text, &ready) != nil {
			t.Fatalf("failed to read or parse the ready file: %v; contents: %s", err, text)
		}
		for i, line := range commands {
			got := runShell(t, strings.ReplaceAll(line, "127.0.0.1:7436", ready.HTTPListen))
			if !strings.Contains(strings.ReplaceAll(got, " ", ""), wanted[i]) {
				t.Errorf("output of %q = %s, want it to contain %s", line, got, wanted[i])
			}
		}
	}
	replica.Stop(t)
}

func runShell(t *testing.T, command string) string {
	t.Helper()
	out, err := testexec.CommandContext(context.Background(), "sh", "-c", command).CombinedOutput()
	if err != nil {
		t.Fatalf("command %q failed: %v\n%s", command, err, out)
	}
	return string(out)
}

// TestHTTPFlags checks that invalid HTTP flags are rejected before the server starts.
func TestHTTPFlags(t *testing.T) {
	for _, tt := range []struct {
		want  string
		flags []string
	}{
		{"requires --http-listen", []string{"--http-allow-origin", "https://a.example"}},
		{"use host:port", []string{"--http-listen", "nowhere"}},
		{"invalid site", []string{"--http-listen", "127.0.0.1:0", "--http-allow-origin", "*"}},
		{"other machines", []string{"--http-listen", "192.0.2.1:7436"}},
	} {
		args := append([]string{"serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--listen",
			"127.0.0.1:0", "--ops-listen", "127.0.0.1:0"}, tt.flags...)
		if got := clitest.Run(t, args...); got.Code != cli.ExitUsage ||
			!strings.Contains(got.Stderr, tt.want) {
			t.Errorf("serve %v = %+v, want a usage error containing %q", tt.flags, got, tt.want)
		}
	}
}
