package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
)

// recordedCallers returns the callers in a subject's history.
func recordedCallers(tb testing.TB, n *Node, subject string) (callers []string) {
	tb.Helper()
	for _, e := range historyOf(tb, n, subject) {
		callers = append(callers, e.Caller)
	}
	return callers
}

// TestCallersInHistory writes concurrently through the leader and a follower, so that commands from
// different callers share a batch. It then removes the tenant.
func TestCallersInHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		leader := c.node(c.leader())
		testwait.For(t, "all versions to be known", func() bool {
			return leader.rules.Allow(version.NewestRules) == nil
		})
		const writes = 60
		caller := func(i int) string { return [...]string{"", "crm", "shop-web"}[i%3] }
		var writers sync.WaitGroup
		for i := range writes {
			via := c.node(c.ids[i%2])
			w := grant(t, fmt.Sprint("subject ", i))
			w.Import = i%5 == 0
			writers.Go(func() {
				ctx := t.Context()
				if name := caller(i); name != "" {
					ctx = backend.WithCaller(ctx, name)
				}
				if _, err := via.Write(ctx, w); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		c.waitEqual()
		for i := range writes {
			for _, id := range c.ids {
				got := recordedCallers(t, c.node(id), fmt.Sprint("subject ", i))
				if diff := cmp.Diff([]string{caller(i)}, got); diff != "" {
					t.Errorf("%s, write %d: recordedCallers() mismatch (-want +got):\n%s",
						id, i, diff)
				}
			}
		}
		_, err := c.node(c.followers()[0]).RemoveTenant(backend.WithCaller(t.Context(), "dpo"),
			&consentv1.RemoveTenantRequest{Tenant: "shop"})
		if err != nil {
			t.Fatal(err)
		}
		c.waitEqual() // The leader may have changed.
		if got := recordedCallers(t, leader, "subject 1"); len(got) != 1 || got[0] != "dpo" {
			t.Errorf("recordedCallers() after RemoveTenant = %q, want [dpo]", got)
		}
	})
}

// TestCallerOfPolicy stores a policy through each replica and verifies that the caller and note are
// recorded.
func TestCallerOfPolicy(t *testing.T) {
	t.Parallel()
	const want = "dpo"
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		for _, id := range c.ids {
			ctx := backend.WithCaller(t.Context(), "dpo")
			_, _, err := c.node(id).PutPolicy(ctx, backend.PolicyPut{
				Tenant: "shop", RequestID: newRequestID(t),
				Document: []byte("purposes: {" + id + ": {bases: [consent]}}\n"), Note: []byte("dpo"),
			})
			c.waitEqual()
			got, readErr := c.node("n3").Policy(t.Context(), "shop", 0)
			if err != nil || readErr != nil || got.Caller != want || string(got.Note) != want {
				t.Errorf("PutPolicy() via %s = %v, Policy() = %+v, %v, want caller and note %q",
					id, err, got, readErr, want)
			}
		}
	})
}

// TestCallersInMixedVersionCluster joins two replicas to a replica running the previous release,
// then upgrades the old replica. Writes must record their caller regardless of which version is the
// leader.
func TestCallersInMixedVersionCluster(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	program, err := released.Build(t.Context(), t.TempDir())
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	c := emptyRealCluster(t)
	first := c.build()
	old := testexec.Command(program, "serve", "--data-dir", first.o.DataDir, "--node-id", "n1",
		"--listen", first.listen, "--raft-listen", first.peerAddress, "--ops-listen", "127.0.0.1:0",
		"--pseudonym-key-file", c.key, "--bootstrap-expect", "1",
		"--election-timeout", first.o.ElectionTimeout.String(),
		"--max-staleness", first.o.MaxStaleness.String())
	if err := old.Start(); err != nil {
		t.Fatal(err)
	}
	stopped := false
	stop := func() {
		if !stopped {
			stopped = true
			_ = old.Process.Signal(syscall.SIGTERM)
			if err := old.Wait(); err != nil {
				t.Errorf("replica running the previous release exited with an error: %v", err)
			}
		}
	}
	t.Cleanup(stop)
	for range 2 {
		r := c.build()
		r.o.Join = []string{first.listen}
		r.wantReady(r.start())
	}
	newer := c.replicas[1:]
	ctx := backend.WithCaller(t.Context(), "crm")
	write := func(subject string, want ...string) {
		t.Helper()
		for _, r := range newer {
			if _, err := r.Write(ctx, grant(t, subject)); err != nil {
				t.Fatalf("Write(%q) via %s: %v", subject, r.o.NodeID, err)
			}
		}
		for _, r := range newer {
			if _, err := r.View(ctx, consent.Consistency{Full: true}); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, recordedCallers(t, r.Node, subject)); diff != "" {
				t.Errorf("recordedCallers(%q) on %s mismatch (-want +got):\n%s",
					subject, r.o.NodeID, diff)
			}
		}
	}

	// The previous release uses older rules for writes until every member has reported its version.
	testwait.For(t, "the previous release to see the new members", func() bool {
		report, err := newer[0].peers.Report(ctx, Peer{ID: "n1", Address: first.peerAddress})
		started := report.GetOthersStarted()
		return err == nil && len(started["n2"]) > 0 && len(started["n3"]) > 0
	})
	write("while the old one leads", "crm", "crm")
	testwait.For(t, "another leader", func() bool {
		_, err := newer[0].TransferLeadership(context.Background(), newer[0].o.NodeID)
		return err == nil && newer[0].Stats().Leads
	})
	write("while a new one leads", "crm", "crm")
	stop() // fails if the old replica couldn't apply an entry

	first.wantReady(first.start())
	testwait.For(t, "the upgrade to be known", func() bool {
		return newer[0].rules.Allow(version.NewestRules) == nil &&
			newer[1].rules.Allow(version.NewestRules) == nil
	})
	newer = c.replicas
	write("after the upgrade", "crm", "crm", "crm")
	write("while the old one leads", "crm", "crm", "crm", "crm", "crm")
}
