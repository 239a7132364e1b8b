package clustercmd

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestForceNewCluster backs up a stopped replica and creates a new cluster from its data.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	data, backup := filepath.Join(dir, "data"), filepath.Join(dir, "last.backup")
	key := clitest.SeparateKey(t)
	p := clitest.Plain.Replica(t, data, key)
	clitest.GrantSubject(t, p.Addr, "anna")
	if got := clitest.Run(
		t, "cluster", "backup", backup, "--data-dir", data,
	); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "stop the other consentd") {
		t.Errorf("offline backup of a running replica = %+v, want a \"stop the other "+
			"consentd\" error", got)
	}
	p.Stop(t)

	got := clitest.Run(t, "cluster", "backup", backup, "--data-dir", data)
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, "is intact: 1 id,") ||
		!strings.Contains(got.Stderr, "up to index") ||
		!strings.Contains(got.Stderr, "No writes are missing") {
		t.Fatalf("offline backup = %+v, want an intact backup of 1 id with no missing writes", got)
	}
	contents, err := os.ReadFile(backup)
	if err != nil || bytes.HasPrefix(contents, []byte("consentd backup")) {
		t.Errorf("ReadFile(backup) = %q..., %v, want compressed data",
			contents[:min(len(contents), 20)], err)
	}
	if got := clitest.Run(t, "cluster", "inspect", backup); got.Code != cli.ExitDone ||
		!strings.Contains(got.Stdout, "1 id,") {
		t.Errorf("cluster inspect = %+v, want success with 1 id", got)
	}
	if got := clitest.Run(t, "cluster", "force-new", "--data-dir",
		data); got.Code != cli.ExitUsage ||
		!strings.Contains(got.Stderr, "--yes") {
		t.Errorf("non-interactive force-new without --yes = %+v, want a usage error", got)
	}
	if got := clitest.Run(
		t, "cluster", "force-new", "--data-dir", data, "--yes",
	); got.Code != cli.ExitDone ||
		!strings.Contains(got.Stdout, "is the only member of the new cluster") {
		t.Errorf("cluster force-new --yes = %+v, want a new single-member cluster", got)
	}
	p = clitest.Plain.Replica(t, data, key)
	if got := clitest.Run(t, "check", "anna", "newsletter/email", "--addr",
		p.Addr); !strings.Contains(
		got.Stdout, "UNCONFIRMED") {
		t.Errorf("check after force-new = %+v, want UNCONFIRMED", got)
	}
	clitest.Must(t, p.Addr, "cluster", "restore", backup, "--replace")
	p.Stop(t)
}

// TestOfflineKeySettings checks that offline commands accept an external key file by flag,
// environment variable or config file, as serve does.
func TestOfflineKeySettings(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	key := clitest.NewKey(t, t.TempDir())
	clitest.Plain.Replica(t, data, "--pseudonym-key-file", key).Stop(t)
	other := clitest.NewKey(t, t.TempDir())

	for _, command := range [][]string{{"backup", "-"}, {"force-new", "--yes"}} {
		run := func(env []string, flags ...string) clitest.Result {
			args := []string{"cluster", command[0], command[1], "--data-dir", data}
			return clitest.Plain.Run(t, env, append(args, flags...)...)
		}

		if got := run(nil); got.Code != cli.ExitDone {
			t.Errorf("cluster %s without the key failed: %s", command[0], got.Stderr)
		}

		for file, want := range map[string]int{key: cli.ExitDone, other: cli.ExitFailed} {
			settings := clitest.WriteFile(t, "consentd.yaml", "pseudonym_key_file: "+file+"\n")
			for way, got := range map[string]clitest.Result{
				"flag":     run(nil, "--pseudonym-key-file", file),
				"variable": run([]string{"CONSENTD_PSEUDONYM_KEY_FILE=" + file}),
				"file":     run(nil, "--config", settings),
			} {
				if got.Code != want {
					t.Errorf("cluster %s with key %s set by %s = %+v, want exit code %d",
						command[0], file, way, got, want)
				}
			}
		}
	}
}

func TestReadYes(t *testing.T) {
	for answer, want := range map[string]error{
		"yes\n": nil, "YES": nil, "y\n": cli.ErrNotConfirmed, "\n": cli.ErrNotConfirmed,
		"": cli.ErrNotConfirmed,
	} {
		var asked bytes.Buffer
		if err := cli.ReadYes(strings.NewReader(answer), &asked, "Really?"); !errors.Is(err, want) {
			t.Errorf("ReadYes(%q) = %v, want %v", answer, err, want)
		}
		if !strings.HasPrefix(asked.String(), "Really? ") {
			t.Errorf("ReadYes() prompt = %q, want prefix \"Really? \"", asked.String())
		}
	}
}

func TestKeysNew(t *testing.T) {
	path := clitest.NewKey(t, t.TempDir())
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat(key file) = %+v, %v, want mode 0600", info, err)
	}
	if got := clitest.Run(t, "keys", "new", path); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, path) {
		t.Errorf("keys new with an existing file = %+v, want an error containing the path", got)
	}
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(after, before) {
		t.Errorf("keys new modified the existing key file (read error: %v)", err)
	}
	if got := clitest.Run(t, "keys", "new"); got.Code != cli.ExitUsage {
		t.Errorf("keys new without a path = %+v, want a usage error", got)
	}
}

func TestLastStateText(t *testing.T) {
	s := &cluster.LastState{NodeID: "n1", Others: []string{"n2", "n3"}}
	for _, test := range []struct {
		lastCopies []string
		want       string
	}{
		{[]string{"n2"}, "n2 has stopped because it may have the last copy of acknowledged writes: " +
			"merge its data directory"},
		{[]string{"n2", "n3"}, "n2 and n3 have stopped because they may have the last copy of " +
			"acknowledged writes: merge each of their data directories"},
	} {
		s.LastCopies = test.lastCopies
		if got := lastStateText(s); !strings.Contains(got, test.want) {
			t.Errorf("lastStateText() = %q, want it to contain %q", got, test.want)
		}
	}
}
