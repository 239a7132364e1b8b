package clustercmd

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// moveKey runs the two commands in a message as printed.
func moveKey(t *testing.T, message string) {
	t.Helper()
	commands := regexp.MustCompile(`(?m)^  \S.*\n`).FindAllString(message, -1)
	if len(commands) != 2 {
		t.Fatalf("found %d commands, want 2 in:\n%s", len(commands), message)
	}

	script := strings.Join(commands, "")
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("sh -ec %q = %v, want success; output:\n%s", script, err, out)
	}
}

// wantKeyWarning takes a backup to a file and to standard output, and returns the warning.
func wantKeyWarning(t *testing.T, source ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup")
	toFile := clitest.Run(t, append([]string{"cluster", "backup", file}, source...)...)
	_, warning, hasWarning := strings.Cut(toFile.Stderr, "the pseudonym key is in the data")
	if toFile.Code != cli.ExitFailed || !hasWarning {
		t.Fatalf("cluster backup FILE %s = %+v, want exit code 1 and a warning", source, toFile)
	}

	piped := clitest.Run(t, append([]string{"cluster", "backup", "-"}, source...)...)
	if piped.Code != cli.ExitDone || !strings.Contains(piped.Stderr, warning) {
		t.Errorf("cluster backup - %s = %d, %q, want exit code 0 and the same warning",
			source, piped.Code, piped.Stderr)
	}

	for _, backup := range []string{file, clitest.WriteFile(t, "piped", piped.Stdout)} {
		if got := clitest.Run(t, "cluster", "inspect", backup); got.Code != cli.ExitDone {
			t.Errorf("cluster inspect %s = %+v, want an intact backup", backup, got)
		}
	}
	return warning
}

func TestBackupWithTheKeyInTheDataDirectory(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "Anna's $data")
	replica := clitest.Plain.Replica(t, data)
	clitest.Must(t, replica.Addr, "record", "withdraw", "anna", "newsletter/email")
	replica.Stop(t)
	wantKeyWarning(t, "--data-dir", data)

	replica = clitest.Plain.Replica(t, data)
	wantKeyWarning(t, "--addr", clitest.Plain.Sidecar(t, replica.Addr).Addr)
	moveKey(t, wantKeyWarning(t, "--addr", replica.Addr))

	// The running replica notices the move.
	backup := filepath.Join(t.TempDir(), "backup")
	got := clitest.Run(t, "cluster", "backup", backup, "--addr", replica.Addr)
	if got.Code != cli.ExitDone || got.Stderr != "" {
		t.Fatalf("cluster backup after the move = %+v, want success without a warning", got)
	}
	replica.Stop(t)

	if err := os.RemoveAll(data); err != nil {
		t.Fatal(err)
	}
	got = clitest.Run(t, "serve", "--data-dir", data, "--policy", clitest.ShopPolicy,
		"--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "may be lost") {
		t.Fatalf("serve without the data and the link = %+v, want an error", got)
	}

	addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	clitest.Plain.Start(t, addr, "serve", "--listen", addr, "--ops-listen", "127.0.0.1:0",
		"--data-dir", data, "--pseudonym-key-file", data+"-pseudonym.key").WaitReady(t)
	clitest.Must(t, addr, "cluster", "restore", backup)
	clitest.CheckWithdrawn(t, addr, []string{"anna"})
}

func TestScheduledBackupsRequireASeparateKey(t *testing.T) {
	t.Parallel()
	data, backups := filepath.Join(t.TempDir(), "data"), t.TempDir()
	refusal := func() string {
		got := clitest.Run(t, "serve", "--data-dir", data, "--backup-to", backups,
			"--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0")
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "--pseudonym-key-file") {
			t.Fatalf("serve --backup-to = %+v, want a usage error about the key", got)
		}
		return got.Stderr
	}

	refusal()
	if _, err := os.Stat(data); err == nil {
		t.Error("a refused first start created the data directory, want no change")
	}

	clitest.Plain.Replica(t, data).Stop(t)
	moveKey(t, refusal())
	clitest.Plain.Replica(t, data, "--backup-to", backups).Stop(t)
}
