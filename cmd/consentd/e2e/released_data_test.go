package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestReleasedData opens data directories and backups written by each release. Every replica must
// return the same decisions and events as a release does for that data. See
// testdata/releases/record.sh for how the data is generated.
func TestReleasedData(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	releases := released.All
	if !testlong.Full() {
		releases = []released.Release{releases[0], releases[len(releases)-1]}
	}

	// The releases are tested sequentially, because each needs seven processes.
	for _, release := range releases {
		t.Run(release.Version, func(t *testing.T) {
			dir := released.Unpack(t, release.Version, "data.tar.gz")
			key := filepath.Join(dir, "pseudonym.key")

			clusters := map[string]*clitest.Cluster{
				"one":    launchRecorded(t, filepath.Join(dir, "one"), key, 1),
				"three":  launchRecorded(t, filepath.Join(dir, "three"), key, 3),
				"backup": launchRecorded(t, t.TempDir(), key, 3),
			}

			for _, name := range []string{"one", "three", "backup"} {
				t.Run(name, func(t *testing.T) {
					members := clusters[name].Members
					for _, m := range members {
						m.WaitReady(t)
					}

					if name == "backup" {
						backup := filepath.Join(dir, "backup")
						clitest.Must(t, members[0].Addr, "cluster", "restore", backup)
					}

					for _, m := range members {
						checkRecorded(t, m, released.File(t, release.Version, name+".txt"))
					}
				})
			}
		})
	}
}

// TestReleasedFiles loads the callers files and answers files that releases have written.
func TestReleasedFiles(t *testing.T) {
	t.Parallel()
	withoutFiles := len(released.Before(t, "0.12.0"))
	for _, release := range released.All[withoutFiles:] {
		t.Run(release.Version, func(t *testing.T) {
			dir := released.Unpack(t, release.Version, "files.tar.gz")
			replica := clitest.Plain.Replica(t, filepath.Join(dir, "data"),
				"--policy", "testdata/releases/policy.yaml",
				"--callers", filepath.Join(dir, "callers.yaml"))
			ask := func(caller string, args ...string) clitest.Result {
				token := filepath.Join(dir, caller+".token")
				return clitest.Ask(t, replica.Addr, append(args, "--token-file", token)...)
			}

			imported := ask("crm", "import", filepath.Join(dir, "list.csv"),
				"--permission", "newsletter/email", "--notice-version", "1",
				"--method", "paper", "--source", "fair", "--proof", "cards/2025")
			if imported.Code != 0 {
				t.Fatalf("import exited with %d, want 0: %s", imported.Code, imported.Stderr)
			}

			for _, call := range []struct{ caller, args, want string }{
				{"shop", "check anna@example.com newsletter/email", "ALLOW"},
				{"shop", "check ben@example.com newsletter/email", "WITHDRAWN"},
				{"shop", "check cara@example.com newsletter/email", "NO_CONSENT"},
				{"shop", "record withdraw anna@example.com newsletter/email", "lacks a role"},
				{"other-shop", "check anna@example.com newsletter/email", "tenant"},
			} {
				got := ask(call.caller, strings.Fields(call.args)...)
				if output := got.Stdout + got.Stderr; !strings.Contains(output, call.want) {
					t.Errorf("%s as %s = %q, want %q", call.args, call.caller, output, call.want)
				}
			}
		})
	}
}

// launchRecorded starts replicas on the data directories data/n1, data/n2 and so on.
func launchRecorded(t *testing.T, data, key string, replicas int) *clitest.Cluster {
	t.Helper()
	c := clitest.Plain.RecordedCluster(t, data, key, replicas)
	for _, m := range c.Members {
		m.Launch(t)
	}
	return c
}

// checkRecorded compares a replica's decisions and events with a golden file.
func checkRecorded(t *testing.T, m *clitest.Member, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")

	var ids []string
	for _, line := range want {
		ids = append(ids, strings.Fields(line)[0])
	}

	ids = slices.Compact(ids)
	got := describePeople(t, m, ids)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("replica %s: decisions and events mismatch (-want +got):\n%s\nreplica log:\n%s",
			m.ID, diff, m.Log.Text.String())
	}
}

// describePeople returns one line per decision and event, sorted. It omits revisions and positions,
// because an upgrade may change them.
func describePeople(t *testing.T, m *clitest.Member, ids []string) (lines []string) {
	t.Helper()
	type answers struct {
		Decisions []struct{ Permission, Decision, Reason string }
	}
	type history struct {
		Events []struct{ Event map[string]any }
	}

	// A fully consistent check ensures that the replica has applied the whole log.
	waitForReply[answers](t, m, "check", ids[0], "--fully-consistent")

	for _, id := range ids {
		for _, d := range waitForReply[answers](t, m, "check", id).Decisions {
			line := fmt.Sprintf("%s answer %s %s %s", id, d.Permission, d.Decision, d.Reason)
			lines = append(lines, line)
		}

		for _, recorded := range waitForReply[history](t, m, "subject", "history", id).Events {
			e := recorded.Event
			fields := []any{e["occurred_at"], e["kind"], e["scope"], e["evidence"], e["attributes"]}
			text, err := json.Marshal(fields)
			if err != nil {
				t.Fatal(err)
			}
			lines = append(lines, fmt.Sprintf("%s event %s", id, text))
		}
	}

	slices.Sort(lines)
	return lines
}

// waitForReply retries a command until the replica responds, and returns the decoded output.
func waitForReply[T any](t *testing.T, m *clitest.Member, args ...string) T {
	t.Helper()
	const denied = 3 // exit code of a denied check
	args = append(args, "-o", "json")

	for began := time.Now(); ; time.Sleep(clitest.PollInterval) {
		got := clitest.Ask(t, m.Addr, args...)
		if got.Code == 0 || got.Code == denied {
			return clitest.Decode[T](t, got.Stdout)
		}
		if time.Since(began) > clitest.Timeout {
			t.Fatalf("timed out waiting for %s to respond to %v: %s\n%s",
				m.ID, args, got.Stderr, m.Log.Text.String())
		}
	}
}
