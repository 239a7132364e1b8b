package cluster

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
	"github.com/consentd/consentd/cmd/consentd/internal/check"
	"github.com/consentd/consentd/cmd/consentd/internal/lists"
	"github.com/consentd/consentd/cmd/consentd/internal/record"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/store"
)

// TestUpgradeFromARelease upgrades a cluster of the last release replica by replica under load. The
// clients use the replicas, a released sidecar, and the SDK. No check fails, no acknowledged write
// is lost, the epoch stays, and all replicas have the same state.
func TestUpgradeFromARelease(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		release     clitest.Program // of the sidecar, and of the first data
		leaderFirst bool
		child       bool // recordChild is decided in another way
	}{
		"data of the first, the leader last": {clitest.FirstRelease, false, true},
		"data of the last, the leader first": {clitest.LastRelease, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := tt.release.Cluster(t, 3)
			if tt.child {
				recordChild(t, c.Members[0].Addr)
				stopAll(t, c.Members)
				startAllAs(t, c.Members, clitest.LastRelease)
				waitChildDecision(t, c.Members[0].Addr)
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
				if i < len(members)-1 { // a replica can go back until the last one is upgraded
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

// putRolling puts a policy that every version can read and that changes no decision.
func putRolling(t *testing.T, m *clitest.Member, number int) {
	t.Helper()
	shop, err := os.ReadFile(clitest.CommonPolicy(t))
	if err != nil {
		t.Fatal(err)
	}
	file := clitest.WriteFile(t, "policy.yaml", fmt.Sprintf("%s# number %d\n", shop, number))
	if got := clitest.Run(t, "policy", "apply", file, "--addr", m.Addr); got.Code != cli.ExitDone {
		t.Errorf("a policy put at %s: %+v", m.ID, got)
	}
}

// steadyChecks runs checks until stop is called.
type steadyChecks struct {
	stop   func()
	checks atomic.Int64
}

func dialSDK(t *testing.T, target string, options ...client.Option) *client.Client {
	t.Helper()

	// On a busy machine, a write may wait long for a leader.
	options = append(options, client.WithWriteTimeout(clitest.Timeout))
	c, err := client.Dial(t.Context(), target, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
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
					t.Errorf("a check of %s: %v", name, err)
					return
				}
				s.checks.Add(1)
			}
		})
	}
	return s
}

// wantSameState stops all members and compares their state on disk. It repeats this if an election
// has written entries that only some members have.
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
				t.Errorf("replicas stand at the same index with %d states", len(hashes))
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
	t.Error("the replicas never stop at the same index")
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
		t.Errorf("%s has yet to send its state to the others", m.ID)
	}

	hash, err = s.StateHash()
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return s.Head().Revision.Index, hash
}

// recordChild records events that the first release decides too broadly: a guardian authorises one
// consent of a child, who later gives another one without authorisation.
func recordChild(t *testing.T, addr string) {
	t.Helper()
	proof := []string{
		"--method", "web_form", "--source", "shop", "--proof", "forms/1", "--notice-version", "3",
	}

	// Children grow up and consents expire, so the dates come from the clock.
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
		t.Fatalf("the first release says %s", got)
	}
}

// waitChildDecision waits until a replica decides recordChild's events correctly.
func waitChildDecision(t *testing.T, addr string) {
	t.Helper()
	testwait.For(t, "DENY after the upgrade for a consent that no guardian authorised", func() bool {
		return decision(t, addr, "leon", "recommendations/web") == "DENY"
	})
	if got := decision(t, addr, "leon", "newsletter/phone"); got != "ALLOW" {
		t.Errorf("the consent that was authorised is %s", got)
	}
}

func decision(t *testing.T, addr, subject, permission string) string {
	t.Helper()
	out := clitest.Decode[check.Output](
		t, clitest.Ask(t, addr, "check", subject, permission, "--fully-consistent", "-o",
			"json").Stdout,
	)
	if len(out.Decisions) != 1 || out.Decisions[0].Decision == nil {
		t.Fatalf("no decision: %+v", out)
	}
	return *out.Decisions[0].Decision
}

// TestUndoAfterAnUpgrade opens the data of each release, which had imported a list. That import
// can't be undone. What it recorded stays if the same list is imported and undone by this version.
func TestUndoAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]clitest.Program{"first": clitest.FirstRelease,
		"second": clitest.SecondRelease} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testUndoAfterAnUpgrade(t, release)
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
	old := clitest.Decode[lists.ImportOutput](t,
		clitest.Must(t, m.Addr, "import", list, "--format", "ndjson", "-o", "json"))
	if old.Number != 0 {
		t.Fatalf("the older version gave the import the number %d", old.Number)
	}

	m.Stop(t)
	m.Program = clitest.Plain
	m.Start(t)
	if got := clitest.Ask(t, m.Addr, "import", "--undo", old.Revision); got.Code != cli.ExitUsage ||
		!strings.Contains(got.Stderr, "Imports by older versions can't be undone") {
		t.Errorf("%+v", got)
	}
	again := clitest.Decode[lists.ImportOutput](t,
		clitest.Must(t, m.Addr, "import", longer, "--format", "ndjson", "-o", "json"))
	if again.Written != 1 || decision(t, m.Addr, "berta@example.com",
		"newsletter/email") != "DENY" {
		t.Errorf("%+v", again)
	}
	clitest.Must(t, m.Addr, "import", "--undo", fmt.Sprint(again.Number))
	for name, want := range map[string]string{"anna": "DENY", "berta": "ALLOW"} {
		if got := decision(t, m.Addr, name+"@example.com", "newsletter/email"); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

// TestRetractAfterAnUpgrade retracts an event that the first release recorded and restored from a
// backup, so that several events share revision and position. A sidecar of the first release
// applies the change.
func TestRetractAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	c := clitest.FirstRelease.NewCluster(t)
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
	sidecar := clitest.FirstRelease.Start(t, near, "sidecar", "--upstream", m.Addr, "--listen",
		near, "--ops-listen", "127.0.0.1:0")
	sidecar.WaitReady(t)
	if got := clitest.Ask(t, near, "check", anna, "newsletter/phone"); got.Code != cli.ExitDenied {
		t.Fatalf("withdrawn: %+v", got)
	}

	name, _ := clitest.FindEvent(t, near, anna, "WITHDRAWN")
	retract := []string{"record", "retract", anna, name, "--reason", "it was another Anna"}
	if got := clitest.Ask(t, near, retract...); !strings.Contains(
		got.Stderr, "send the time of the event",
	) {
		t.Errorf("of two events with one name: %+v", got)
	}
	retract = append(retract, "--event-at", "2026-01-03T10:00:00Z", "-o", "json")
	out := clitest.Decode[record.Output](t, clitest.Must(t, near, retract...))
	got := clitest.Ask(t, near, "check", anna, "newsletter/phone", "--at-least", out.Revision)
	if got.Code != cli.ExitDone {
		t.Errorf("retracted, the old sidecar says: %+v", got)
	}
}
