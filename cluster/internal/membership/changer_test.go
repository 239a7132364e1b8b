package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// testTimeout is both the election timeout and the promotion interval.
const testTimeout = 20 * time.Millisecond

func newTestChanger(tb testing.TB, id string, replica Replica, r *raft.Raft) *Changer {
	tb.Helper()
	return NewChanger(Options{
		Self: id, Replica: replica, Raft: r, Notes: newTestNotes(tb, id),
		Logger: slog.New(slog.DiscardHandler), SettleTimeout: 4 * testTimeout,
	})
}

// raftCluster is a cluster of in-memory Raft nodes without stores, for testing membership changes.
// It tracks the StaysLearner flags itself. Health reports are derived from Raft unless a test
// overrides them.
type raftCluster struct {
	tb       testing.TB
	nodes    map[string]*raftClusterNode
	mu       sync.Mutex
	learners map[string]bool
	altered  map[string]func(*peerv1.ReportResponse) error
}

type raftClusterNode struct {
	*Changer
	raft      *raft.Raft
	transport *raft.InmemTransport
}

// raftMemberNode implements Replica for a raftClusterNode.
type raftMemberNode struct {
	*raftCluster
	raft *raft.Raft
}

func (n raftMemberNode) Health(ctx context.Context) health.Cluster {
	_, leader := n.raft.LeaderWithID()
	return health.Collect(ctx, n.raft.GetConfiguration().Configuration().Servers, string(leader),
		time.Second, n.report)
}

func (n raftMemberNode) TransferTo(to raftconf.Peer) error {
	return n.raft.LeadershipTransferToServer(raft.ServerID(to.ID),
		raft.ServerAddress(to.Address)).Error()
}

func (raftMemberNode) Unresponsive(string) bool { return false }

func (raftMemberNode) AnswersAt(context.Context, raftconf.Peer) bool { return false }

func (raftMemberNode) MovedAddress(raftconf.Peer) string { return "" }

func (raftMemberNode) ProbeDisks() {}

// noopFSM ignores all entries.
type noopFSM struct{}

func (noopFSM) Apply(*raft.Log) any { return nil }

func (noopFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("no snapshots here") }

func (noopFSM) Restore(io.ReadCloser) error { return errors.New("no snapshots here") }

// newRaftCluster starts the given voters and waits until the cluster has a leader and is healthy.
func newRaftCluster(tb testing.TB, voters ...string) *raftCluster {
	tb.Helper()
	c := &raftCluster{
		tb: tb, nodes: map[string]*raftClusterNode{}, learners: map[string]bool{},
		altered: map[string]func(*peerv1.ReportResponse) error{},
	}
	for _, id := range voters {
		c.start(id)
	}
	if err := c.nodes[voters[0]].raft.BootstrapCluster(
		raft.Configuration{Servers: serversOf(voters...)},
	).Error(); err != nil {
		tb.Fatal(err)
	}
	c.waitHealthy()
	return c
}

// start starts a node that waits to be added to the cluster.
func (c *raftCluster) start(id string) {
	c.tb.Helper()
	config := raft.DefaultConfig()
	config.LocalID, config.Logger = raft.ServerID(id), hclog.NewNullLogger()
	config.HeartbeatTimeout, config.ElectionTimeout = testTimeout, testTimeout
	config.LeaderLeaseTimeout = testTimeout
	config.ShutdownOnRemove = false
	logs := raft.NewInmemStore()
	address, transport := raft.NewInmemTransport(raft.ServerAddress(id + ":7444"))
	for _, other := range c.nodes {
		transport.Connect(other.transport.LocalAddr(), other.transport)
		other.transport.Connect(address, transport)
	}
	r, err := raft.NewRaft(config, noopFSM{}, logs, logs, raft.NewDiscardSnapshotStore(), transport)
	if err != nil {
		c.tb.Fatal(err)
	}
	c.tb.Cleanup(func() {
		if err := r.Shutdown().Error(); err != nil {
			c.tb.Error(err)
		}
	})
	n := &raftClusterNode{raft: r, transport: transport}
	n.Changer = newTestChanger(c.tb, id, raftMemberNode{c, r}, r)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[id] = n
}

// leader waits for a leader that is confirmed by a quorum, and returns it.
func (c *raftCluster) leader() *raftClusterNode {
	c.tb.Helper()
	var leads *raftClusterNode
	testwait.For(c.tb, "a leader", func() bool {
		for _, n := range c.nodes {
			if n.raft.State() == raft.Leader && n.raft.VerifyLeader().Error() == nil {
				leads = n
				return true
			}
		}
		return false
	})
	return leads
}

func (c *raftCluster) report(_ context.Context, of raftconf.Peer) (*peerv1.ReportResponse, error) {
	c.mu.Lock()
	n := c.nodes[of.ID]
	c.mu.Unlock()
	if n == nil || n.raft.State() == raft.Shutdown {
		return nil, errors.New("connection refused")
	}
	term, last := n.raft.CurrentTerm(), n.raft.LastIndex()
	r := &peerv1.ReportResponse{
		Term: term, LastTerm: term, LastIndex: last, Applied: last + 10_000, Ready: true,
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if alter := c.altered[of.ID]; alter != nil {
		return r, alter(r)
	}
	return r, nil
}

// alter applies f to all future health reports from a member.
func (c *raftCluster) alter(id string, f func(*peerv1.ReportResponse) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.altered[id] = f
}

func (c *raftCluster) SetMember(_ context.Context, m store.MemberCommand) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.learners[m.ID] = m.StaysLearner && !m.Removed
	return nil
}

func (c *raftCluster) StaysLearner(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.learners[id]
}

// waitHealthy waits until all members are healthy.
func (c *raftCluster) waitHealthy() {
	c.tb.Helper()
	testwait.For(c.tb, "all members to be healthy", func() bool {
		r := c.leader().replica.Health(c.tb.Context())
		return health.CountHealthy(r.Members) == len(r.Members)
	})
}

// change submits a membership change to the leader.
func (c *raftCluster) change(what string, id string) error {
	c.tb.Helper()
	kind := peerv1.MembershipChange(peerv1.MembershipChange_value["MEMBERSHIP_CHANGE_"+what])
	change := &peerv1.ChangeMembershipRequest{
		Change: kind, NodeId: strings.TrimSuffix(id, "?"), Learner: strings.HasSuffix(id, "?"),
	}
	if what == "ADD" {
		change.Address = change.GetNodeId() + ":7444"
	}
	return c.leader().Change(c.tb.Context(), change)
}

// must applies a membership change to each id, retrying if an election interrupts it.
func (c *raftCluster) must(what string, ids ...string) {
	c.tb.Helper()
	for _, id := range ids {
		testwait.For(c.tb, what+" "+id, func() bool {
			err := c.change(what, id)
			if err != nil {
				c.tb.Logf("Change(%s %s) failed: %v", what, id, err)
			}
			return err == nil || what == "REMOVE" && errors.Is(err, consent.ErrUnknownMember)
		})
	}
}

// members returns the leader's member list, with learner ids suffixed by "?".
func (c *raftCluster) members() string {
	c.tb.Helper()
	var ids []string
	for _, m := range c.leader().replica.Health(c.tb.Context()).Members {
		if m.Voter {
			ids = append(ids, m.ID)
		} else {
			ids = append(ids, m.ID+"?")
		}
	}
	return strings.Join(ids, " ")
}

// followers returns the sorted ids of all voters except the leader.
func (c *raftCluster) followers() []string {
	c.tb.Helper()
	var ids []string
	r := c.leader().replica.Health(c.tb.Context())
	for _, m := range r.Voters(r.Leader) {
		ids = append(ids, m.ID)
	}
	return ids
}

func (c *raftCluster) expect(want string) {
	c.tb.Helper()
	if got := c.members(); got != want {
		c.tb.Errorf("members() = %q, want %q", got, want)
	}
}

func TestMembershipChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1")
		c.start("n2")
		c.start("n3")
		c.must("ADD", "n2", "n3?", "n2") // changes are idempotent
		c.expect("n1 n2? n3?")
		if c.StaysLearner("n2") || !c.StaysLearner("n3") {
			t.Errorf("StaysLearner(n2), StaysLearner(n3) = %t, %t, want false, true",
				c.StaysLearner("n2"), c.StaysLearner("n3"))
		}
		c.waitHealthy()
		c.must("PROMOTE", "n2", "n3", "n3")
		c.expect("n1 n2 n3")
		if c.StaysLearner("n3") {
			t.Error("StaysLearner(n3) after promotion = true, want false")
		}
		gone, demoted := c.followers()[0], c.followers()[1]
		c.must("DEMOTE", demoted, demoted)
		if !c.StaysLearner(demoted) {
			t.Errorf("StaysLearner(%s) after demotion = false, want true", demoted)
		}
		c.must("REMOVE", gone, demoted)
		c.expect(c.leader().self)
		if c.StaysLearner(demoted) {
			t.Errorf("StaysLearner(%s) after removal = true, want false", demoted)
		}
	})
}

func TestMemberAddressChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		moved := c.followers()[1]
		move := &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD, NodeId: moved,
			Address: "elsewhere:7444", Learner: true,
		}
		if err := c.leader().Change(t.Context(), move); err != nil {
			t.Fatal(err)
		}
		c.expect("n1 n2 n3")
		r := c.leader().replica.Health(t.Context())
		if got := r.Find(moved).Address; got != "elsewhere:7444" {
			t.Errorf("address of %s = %s, want elsewhere:7444", moved, got)
		}
		if c.StaysLearner(moved) {
			t.Error("StaysLearner() after a voter's address change = true, want false")
		}
	})
}

func TestMembershipRefusals(t *testing.T) {
	t.Parallel()
	dead := func(*peerv1.ReportResponse) error { return errors.New("connection refused") }
	behind := func(r *peerv1.ReportResponse) error {
		r.Applied -= 5000
		return nil
	}
	for _, test := range []struct {
		name   string
		voters int
		change string
		whom   string // L: the leader, F: a follower, X: the unhealthy follower, else an id
		ill    func(*peerv1.ReportResponse) error
		want   error
		words  string
	}{
		{"the last voter", 1, "REMOVE", "L", nil, consent.ErrMembership,
			"the last voter: add a replica"},
		{"the last vote", 1, "DEMOTE", "L", nil, consent.ErrMembership,
			"the last voter: add a replica"},
		{"too few left", 3, "REMOVE", "F", dead, consent.ErrMembership,
			"of the remaining 2 voters, 1 would be healthy"},
		{"too few votes", 3, "DEMOTE", "F", dead, consent.ErrMembership,
			"(X failed to report its status (connection refused)): repair or remove"},
		{"the leader, and too few left", 3, "REMOVE", "L", dead, consent.ErrMembership,
			"1 would be healthy"},
		{"nobody to lead", 2, "TRANSFER", "", dead, consent.ErrMembership,
			"no other voter can lead (X failed to report its status"},
		{"not fit to lead", 3, "TRANSFER", "X", dead, consent.ErrMembership,
			"only a healthy voter can lead"},
		{"a learner to lead", 1, "TRANSFER", "l1", nil, consent.ErrMembership,
			"l1 is a learner, and only a voter can lead: promote it"},
		{"a learner that trails", 1, "PROMOTE", "l1", behind, consent.ErrMembership,
			"l1 trails the leader by 5000 entries"},
		{"lagging learner, three voters", 3, "PROMOTE", "l1", behind, consent.ErrMembership,
			"l1 trails the leader by 5000 entries: wait until"},
		{"a dead learner", 1, "PROMOTE", "l1", dead, consent.ErrMembership,
			"l1 failed to report its status (connection refused)"},
		{"unknown member", 1, "REMOVE", "n9", nil, consent.ErrUnknownMember,
			`expected one of l1, n1, got "n9"`},
		{"unknown learner", 1, "PROMOTE", "n9", nil, consent.ErrUnknownMember, `got "n9"`},
		{"no id", 1, "ADD", "", nil, consent.ErrMembership, "invalid replica"},
		{"no change", 1, "NONE", "L", nil, consent.ErrMembership, "doesn't support the change"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newRaftCluster(t, []string{"n1", "n2", "n3"}[:test.voters]...)
				c.start("l1")
				c.must("ADD", "l1?")
				c.waitHealthy()
				leader := c.leader()
				before, led := c.members(), leader.self
				ill, whom := "l1", test.whom
				if f := c.followers(); len(f) > 0 && whom != "l1" {
					ill, whom = f[0], strings.NewReplacer("X", f[0], "F", f[len(f)-1]).Replace(whom)
				}
				whom = strings.ReplaceAll(whom, "L", led)
				if test.ill != nil {
					c.alter(ill, test.ill)
				}
				err := c.change(test.change, whom)
				if words := strings.ReplaceAll(test.words, "X", ill); !errors.Is(err, test.want) ||
					!strings.Contains(err.Error(), words) {
					t.Errorf("Change() = %v, want %v containing %q", err, test.want, words)
				}
				c.expect(before)
				if now := c.leader(); now != leader {
					t.Errorf("leader after a rejected change = %s, want %s", now.self, led)
				}
			})
		})
	}
}

func TestDuplicateAddressIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1")
		err := c.leader().Change(t.Context(), &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD, NodeId: "n2", Address: "n1:7444",
		})
		if !errors.Is(err, consent.ErrMembership) ||
			!strings.Contains(err.Error(), "n1:7444 is already used by n1") {
			t.Errorf("Change(duplicate address) = %v, want ErrMembership naming the owner n1", err)
		}
	})
}

// TestLeaderTransfersBeforeLosingVote checks that removing or demoting the leader first transfers
// leadership, leaving the change to the new leader.
func TestLeaderTransfersBeforeLosingVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, what := range []string{"REMOVE", "DEMOTE"} {
			c := newRaftCluster(t, "n1", "n2", "n3")
			old := c.leader().self
			if err := c.change(what, old); !errors.Is(err, ErrTransferred) {
				t.Fatalf("Change(%s leader) = %v, want %v", what, err, ErrTransferred)
			}
			testwait.For(t, "another leader", func() bool { return c.leader().self != old })
			c.expect("n1 n2 n3")
			c.must(what, old)
			if got := c.members(); strings.Contains(got+" ", old+" ") {
				t.Errorf("members() after %s = %q, want no voter %s", what, got, old)
			}
		}
	})
}

func TestTransferToNamedMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		next := c.followers()[1]
		testwait.For(t, next+" to lead", func() bool {
			c.must("TRANSFER", next) // next may already be the leader
			return c.leader().self == next
		})
		c.must("TRANSFER", "")
		testwait.For(t, "a new leader", func() bool { return c.leader().self != next })
	})
}

// TestOneChangeAtATime checks that membership changes are serialized, and that a waiting change is
// rejected when its context expires.
func TestOneChangeAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1")
		leader := c.leader()
		leader.changing <- struct{}{}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		add := &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD, NodeId: "n2", Address: "n2:7444",
		}
		if err := leader.Change(ctx, add); !errors.Is(err, consent.ErrMembership) ||
			!strings.Contains(err.Error(), "another membership change") {
			t.Errorf("concurrent Change() = %v, want ErrMembership containing \"another "+
				"membership change\"", err)
		}
		<-leader.changing
		if err := leader.Change(t.Context(), add); err != nil {
			t.Error(err)
		}
	})
}

func TestFollowerRefusesChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2")
		follower := c.nodes[c.followers()[0]]
		err := follower.Change(t.Context(), &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD, NodeId: "n3", Address: "n3:7444",
		})
		if !errors.Is(err, consent.ErrNoLeader) {
			t.Errorf("Change() on a follower = %v, want %v", err, consent.ErrNoLeader)
		}
	})
}

// runPromoters runs a promoter on every node. As in package cluster, it is only active on the
// leader.
func (c *raftCluster) runPromoters() {
	for _, n := range c.nodes {
		ctx, cancel := context.WithCancel(context.Background())
		leads := func() (bool, <-chan struct{}) {
			soon, cancel := context.WithTimeout(ctx, time.Millisecond)
			context.AfterFunc(soon, cancel)
			return n.raft.State() == raft.Leader, soon.Done()
		}
		var running sync.WaitGroup
		running.Go(func() { NewPromoter(n.Changer, testTimeout).Run(ctx, leads) })
		c.tb.Cleanup(func() { cancel(); running.Wait() })
	}
}

func TestPromotesHealthyLearners(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		for i := range 3 {
			c.start(fmt.Sprintf("l%d", i))
		}
		c.alter("l2", func(r *peerv1.ReportResponse) error { r.Ready = false; return nil })
		c.runPromoters()
		c.must("ADD", "l0", "l1?", "l2")
		testwait.For(t, "the promotion", func() bool {
			return strings.HasPrefix(c.members(), "l0 ")
		})
		c.expect("l0 l1? l2? n1 n2 n3")
		c.alter("l2", nil)
		testwait.For(t, "another promotion", func() bool {
			return c.members() == "l0 l1? l2 n1 n2 n3"
		})
		c.must("DEMOTE", "l0")
		c.start("l3")
		c.must("ADD", "l3")
		testwait.For(t, "the last promotion", func() bool {
			return strings.Contains(c.members(), "l3 ")
		})
		c.expect("l0? l1? l2 l3 n1 n2 n3")
	})
}

// TestAutoPromoteChecksAgain verifies that autoPromote rechecks eligibility, because a member's
// state may have changed since the promoter selected it.
func TestAutoPromoteChecksAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		for _, id := range []string{"fit", "wished", "ill"} {
			c.start(id)
		}
		c.must("ADD", "fit", "wished?", "ill")
		c.waitHealthy()
		c.alter("ill", func(r *peerv1.ReportResponse) error { r.Ready = false; return nil })
		for _, id := range []string{"gone", "n2", "wished", "ill"} {
			if err := c.leader().autoPromote(t.Context(), id); err != nil {
				t.Errorf("autoPromote(%s) = %v, want nil", id, err)
			}
		}
		c.expect("fit? ill? n1 n2 n3 wished?")
		testwait.For(t, "the promotion", func() bool {
			err := c.leader().autoPromote(t.Context(), "fit") // may fail during an election
			return err == nil && c.members() == "fit ill? n1 n2 n3 wished?"
		})
	})
}

// newTestNotes returns empty peer state for a replica.
func newTestNotes(tb testing.TB, nodeID string) *peerstate.Notes {
	tb.Helper()
	d, err := datadir.Open(vfs.NewMem(), "data", nodeID)
	if err != nil {
		tb.Fatal(err)
	}
	return peerstate.Open(d, slog.New(slog.DiscardHandler))
}

// serversOf returns a Raft configuration for the given ids. A trailing "?" marks a learner.
func serversOf(ids ...string) []raft.Server {
	var servers []raft.Server
	for _, id := range ids {
		id, learner := strings.CutSuffix(id, "?")
		s := raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id + ":7444")}
		if learner {
			s.Suffrage = raft.Nonvoter
		}
		servers = append(servers, s)
	}
	return servers
}
