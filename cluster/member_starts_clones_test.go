package cluster

import (
	"bytes"
	"context"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// waitRemembered waits until all other running replicas have recorded the voter's latest start.
func (c *testCluster) waitRemembered(id string) {
	c.tb.Helper()
	for _, other := range c.running() {
		testwait.For(c.tb, other+" to remember the start of "+id, func() bool {
			report, _ := c.node(other).Report(c.tb.Context())
			return other == id || bytes.Equal(report.GetOthersStarted()[id], c.node(id).dir.Start())
		})
	}
}

// TestCloneWithTheSameAddress starts a clone that advertises the address of the stopped original.
// The clone is unreachable at that address, so it can't vote or lock out the original.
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
		if clone.notes.LastReport("n1") == nil {
			t.Fatal("clone's LastReport(n1) = nil, want a report")
		}
		if clone.copies.MayVote("n1") {
			t.Error("clone's MayVote(n1) = true, want false")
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

// The status warns about a rejected clone until a replica is accepted at the clone's address.
func TestCloneWarningClears(t *testing.T) {
	testlong.Skip(t)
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
			found := r.warnings.Text("a copy of a replica") != ""
			return found
		})
	}
	<-clone.start() // The clone is rejected during or shortly after startup.
	testwait.For(t, "the status to report the clone", warns)
	original.stop()
	clone.stop()
	clone.o.DataDir = original.o.DataDir
	clone.wantReady(clone.start())
	testwait.For(t, "the warning to clear", func() bool { return !warns() })
}

// backingOffPeers fails calls immediately until the connection is closed, like gRPC during
// reconnect backoff.
type backingOffPeers struct {
	Peers
	backingOff atomic.Bool
}

func (p *backingOffPeers) Report(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	if p.backingOff.Load() && of.Address == "n3" {
		return nil, consent.ErrUnreached
	}
	if of.Address == "elsewhere" {
		return &peerv1.ReportResponse{Instance: []byte("clone")}, nil
	}
	return p.Peers.Report(ctx, of)
}

func (p *backingOffPeers) Keep(peers []Peer) {
	if !slices.Contains(peers, Peer{ID: "n3", Address: "n3"}) {
		p.backingOff.Store(false)
	}
}

// A connection in reconnect backoff doesn't prove that the original replica is down, so the clone
// is still rejected.
func TestCloneBesideRestartedOriginal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		peers := new(backingOffPeers)
		c := newCluster(t, 3, 0, func(o *Options) {
			if o.NodeID == "n1" {
				peers.Peers, o.Peers = o.Peers, peers
			}
		})
		peers.backingOff.Store(true)
		err := c.node("n1").ChangeMembership(t.Context(), &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED, NodeId: "n3",
			Address: "elsewhere", Instance: []byte("clone"), Start: []byte("start"),
		})
		wantError(t, err, consent.ErrUnknownMember, "has a copy of its data")
	})
}
