package clustercmd

// These tests open stories.tar.gz, which has the histories that today's rules read differently
// than the first two releases. cmd/consentd/e2e/testdata/releases/record.sh shows each history,
// and the decision of the release that recorded it.

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/cmd/internal/cli/listcmd"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// storiesCluster unpacks the stories of a release, and prepares a replica on the data directory
// "killed" or "stopped". It also returns the path of the release's backup.
func storiesCluster(t *testing.T, version, data string) (c *clitest.Cluster, backup string) {
	t.Helper()
	dir := released.Unpack(t, version, "stories.tar.gz")
	key := filepath.Join(dir, "pseudonym.key")
	c = clitest.Plain.RecordedCluster(t, filepath.Join(dir, data), key, 1)
	return c, filepath.Join(dir, "backup")
}

// forEachStories runs a test against a replica that has migrated the stories of each release.
func forEachStories(t *testing.T, test func(t *testing.T, version, addr string)) {
	t.Helper()
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	for _, release := range released.Before(t, "0.3.0") {
		t.Run(release.Version, func(t *testing.T) {
			t.Parallel()
			c, _ := storiesCluster(t, release.Version, "stopped")
			c.Members[0].Start(t)
			test(t, release.Version, c.Members[0].Addr)
		})
	}
}

// decision waits until a server answers a check, and returns ALLOW or DENY.
func decision(t *testing.T, addr, subject, permission string) string {
	t.Helper()
	var got clitest.Result
	testwait.For(t, "a response from "+addr, func() bool {
		got = clitest.Ask(t, addr, "check", subject, permission, "--similar-goods",
			"--fully-consistent", "-o", "json")
		return got.Code == cli.ExitDone || got.Code == cli.ExitDenied
	})

	out := clitest.Decode[checkcmd.Output](t, got.Stdout)
	if len(out.Decisions) != 1 || out.Decisions[0].Decision == nil {
		t.Fatalf("check %s %s = %+v, want 1 decision", subject, permission, out)
	}
	return *out.Decisions[0].Decision
}

func wantDecision(t *testing.T, addr, subject, permission, want string) {
	t.Helper()
	if got := decision(t, addr, subject, permission); got != want {
		t.Errorf("check %s %s on %s = %s, want %s", subject, permission, addr, got, want)
	}
}

// TestAnswersAfterAnUpgrade covers the decisions that a migration changes, and some that it must
// not change.
func TestAnswersAfterAnUpgrade(t *testing.T) {
	forEachStories(t, func(t *testing.T, version, addr string) {
		t.Helper()
		for _, tt := range []struct{ subject, permission, want string }{
			{"consented", "games", "ALLOW"},
			{"withdrawn", "games", "DENY"},
			{"new-form", "games", "ALLOW"},
			{"same-form", "games", "DENY"},
			{"customer", "newsletter/email", "ALLOW"},
			{"paused", "newsletter/email", "DENY"},
			{"ended", "advice", "DENY"},
			{"erased-customer", "advice", "DENY"},
			{"erased-contract", "orders", "ALLOW"},
			{"ward", "games", "DENY"},
			{"child", "games", "DENY"},
		} {
			wantDecision(t, addr, tt.subject, tt.permission, tt.want)
		}

		if version != "0.1.0" { // the first release had no links
			wantDecision(t, addr, "linked", "orders", "ALLOW")
		}
	})
}

// TestUndoAfterAnUpgrade checks that an import without a number can't be undone. Its events must
// also survive if this version imports the same list and undoes that import.
func TestUndoAfterAnUpgrade(t *testing.T) {
	forEachStories(t, func(t *testing.T, _, addr string) {
		t.Helper()
		const anna, berta = "anna@example.com", "berta@example.com"
		event, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
		revision, _, _ := strings.Cut(event, "/")
		got := clitest.Ask(t, addr, "import", "--undo", revision)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "can't be undone") {
			t.Errorf("import --undo of an old release's import = %+v, want a usage error", got)
		}

		imported := clitest.WithdrawalLine(`"permissions": ["games"]`)
		added := strings.ReplaceAll(imported, anna, berta)
		list := clitest.WriteFile(t, "list.ndjson", imported+added)
		again := clitest.Decode[listcmd.ImportOutput](t,
			clitest.Must(t, addr, "import", list, "--format", "ndjson", "-o", "json"))
		if again.Written != 1 {
			t.Errorf("second import = %+v, want 1 row written", again)
		}
		wantDecision(t, addr, berta, "games", "DENY")

		clitest.Must(t, addr, "import", "--undo", fmt.Sprint(again.Number))
		wantDecision(t, addr, anna, "games", "DENY")
		wantDecision(t, addr, berta, "games", "ALLOW")
	})
}

// TestRetractAfterAnUpgrade retracts an event that release 0.1.0 recorded and restored from a
// backup. After that restore, several events share a revision and position.
func TestRetractAfterAnUpgrade(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	c, _ := storiesCluster(t, "0.1.0", "stopped")
	c.Members[0].Start(t)
	near := clitest.Plain.Sidecar(t, c.Members[0].Addr).Addr
	wantDecision(t, near, "restored", "games", "DENY")

	name, _ := clitest.FindEvent(t, near, "restored", "WITHDRAWN")
	retract := []string{"record", "retract", "restored", name, "--reason", "it was another person"}
	got := clitest.Ask(t, near, retract...)
	if !strings.Contains(got.Stderr, "send the time of the event") {
		t.Errorf("record retract of an ambiguous event = %+v, want an error asking for the "+
			"event time", got)
	}

	retract = append(retract, "--event-at", "2026-01-03T10:00:00Z", "-o", "json")
	out := clitest.Decode[recordcmd.Output](t, clitest.Must(t, near, retract...))
	got = clitest.Ask(t, near, "check", "restored", "games", "--at-least", out.Revision)
	if got.Code != cli.ExitDone {
		t.Errorf("check on the sidecar after the retraction = %+v, want ALLOW", got)
	}
}
