package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// newMigratedCluster returns three stopped replicas that look as if they had run an outdated
// release: their states diverge at the last entry, and they have no start history. The network has
// latency, so that tests can act during the state transfer.
func newMigratedCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newCluster(t, 3, 0, func(o *Options) { o.tuning.electionTimeout = 300 * time.Millisecond })
	leader := c.node(c.leader())
	mustWrite(t, leader, withdrawal(t, "anna"))
	c.waitEqual()

	for _, id := range c.followers() {
		n := c.node(id)
		own := store.Command{Rules: version.OldestRules, Write: n.spellings.Command(grant(t, id))}
		entry := store.EncodeEntry(n.store.Head().Stamp+1, []store.Command{own})
		if _, err := n.store.Apply(n.store.Applied()+1, entry); err != nil {
			t.Fatal(err)
		}
	}
	mustWrite(t, leader, grant(t, "at the same index"))
	synctest.Wait()

	for _, id := range append(c.followers(), c.leader()) {
		c.stop(id)
		fs := c.replicas[id].fs
		for _, name := range []string{startsFile, datadir.NotesFile} {
			if err := fs.Remove(fs.PathJoin("data", name)); err != nil {
				t.Fatal(err)
			}
		}
		for _, to := range c.ids {
			c.delay(id, to, 20*time.Millisecond)
		}
	}
	return c
}

// waitSender waits until the leader starts the state transfer, and returns the leader's id.
func (c *testCluster) waitSender() string {
	c.tb.Helper()
	testwait.For(c.tb, "the leader to send its state", func() bool {
		_, isSending := c.node(c.leader()).store.RestoreProgress()
		return isSending
	})
	return c.leader()
}

// waitSettled waits until all running replicas serve checks and have identical state.
func (c *testCluster) waitSettled() {
	c.tb.Helper()
	for _, id := range c.running() {
		testwait.For(c.tb, id+" to answer checks", func() bool {
			return answersChecks(c.node(id))
		})
	}
	c.waitEqual()
}

func wantOneEventEach(t *testing.T, n *Node, subjects ...string) {
	t.Helper()
	for _, subject := range subjects {
		if events := historyOf(t, n, subject); len(events) != 1 {
			t.Errorf("historyOf(%q) = %+v, want 1 event", subject, events)
		}
	}
}

// TestMigratedReplicasSettle starts two migrated replicas, waits for them to converge, and then
// starts the third.
func TestMigratedReplicasSettle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMigratedCluster(t)
		c.start("n1")
		c.start("n2")

		sender := c.node(c.waitSender())
		for _, id := range c.running() {
			wantError(t, c.node(id).Migrating(), consent.ErrStale, "upgraded")
			if answersChecks(c.node(id)) {
				t.Errorf("answersChecks(%s) during the state transfer = true, want false", id)
			}
		}
		mustWrite(t, sender, withdrawal(t, "bert"))
		c.waitSettled()
		epoch := sender.store.Head().Revision.Epoch

		c.start("n3")
		c.waitSettled()
		wantOneEventEach(t, c.node("n3"), "anna", "bert")
		if sender.store.Head().Revision.Epoch != epoch {
			t.Error("epoch changed after the third replica started, want no second state transfer")
		}
	})
}

// A state transfer isn't aborted as stalled while the sender is waiting for a slow member.
func TestStateTransferWaitsForSlowMember(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMigratedCluster(t)
		var editor reportEditor
		began := time.Now()
		editor.edit.Store(new(func(_ string, report *peerv1.ReportResponse) {
			if time.Since(began) < 2*initialStallTimeout {
				report.Restore.BuiltEpoch = 0
			}
		}))
		for _, id := range c.ids {
			editor.install(&c.replicas[id].o)
			c.start(id)
		}

		sender := c.node(c.waitSender())
		first, _ := sender.store.RestoreActivity()
		c.waitSettled()
		if took := time.Since(began); took < 2*initialStallTimeout {
			t.Errorf("state transfer took %s, want at least %s", took, 2*initialStallTimeout)
		}
		if sender.store.Head().Revision.Epoch != first.Epoch {
			t.Error("first state transfer was aborted, want it to complete")
		}
	})
}

// TestLeaderKilledDuringStateTransfer kills the leader during a state transfer. Opt-outs written
// before and after the kill must survive the retry.
func TestLeaderKilledDuringStateTransfer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMigratedCluster(t)
		for _, id := range c.ids {
			c.start(id)
		}

		sender := c.waitSender()
		mustWrite(t, c.node(sender), withdrawal(t, "bert"))
		c.kill(sender)
		killed := time.Now()

		next := c.node(c.leader())
		mustWrite(t, next, withdrawal(t, "carl"))
		wantError(t, next.Migrating(), consent.ErrStale, "upgraded")
		c.waitSettled()
		if took := time.Since(killed); took > 15*time.Second {
			t.Errorf("checks were unavailable for %s, want at most 15s", took)
		}

		c.start(sender)
		c.waitSettled()
		wantOneEventEach(t, c.node(sender), "anna", "bert", "carl")
	})
}
