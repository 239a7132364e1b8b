package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// waitRemembered waits until the other running replicas remember the start of a voter.
func (c *testCluster) waitRemembered(id string) {
	c.tb.Helper()
	for _, other := range c.running() {
		testwait.For(c.tb, other+" to remember the start of "+id, func() bool {
			report, _ := c.node(other).Report(c.tb.Context())
			return other == id || bytes.Equal(report.GetOthersStarted()[id], c.node(id).dir.start())
		})
	}
}

// TestCloneWithTheSameAddress starts a clone that names the address of the original, which is down.
// Nobody reaches the clone there. So it doesn't vote, and doesn't lock the original out.
func TestCloneWithTheSameAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.kill("n3")
		o := c.replicas["n3"].o
		o.FS = c.replicas["n3"].fs.CrashClone(vfs.CrashCloneCfg{})
		o.Peers = &testPeers{Peers: noPeers{}, net: c.net, from: "clone"}
		o.tuning.transport = func(id string) raftfix.Network {
			_, transport := raft.NewInmemTransport(raft.ServerAddress(id))
			return transport
		}
		clone := openWithoutWaiting(t, o)
		time.Sleep(5 * time.Second)
		if clone.notes.lastReport("n1") == nil {
			t.Fatal("the clone hasn't reached n1")
		}
		if clone.voteFloor.Load() != nil {
			t.Error("the clone may vote")
		}
		closeNode(t, clone)
		c.start("n3")
		c.waitReady("n3")
		c.waitRemembered("n3")
	})
}

func openWithoutWaiting(tb testing.TB, o Options) *Node {
	tb.Helper()
	n, err := Open(tb.Context(), o)
	if err != nil {
		tb.Fatal(err)
	}
	return n
}

// TestCopyWithoutStarts puts a copy back that a released version has written, while the only other
// voter with a withdrawal is down. A replaced replica of such a version looks the same, so the copy
// isn't refused. It doesn't vote without that voter until it has caught up.
func TestCopyWithoutStarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.stop("n3")
		image := c.replicas["n3"].fs.CrashClone(vfs.CrashCloneCfg{})
		if err := image.Remove("data/" + startsFile); err != nil {
			t.Fatal(err)
		}
		c.start("n3")
		c.waitRemembered("n3")
		c.handOver(t, "n1")
		c.stop("n2")
		mustWrite(t, c.node("n1"), withdrawal(t, "anna"))
		c.kill("n1")
		c.kill("n3")
		c.replicas["n3"].fs = image
		c.start("n2")
		wantNoLeader := func() {
			t.Helper()
			c.start("n3")
			time.Sleep(5 * time.Second)
			if c.node("n2").Ready() == nil {
				t.Fatal("the copy has helped to elect a leader without the withdrawal")
			}
		}
		wantNoLeader()

		// n1 answers, but its entries reach nobody before the next loss of power.
		c.replicas["n1"].o.tuning.transport = func(id string) raftfix.Network {
			_, transport := raft.NewInmemTransport(raft.ServerAddress(id))
			return transport
		}
		c.start("n1")
		testwait.For(t, "n3 to vote", func() bool { return c.node("n3").voteFloor.Load() != nil })
		c.kill("n1")
		c.kill("n3")
		wantNoLeader()

		c.replicas["n1"].o.tuning.transport = c.replicas["n2"].o.tuning.transport
		c.start("n1")
		c.waitReady(c.ids...)
		c.waitRemembered("n3")
		if events := historyOf(t, c.node("n3"), "anna"); len(events) != 1 {
			t.Errorf("anna has %v, want her withdrawal", events)
		}
	})
}

// TestCloneOfStoppedVoter starts a copy of a cleanly stopped voter at another address, beside a
// voter that lacks the same withdrawal. The copy says what it waits for.
func TestCloneOfStoppedVoter(t *testing.T) {
	t.Parallel()
	c := newRealCluster(t, 3)
	leader, followers := c.leader()
	behind, original := followers[0], followers[1]
	behind.stop()
	original.stop()
	clone := c.build()
	clone.o.NodeID = original.o.NodeID
	if err := os.CopyFS(clone.o.DataDir, os.DirFS(original.o.DataDir)); err != nil {
		t.Fatal(err)
	}
	original.wantReady(original.start())
	mustWrite(t, original.Node, withdrawal(t, "anna"))
	leader.stop()
	original.stop()
	for _, r := range []*realReplica{behind, clone} {
		if err := <-r.start(); err != nil {
			t.Fatal(err)
		}
	}
	clone.wantWaiting(original.peerAddress, leader.o.NodeID, "force-new")
}

// TestWarningOfACopyEnds: the status names a refused address until a replica is accepted there.
func TestWarningOfACopyEnds(t *testing.T) {
	t.Parallel()
	c := newRealCluster(t, 3)
	leader, followers := c.leader()
	original := followers[0]
	clone := c.build()
	clone.o.NodeID = original.o.NodeID
	original.stop()
	if err := os.CopyFS(clone.o.DataDir, os.DirFS(original.o.DataDir)); err != nil {
		t.Fatal(err)
	}
	original.wantReady(original.start())
	warns := func() bool {
		return slices.ContainsFunc([]*realReplica{leader, followers[1]}, func(r *realReplica) bool {
			_, found := r.warnings.Load(copyWarning)
			return found
		})
	}
	<-clone.start() // it is refused now, or soon
	testwait.For(t, "the status to name the clone", warns)
	original.stop()
	clone.stop()
	clone.o.DataDir = original.o.DataDir
	clone.wantReady(clone.start())
	testwait.For(t, "the warning to end", func() bool { return !warns() })
}

// TestCloneFromBeforeGrowth starts a copy that doesn't know the third voter, beside a voter that
// lacks a withdrawal. With the third voter, it catches up and votes, as a moved replica has to.
func TestCloneFromBeforeGrowth(t *testing.T) {
	t.Parallel()
	c := newRealCluster(t, 2)
	behind, original := c.replicas[0], c.replicas[1]
	original.stop()
	image := t.TempDir()
	if err := os.CopyFS(image, os.DirFS(original.o.DataDir)); err != nil {
		t.Fatal(err)
	}
	original.wantReady(original.start())
	third := c.build()
	third.o.Join = []string{behind.listen, original.listen}
	third.wantReady(third.start())
	testwait.For(t, "three voters", func() bool {
		return !slices.ContainsFunc(c.replicas, func(r *realReplica) bool {
			listed, _ := splitMembers(r.servers(), third.o.NodeID)
			return listed.ID == "" || listed.Suffrage != raft.Voter
		})
	})
	behind.stop()
	testwait.For(t, "a leader", func() bool { return original.leads() || third.leads() })
	mustWrite(t, original.Node, withdrawal(t, "anna"))
	original.stop()
	third.stop()

	// The others learn no later start of the original, as if the copy were made while it ran.
	starts, err := os.ReadFile(filepath.Join(original.o.DataDir, startsFile))
	if err == nil {
		err = os.WriteFile(filepath.Join(image, startsFile), starts, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	clone := c.build()
	clone.o.NodeID, clone.o.DataDir, clone.o.Join = original.o.NodeID, image, c.addresses()
	for _, r := range []*realReplica{behind, clone} {
		if err := <-r.start(); err != nil {
			t.Fatal(err)
		}
	}
	clone.wantWaiting(third.o.NodeID, "never a copy")

	third.wantReady(third.start())
	testwait.For(t, "the moved voter to vote", func() bool { return clone.voteFloor.Load() != nil })
	waitReady(t, clone.Node)
	if events := historyOf(t, clone.Node, "anna"); len(events) != 1 {
		t.Errorf("anna has %v, want her withdrawal", events)
	}
}

// wantWaiting tests that a replica that has just started doesn't vote, and what it says about that.
func (r *realReplica) wantWaiting(says ...string) {
	tb := r.cluster.tb
	tb.Helper()
	if err := r.confirmStart(tb.Context(), r.servers()); err != nil || r.voteFloor.Load() != nil {
		tb.Fatalf("%s doesn't wait for the voter that is down: %v", r.o.NodeID, err)
	}
	warning, _ := r.warnings.Load(waitingWarning)
	for _, part := range says {
		if !strings.Contains(fmt.Sprint(warning), part) {
			tb.Errorf("%s says %q, want %q in it", r.o.NodeID, warning, part)
		}
	}
}
