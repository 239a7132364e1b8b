package policycmd_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

const (
	keepingPolicy = `notice: {current: 3, min_material: 1}
purposes:
  stats: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  ads:
    bases: [consent]
    expires_after: 2d
`
	forgettingPolicy = keepingPolicy + "    forget_after: 3d\n"
)

// adsTenant runs commands for the tenant "ads" of a server.
type adsTenant struct {
	t    *testing.T
	addr string
}

func (a adsTenant) ask(args ...string) clitest.Result {
	a.t.Helper()
	return clitest.Ask(a.t, a.addr, append(args, "--tenant", "ads")...)
}

func (a adsTenant) must(args ...string) string {
	a.t.Helper()
	return clitest.Must(a.t, a.addr, append(args, "--tenant", "ads")...)
}

func (a adsTenant) apply(document string, flags ...string) clitest.Result {
	a.t.Helper()
	file := clitest.WriteFile(a.t, "policy.yaml", document)
	return a.ask(append([]string{"policy", "apply", file}, flags...)...)
}

// waitAnswer polls a check until its output contains text.
func (a adsTenant) waitAnswer(subject, permission, text string) clitest.Result {
	a.t.Helper()
	var got clitest.Result
	testwait.For(a.t, text, func() bool {
		got = a.ask("check", subject, permission)
		return strings.Contains(got.Stdout+got.Stderr, text)
	})
	return got
}

func checkOutput(t *testing.T, got clitest.Result, code int, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if got.Code != code || !strings.Contains(got.Stdout+got.Stderr, text) {
			t.Errorf("command result = %+v, want exit code %d and output containing %q",
				got, code, text)
		}
	}
}

func daysAgo(days int) string { return time.Now().AddDate(0, 0, -days).Format(time.RFC3339) }

func TestApplyWithForgetAfter(t *testing.T) {
	t.Parallel()
	ads := adsTenant{t, clitest.StartServer(t)}
	if got := ads.apply(keepingPolicy, "-o", "json"); strings.Contains(got.Stdout, "retention") {
		t.Errorf("policy apply without forget_after = %+v, want no retention output", got)
	}
	grant := func(subject string, flags ...string) clitest.Result {
		args := append([]string{"record", "grant", subject, "ads"}, clitest.ProofArgs...)
		return ads.ask(append(args, flags...)...)
	}

	ads.must("record", "refuse", "anna", "ads", "--at", daysAgo(10))
	ads.must("record", "object", "bert", "stats", "--at", daysAgo(10))
	grant("carl")
	grant("dora", "--at", daysAgo(10))
	checkOutput(t, ads.apply(forgettingPolicy, "--dry-run"), cli.ExitDone,
		"forget_after would delete 2 ids immediately", "forget_after keeps 1 old id")
	checkOutput(t, ads.apply(forgettingPolicy, "--dry-run", "-o", "json"), cli.ExitDone,
		`"deleted_subjects"`, `"kept_subjects"`)
	checkOutput(t, ads.ask("check", "anna", "ads"), cli.ExitDenied, "REFUSED")

	checkOutput(t, ads.apply(forgettingPolicy), cli.ExitDone,
		"forget_after deletes 2 ids immediately")
	ads.waitAnswer("anna", "ads", "NO_CONSENT")
	checkOutput(t, ads.ask("check", "bert", "stats"), cli.ExitDenied, "OBJECTED")
	ads.waitAnswer("dora", "ads", "NO_CONSENT")
	grant("anna")
	checkOutput(t, ads.ask("check", "anna", "ads"), cli.ExitDone, "ALLOW")

	checkOutput(t, ads.apply(keepingPolicy), cli.ExitDone, "version")
	endless := strings.Replace(keepingPolicy, "    expires_after: 2d\n", "", 1)
	checkOutput(t, ads.apply(endless, "--dry-run"), cli.ExitFailed, "needs expires_after")
	checkOutput(t, ads.apply(endless), cli.ExitFailed, "needs expires_after")
}

// TestSidecarFollowsDeletionAndPurge checks that a sidecar observes deletions and tenant purges. It
// uses the stats purpose, which is allowed for an id without a record.
func TestSidecarFollowsDeletionAndPurge(t *testing.T) {
	t.Parallel()
	ads := adsTenant{t, clitest.StartServer(t)}
	ads.apply(keepingPolicy)
	ads.must("record", "refuse", "anna", "ads", "--at", daysAgo(10))
	ads.must("record", "object", "bert", "stats")
	sidecar := adsTenant{t, clitest.Checked.Sidecar(t, ads.addr).Addr}
	sidecar.waitAnswer("anna", "ads", "REFUSED")
	sidecar.waitAnswer("bert", "stats", "OBJECTED")
	checkOutput(t, sidecar.ask("check", "carl", "stats"), cli.ExitDone, "ALLOW")

	ads.apply(forgettingPolicy)
	sidecar.waitAnswer("anna", "ads", "NO_CONSENT")

	clitest.Must(t, ads.addr, "tenant", "remove", "ads", "--purge", "--yes")
	testwait.For(t, "the sidecar to fail closed", func() bool {
		got := sidecar.ask("check", "bert", "stats")
		if got.Code == cli.ExitDone {
			t.Fatalf("check of an objector after the purge = %+v, want a denial or an error", got)
		}
		return got.Code != cli.ExitDenied
	})

	// The extra purpose gives the recreated tenant different name ids.
	ads.apply(strings.Replace(keepingPolicy, "  stats:", "  new: {bases: [consent]}\n  stats:", 1))
	ads.must("record", "object", "anna", "stats")
	sidecar.waitAnswer("anna", "stats", "OBJECTED")
	sidecar.waitAnswer("bert", "stats", "ALLOW")
}

func TestTenantRemovePurge(t *testing.T) {
	t.Parallel()
	callers := filepath.Join(t.TempDir(), "callers.yaml")
	tokens := map[string]string{}
	for name, roles := range map[string]string{"app": "record,policy,erase", "olga": "operate"} {
		added := clitest.Run(t, "caller", "add", name, "--role", roles, "--callers", callers)
		tokens[name] = clitest.WriteFile(t, name, added.Stdout)
	}
	server := clitest.Checked.Replica(t, filepath.Join(t.TempDir(), "data"), "--callers", callers)
	as := func(name string, args ...string) clitest.Result {
		return clitest.Run(t, append(args, "--addr", server.Addr, "--token-file", tokens[name])...)
	}
	as("app", "record", "object", "anna", "stats", "--tenant", "old")
	as("app", "record", "object", "bert", "stats", "--tenant", "old")

	checkOutput(t, as("app", "tenant", "remove", "old", "--purge", "--yes"), cli.ExitFailed,
		"operate")
	checkOutput(t, as("olga", "tenant", "remove", "old", "--purge"), cli.ExitUsage,
		"Tenant old has 2 ids", "opt-outs", "add --yes")
	erased := as("app", "tenant", "remove", "old", "--yes", "-o", "json")
	if erased.Code != cli.ExitDone || strings.Contains(erased.Stdout, "purged") {
		t.Errorf("tenant remove without --purge = %+v, want success without a purge", erased)
	}

	type output struct {
		Tenant   string
		Subjects int
		Purged   bool
	}
	purged := as("olga", "tenant", "remove", "old", "--purge", "--yes", "-o", "json")
	if got := clitest.Decode[output](t, purged.Stdout); got != (output{"old", 2, true}) {
		t.Errorf("tenant remove --purge = %+v, want 2 subjects of tenant \"old\" purged", purged)
	}
	checkOutput(t, as("olga", "tenant", "remove", "old", "--purge", "--yes"), cli.ExitFailed,
		`unknown tenant "old"`)

	server.WaitMetric(t, "consentd_subjects_deleted_total 2")
	server.WaitMetric(t, "consentd_subjects 0")
	testwait.For(t, "the purge in the audit log", func() bool {
		return len(server.Log.Text.Lines(`PurgeTenant","caller":"olga","tenant":"old"`)) > 0
	})
}
