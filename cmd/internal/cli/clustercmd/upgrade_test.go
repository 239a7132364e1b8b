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
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestUpgradeFromARelease performs a rolling upgrade from the last release under load. Clients use
// the replicas, a released sidecar and the SDK. No check may fail, no acknowledged write may be
// lost, the epoch must not change, and all replicas must converge.
func TestUpgradeFromARelease(t *testing.T) {
	t.Parallel()
	for name, leaderFirst := range map[string]bool{
		"the leader last": false, "the leader first": true,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clitest.LastRelease.Cluster(t, 3, clitest.ShortBound)
			epoch := epochOf(t, c.Members[0].Addr)

			status := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
			members := append(c.Except(status.Leader), c.Member(t, status.Leader))
			if leaderFirst {
				slices.Reverse(members)
			}

			all := strings.Join(c.Addrs(), ",")
			near := clitest.LastRelease.Sidecar(t, all).Addr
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

// TestOptOutPassesUninformedLeader has a leader of the last release that has never reached one of
// the members, and so rejects the commands of an upgraded replica. The client must fail over.
func TestOptOutPassesUninformedLeader(t *testing.T) {
	t.Parallel()
	c := clitest.LastRelease.Cluster(t, 3)
	leader, upgraded, absent := c.Members[0], c.Members[1], c.Members[2]
	c.WaitStatus(t, leader, "a cluster of three", clitest.Healthy(3, 3))
	runAs(t, c, upgraded, clitest.Plain)

	absent.Kill(t)
	leader.Kill(t)
	if err := os.Remove(filepath.Join(leader.Data, "members.rules")); err != nil {
		t.Fatal(err)
	}
	leader.Start(t)
	c.WaitStatus(t, leader, "the old replica to lead", func(s clitest.ClusterState) bool {
		if s.Leader == upgraded.ID {
			clitest.Ask(t, upgraded.Addr, "cluster", "transfer-leader", leader.ID)
		}
		return s.Leader == leader.ID
	})

	sdk := clitest.SDK(t, upgraded.Addr, client.WithFallback(leader.Addr))
	if err := sdk.Withdraw(t.Context(), "anna", "newsletter/email"); err != nil {
		t.Errorf("Withdraw() = %v, want a failover to the leader", err)
	}
}

// putRolling applies a policy that changes no decision.
func putRolling(t *testing.T, m *clitest.Member, number int) {
	t.Helper()
	shop, err := os.ReadFile(clitest.ShopPolicy)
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

// epochOf waits until a server answers a check, and returns the epoch of the answer.
func epochOf(t *testing.T, addr string) uint64 {
	t.Helper()
	var got clitest.Result
	testwait.For(t, "a response from "+addr, func() bool {
		got = clitest.Ask(t, addr, "check", "nobody", "newsletter/email", "--fully-consistent",
			"-o", "json")
		return got.Code == cli.ExitDenied
	})

	revision, err := consent.ParseRevision(clitest.Decode[checkcmd.Output](t, got.Stdout).Revision)
	if err != nil {
		t.Fatal(err)
	}
	return revision.Epoch
}

func wantEpoch(t *testing.T, addr string, want uint64) {
	t.Helper()
	if got := epochOf(t, addr); got != want {
		t.Errorf("epochOf(%s) = %x, want %x", addr, got, want)
	}
}
