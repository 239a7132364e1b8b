package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/cmd/internal/cli/listcmd"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestUpgradeFromARelease performs a rolling upgrade from the last release under load. Clients use
// the replicas, a released sidecar and the SDK. No check may fail, no acknowledged write may be
// lost, the epoch must not change, and all replicas must converge.
func TestUpgradeFromARelease(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		release     clitest.Program // runs the sidecar and writes the initial data
		leaderFirst bool
		child       bool // the upgrade changes recordChild's decision
	}{
		"data of 0.1.0, the leader last":     {clitest.Release("0.1.0"), false, true},
		"data of the last, the leader first": {clitest.LastRelease, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := tt.release.Cluster(t, 3, clitest.ShortBound)
			if tt.child {
				recordChild(t, c.Members[0].Addr)
				stopAll(t, c.Members)
				startAllAs(t, c.Members, clitest.LastRelease)
				for _, m := range c.Members {
					waitChildDecision(t, m.Addr)
				}
			}
			epoch := epochOf(t, c.Members[0].Addr)

			status := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
			members := append(c.Except(status.Leader), c.Member(t, status.Leader))
			if tt.leaderFirst {
				slices.Reverse(members)
			}
			all, near := strings.Join(c.Addrs(), ","), "unix://"+filepath.Join(c.Dir, "c.sock")
			sidecar := tt.release.Start(t, near, "sidecar", "--upstream", all, "--listen", near,
				"--ops-listen", "127.0.0.1:0")
			sidecar.WaitReady(t)
			load := startRollingLoad(t, c.Addrs())
			steady := startSteadyChecks(t, map[string]*client.Client{
				"a sidecar": dialSDK(t, near), "the replicas": dialSDK(t, all),
				"a near cache": dialSDK(t, all, client.WithNearCache(16<<20)),
			})
			for i, m := range members {
				programs := []clitest.Program{clitest.Plain}
				if i < len(members)-1 { // rollback works until the last replica upgrades
					programs = []clitest.Program{clitest.Plain, clitest.LastRelease, clitest.Plain}
				}
				for _, program := range programs {
					runAs(t, c, m, program)
					load.reconnect(t)
					load.waitWrites(t)
				}
				putRolling(t, m, i)
				load.waitWrites(t)
			}
			steady.stop()
			acknowledged := load.stop()
			for _, m := range c.Members {
				clitest.CheckWithdrawn(t, m.Addr, acknowledged)
			}
			clitest.CheckWithdrawn(t, near, acknowledged)
			for _, m := range c.Members {
				if tt.child {
					waitChildDecision(t, m.Addr)
				}
			}
			wantEpoch(t, c.Members[0].Addr, epoch)
			wantSameState(t, c)
			t.Logf("%d writes acknowledged, none lost; %d and %d checks, none failed",
				len(acknowledged), load.checks.Load(), steady.checks.Load())
		})
	}
}

// runAs restarts a member with another binary.
func runAs(t *testing.T, c *clitest.Cluster, m *clitest.Member, by clitest.Program) {
	t.Helper()
	m.Stop(t)
	m.Program = by
	m.Start(t)
	c.WaitStatus(t, m, "a cluster of three again", clitest.Healthy(3, 3))
}

// putRolling applies a policy that every version can read and that changes no decision.
func putRolling(t *testing.T, m *clitest.Member, number int) {
	t.Helper()
	shop, err := os.ReadFile(clitest.CommonPolicy(t))
	if err != nil {
		t.Fatal(err)
	}
	file := clitest.WriteFile(t, "policy.yaml", fmt.Sprintf("%s# number %d\n", shop, number))
	if got := clitest.Run(t, "policy", "apply", file, "--addr", m.Addr); got.Code != cli.ExitDone {
		t.Errorf("policy apply on %s = %+v, want success", m.ID, got)
	}
}

// steadyChecks runs checks until stop is called.
type steadyChecks struct {
	stop   func()
	checks atomic.Int64
}

func dialSDK(t *testing.T, target string, options ...client.Option) *client.Client {
	t.Helper()

	// On a busy machine, a write may wait a long time for a leader election.
	return clitest.SDK(t, target, append(options, client.WithWriteTimeout(clitest.Timeout))...)
}

// startSteadyChecks runs checks with each client. A failed check fails the test.
func startSteadyChecks(t *testing.T, clients map[string]*client.Client) *steadyChecks {
	t.Helper()
	s := &steadyChecks{}
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	s.stop = func() { cancel(); callers.Wait() }
	t.Cleanup(s.stop)
	for name, c := range clients {
		callers.Go(func() {
			pace := time.NewTicker(loadInterval)
			defer pace.Stop()
			for ; ctx.Err() == nil; <-pace.C {
				question := client.Question{Subject: "anna", Permission: "newsletter/email"}
				_, err := c.Check(ctx, question)
				if err != nil && ctx.Err() == nil {
					t.Errorf("Check() via %s: %v", name, err)
					return
				}
				s.checks.Add(1)
			}
		})
	}
	return s
}

// wantSameState stops all members and compares their on-disk state. It retries if an election
// appended entries that only some members have.
func wantSameState(t *testing.T, c *clitest.Cluster) {
	t.Helper()
	for range 5 {
		status := c.WaitStatus(t, c.Members[0],
			"members at one index", func(out clitest.ClusterState) bool {
				differs := func(m clitest.MemberState) bool {
					return m.Applied == nil || *m.Applied != *out.Members[0].Applied
				}
				all := len(c.Members)
				return clitest.Healthy(all, all)(out) && !slices.ContainsFunc(out.Members, differs)
			})
		for _, m := range append(c.Except(status.Leader), c.Member(t, status.Leader)) {
			m.Signal(t, syscall.SIGTERM)
			m.Wait(t)
		}
		indexes, hashes := map[uint64]bool{}, map[[32]byte]bool{}
		for _, m := range c.Members {
			index, hash := stateOnDisk(t, m)
			indexes[index], hashes[hash] = true, true
		}
		if len(indexes) == 1 {
			if len(hashes) != 1 {
				t.Errorf("got %d distinct state hashes at the same index, want 1", len(hashes))
			}
			return
		}
		for _, m := range c.Members {
			m.Launch(t)
		}
		for _, m := range c.Members {
			m.WaitReady(t)
		}
	}
	t.Error("replicas didn't stop at the same index in 5 attempts")
}

func stateOnDisk(t *testing.T, m *clitest.Member) (index uint64, hash [32]byte) {
	t.Helper()
	s, err := store.Open(store.Options{
		Dir: filepath.Join(m.Data, "ledger"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if s.Agreement() != store.Settled {
		t.Errorf("Agreement() on %s isn't Settled: a state transfer is still pending", m.ID)
	}

	hash, err = s.StateHash()
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return s.Head().Revision.Index, hash
}

// recordChild records a history that release 0.1.0 wrongly allows. A guardian authorizes a
// child's first consent, and the child later gives a second consent without authorization.
func recordChild(t *testing.T, addr string) {
	t.Helper()
	proof := []string{
		"--method", "web_form", "--source", "shop", "--proof", "forms/1", "--notice-version", "3",
	}

	// Age and consent expiry depend on the current time, so use relative dates.
	now := time.Now().UTC().Truncate(24 * time.Hour)
	born := now.AddDate(-14, 0, 0).Format(time.DateOnly)
	daysAgo := func(n int) string { return now.AddDate(0, 0, -n).Format(time.RFC3339) }

	for _, event := range [][]string{
		{"set", "leon", "birth_date=" + born, "country=DE", "--at", daysAgo(150)},
		append([]string{"grant", "leon", "newsletter/phone", "--at", daysAgo(149)}, proof...),
		{"set", "leon", "guardian_authorised=true", "--at", daysAgo(148)},
		append([]string{"grant", "leon", "recommendations/web", "--at", daysAgo(30)}, proof...),
	} {
		clitest.Must(t, addr, append([]string{"record"}, event...)...)
	}
	if got := decision(t, addr, "leon", "recommendations/web"); got != "ALLOW" {
		t.Fatalf("decision of release 0.1.0 = %s, want ALLOW", got)
	}
}

// waitChildDecision waits until a replica returns the correct decisions for recordChild's events.
func waitChildDecision(t *testing.T, addr string) {
	t.Helper()
	testwait.For(t, "DENY after the upgrade for a consent that no guardian authorised", func() bool {
		return decision(t, addr, "leon", "recommendations/web") == "DENY"
	})
	if got := decision(t, addr, "leon", "newsletter/phone"); got != "ALLOW" {
		t.Errorf("decision for the guardian-authorized consent = %s, want ALLOW", got)
	}
}

func decision(t *testing.T, addr, subject, permission string) string {
	t.Helper()
	out := clitest.Decode[checkcmd.Output](
		t, clitest.Ask(t, addr, "check", subject, permission, "--fully-consistent", "-o",
			"json").Stdout,
	)
	if len(out.Decisions) != 1 || out.Decisions[0].Decision == nil {
		t.Fatalf("check = %+v, want 1 decision", out)
	}
	return *out.Decisions[0].Decision
}

// TestUndoAfterAnUpgrade checks that an import made by an older release can't be undone after an
// upgrade. Its events must also survive if this version imports the same list and undoes that
// import.
func TestUndoAfterAnUpgrade(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for _, version := range []string{"0.1.0", "0.2.0"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			testUndoAfterAnUpgrade(t, clitest.Release(version))
		})
	}
}

func testUndoAfterAnUpgrade(t *testing.T, release clitest.Program) {
	t.Helper()
	m := release.NewCluster(t).Add(t, "--bootstrap-expect", "1")
	m.Start(t)
	no := clitest.WithdrawalLine(`"permissions": ["newsletter/email"]`)
	list := clitest.WriteFile(t, "list.ndjson", no)
	longer := clitest.WriteFile(t, "longer.ndjson", no+strings.ReplaceAll(no, "anna", "berta"))
	for _, name := range []string{"anna", "berta"} {
		clitest.Must(t, m.Addr, "record", "grant", name+"@example.com", "newsletter/email", "--at",
			"2026-01-02", "--notice-version", "3", "--method", "web_form", "--source", "form",
			"--proof", "forms/7")
		clitest.Must(t, m.Addr, "record", "confirm", name+"@example.com", "newsletter/email",
			"--at", "2026-01-03", "--method", "email")
	}
	old := clitest.Decode[listcmd.ImportOutput](t,
		clitest.Must(t, m.Addr, "import", list, "--format", "ndjson", "-o", "json"))
	if old.Number != 0 {
		t.Fatalf("import number from the old release = %d, want 0", old.Number)
	}

	m.Stop(t)
	m.Program = clitest.Plain
	m.Start(t)
	if got := clitest.Ask(t, m.Addr, "import", "--undo", old.Revision); got.Code != cli.ExitUsage ||
		!strings.Contains(got.Stderr, "Imports by older versions can't be undone") {
		t.Errorf("import --undo of an old release's import = %+v, want a usage error", got)
	}
	again := clitest.Decode[listcmd.ImportOutput](t,
		clitest.Must(t, m.Addr, "import", longer, "--format", "ndjson", "-o", "json"))
	if again.Written != 1 || decision(t, m.Addr, "berta@example.com",
		"newsletter/email") != "DENY" {
		t.Errorf("second import = %+v, want 1 row written and berta denied", again)
	}
	clitest.Must(t, m.Addr, "import", "--undo", fmt.Sprint(again.Number))
	for name, want := range map[string]string{"anna": "DENY", "berta": "ALLOW"} {
		if got := decision(t, m.Addr, name+"@example.com", "newsletter/email"); got != want {
			t.Errorf("decision for %s after the undo = %s, want %s", name, got, want)
		}
	}
}

// TestRetractAfterAnUpgrade retracts an event that release 0.1.0 recorded and restored from a
// backup. After that restore, several events share a revision and position. A sidecar from
// release 0.1.0 must apply the retraction.
func TestRetractAfterAnUpgrade(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	c := clitest.Release("0.1.0").NewCluster(t)
	m := c.Add(t, "--bootstrap-expect", "1")
	m.Start(t)
	const anna = "anna@example.com"
	clitest.Must(t, m.Addr, "record", "grant", anna, "newsletter/phone", "--at", "2026-01-02",
		"--notice-version", "3", "--method", "phone", "--source", "hotline", "--proof", "calls/7")
	clitest.Must(t, m.Addr, "record", "withdraw", anna, "--all", "--at", "2026-01-03T10:00:00Z")
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, m.Addr, "cluster", "backup", backup)
	clitest.Must(t, m.Addr, "cluster", "restore", backup, "--replace", "--drop-denials")

	m.Stop(t)
	m.Program = clitest.Plain
	m.Start(t)
	near := "unix://" + filepath.Join(c.Dir, "c.sock")
	sidecar := clitest.Release("0.1.0").Start(t, near, "sidecar", "--upstream", m.Addr, "--listen",
		near, "--ops-listen", "127.0.0.1:0")
	sidecar.WaitReady(t)
	if got := clitest.Ask(t, near, "check", anna, "newsletter/phone"); got.Code != cli.ExitDenied {
		t.Fatalf("check after a withdrawal = %+v, want ExitDenied", got)
	}

	name, _ := clitest.FindEvent(t, near, anna, "WITHDRAWN")
	retract := []string{"record", "retract", anna, name, "--reason", "it was another Anna"}
	if got := clitest.Ask(t, near, retract...); !strings.Contains(
		got.Stderr, "send the time of the event",
	) {
		t.Errorf("record retract of an ambiguous event = %+v, want an error asking for the "+
			"event time", got)
	}
	retract = append(retract, "--event-at", "2026-01-03T10:00:00Z", "-o", "json")
	out := clitest.Decode[recordcmd.Output](t, clitest.Must(t, near, retract...))
	got := clitest.Ask(t, near, "check", anna, "newsletter/phone", "--at-least", out.Revision)
	if got.Code != cli.ExitDone {
		t.Errorf("check on the old sidecar after the retraction = %+v, want ALLOW", got)
	}
}
