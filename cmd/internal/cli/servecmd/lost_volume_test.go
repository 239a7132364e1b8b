package servecmd

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestStandaloneReplicaLosesVolume(t *testing.T) {
	t.Parallel()
	key := "--pseudonym-key-file=" + filepath.Join(t.TempDir(), "key")
	data, empty := t.TempDir(), t.TempDir()
	start := func(name string, wantAnswer bool, dir string, flags ...string) {
		t.Helper()
		addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
		p := clitest.Plain.StartReplica(t, addr, dir, append(flags, key)...)
		defer p.Stop(t)
		p.WaitListening(t)

		if got := answersChecks(t, addr); got != wantAnswer {
			t.Errorf("serve(%s) answers checks: %t, want %t", name, got, wantAnswer)
		}
		advice := p.Log.Text.Lines("apply a policy or restore a backup")
		if hasAdvice := len(advice) > 0; hasAdvice == wantAnswer {
			t.Errorf("serve(%s) logged %q, want advice only if checks fail", name, advice)
		}

		// An opt-out creates the tenant, which must not pass for data at the next start.
		clitest.Ask(t, addr, "record", "withdraw", "anna", "newsletter/email")
	}

	start("first start", true, data)
	start("restart", true, data)
	start("restart with --join-only", true, data, "--join-only")

	// The second attempt finds the files that the first one left.
	for range 2 {
		p := clitest.Plain.StartReplica(t, "127.0.0.1:0", empty, key, "--join-only")
		if got := p.Wait(t); got != cli.ExitFailed {
			t.Errorf("serve(--join-only, no data) = exit code %d, want %d", got, cli.ExitFailed)
		}
	}
	start("lost volume", false, empty)
	start("restart after the loss", false, empty)
	start("restart with --join-only after the loss", false, empty, "--join-only")

	clitest.Plain.Replica(t, empty, key).Stop(t) // applies the policy
	start("restart after policy apply", true, empty)
}

func TestAnotherTenantsPolicyEndsNoLoss(t *testing.T) {
	t.Parallel()
	key := "--pseudonym-key-file=" + clitest.WriteFile(t, "key", strings.Repeat("5a", 16)+"\n")
	policy := clitest.WriteFile(t, "other.yaml", "purposes: {statistics: {bases: [consent]}}")
	addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	dir := t.TempDir()

	for range 2 {
		p := clitest.Plain.StartReplica(t, addr, dir, key)
		p.WaitListening(t)
		if answersChecks(t, addr) {
			t.Error("the replica answers checks from --policy, want an error")
		}

		got := clitest.Ask(t, addr, "policy", "apply", policy, "--tenant", "other")
		if got.Code != cli.ExitDone {
			t.Fatalf("policy apply = %+v, want success", got)
		}
		p.Stop(t)
	}
}

// answersChecks reports whether a replica decides a permission of the shop's policy.
func answersChecks(t *testing.T, addr string) bool {
	t.Helper()
	got := clitest.Ask(t, addr, "check", "anna", "crm_storage", "--fully-consistent")
	return got.Code != cli.ExitFailed
}

// TestClusterLosesAllVolumes starts two empty replicas with a key, of which one only joins.
func TestClusterLosesAllVolumes(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	c.Add(t, "--join-only", "--join", first.Addr)
	for _, m := range c.Members {
		m.Launch(t)
		m.WaitListening(t)
		if answersChecks(t, m.Addr) {
			t.Errorf("%s answers checks from --policy, want an error", m.ID)
		}
	}

	clitest.Must(t, first.Addr, "policy", "apply", clitest.ShopPolicy)
	for _, m := range c.Members {
		if !answersChecks(t, m.Addr) {
			t.Errorf("%s fails checks after policy apply, want an answer", m.ID)
		}
	}
}

func TestJoinOnlyReplicaWaitsAndJoins(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	for range 2 {
		c.Add(t, "--join-only", "--bootstrap-expect", "2")
	}

	// Without --join-only, these two replicas would bootstrap a cluster.
	for _, m := range c.Except(first.ID) {
		for _, addr := range c.Addrs() {
			m.Flags = append(m.Flags, "--join", addr)
		}
		m.Launch(t)
		m.Log.WaitMessage(t, "waiting for a replica that belongs to a cluster (--join-only")
	}

	first.Start(t)
	for _, m := range c.Except(first.ID) {
		m.WaitReady(t)
	}
}
