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
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// testTimeout is the election timeout, and the interval of promotions.
const testTimeout = 20 * time.Millisecond

func newTestChanger(tb testing.TB, id string, replica Replica, r *raft.Raft) *Changer {
	tb.Helper()
	return NewChanger(Options{
		Self: id, Replica: replica, Raft: r, Notes: newTestNotes(tb, id),
		Logger: slog.New(slog.DiscardHandler), SettleTimeout: 4 * testTimeout,
	})
}

// raftCluster is a cluster of in-memory Raft nodes without stores, for tests of membership changes.
// It keeps the learner preferences itself. The health reports are derived from Raft, unless a test
// alters them.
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

// raftMemberNode is the Replica of a raftClusterNode.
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

// newRaftCluster starts voters, and waits until one leads and the others follow.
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

// leader waits for a leader that a majority confirms, and returns it.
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

// alter modifies the reports of a member from now on.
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
	testwait.For(c.tb, "all to be healthy", func() bool {
		r := c.leader().replica.Health(c.tb.Context())
		return health.CountHealthy(r.Members) == len(r.Members)
	})
}

// change makes a change through the leader.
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

// must makes allowed changes, and retries after elections.
func (c *raftCluster) must(what string, ids ...string) {
	c.tb.Helper()
	for _, id := range ids {
		testwait.For(c.tb, what+" "+id, func() bool {
			err := c.change(what, id)
			if err != nil {
				c.tb.Logf("%s %s: %v", what, id, err)
			}
			return err == nil || what == "REMOVE" && errors.Is(err, consent.ErrUnknownMember)
		})
	}
}

// members returns the leader's list of members; a question mark follows a learner's id.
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

// followers returns the sorted ids of the voters that don't lead.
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
		c.tb.Errorf("the members are %s, want %s", got, want)
	}
}

func TestMembershipChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1")
		c.start("n2")
		c.start("n3")
		c.must("ADD", "n2", "n3?", "n2") // repeating a change has no effect
		c.expect("n1 n2? n3?")
		if c.StaysLearner("n2") || !c.StaysLearner("n3") {
			t.Error("n3 alone was to stay a learner")
		}
		c.waitHealthy()
		c.must("PROMOTE", "n2", "n3", "n3")
		c.expect("n1 n2 n3")
		if c.StaysLearner("n3") {
			t.Error("n3 still is to stay a learner")
		}
		gone, demoted := c.followers()[0], c.followers()[1]
		c.must("DEMOTE", demoted, demoted)
		if !c.StaysLearner(demoted) {
			t.Errorf("%s isn't to stay a learner", demoted)
		}
		c.must("REMOVE", gone, demoted)
		c.expect(c.leader().self)
		if c.StaysLearner(demoted) {
			t.Errorf("something is still wished of %s", demoted)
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
			t.Errorf("%s is at %s", moved, got)
		}
		if c.StaysLearner(moved) {
			t.Error("a change of address changed what is wished of a voter")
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
		{"a learner that trails in company", 3, "PROMOTE", "l1", behind, consent.ErrMembership,
			"l1 trails the leader by 5000 entries: wait until"},
		{"a dead learner", 1, "PROMOTE", "l1", dead, consent.ErrMembership,
			"l1 failed to report its status (connection refused)"},
		{"a stranger", 1, "REMOVE", "n9", nil, consent.ErrUnknownMember,
			`expected one of l1, n1, got "n9"`},
		{"a strange learner", 1, "PROMOTE", "n9", nil, consent.ErrUnknownMember, `got "n9"`},
		{"no id", 1, "ADD", "", nil, consent.ErrMembership, "invalid member"},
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
					t.Errorf("got %v, want %v with the words %q", err, test.want, words)
				}
				c.expect(before)
				if now := c.leader(); now != leader {
					t.Errorf("%s leads, and %s did before the refusal", now.self, led)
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
			t.Errorf("got %v, want a refusal that names whose address it is", err)
		}
	})
}

// TestLeaderTransfersBeforeLosingVote: a change that takes the leader's own vote transfers
// leadership first, and is left to the next leader.
func TestLeaderTransfersBeforeLosingVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, what := range []string{"REMOVE", "DEMOTE"} {
			c := newRaftCluster(t, "n1", "n2", "n3")
			old := c.leader().self
			if err := c.change(what, old); !errors.Is(err, ErrTransferred) {
				t.Fatalf("%s: %v, want %v", what, err, ErrTransferred)
			}
			testwait.For(t, "another leader", func() bool { return c.leader().self != old })
			c.expect("n1 n2 n3")
			c.must(what, old)
			if got := c.members(); strings.Contains(got+" ", old+" ") {
				t.Errorf("after %s of %s the members are %s", what, old, got)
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
			c.must("TRANSFER", next) // it may lead already
			return c.leader().self == next
		})
		c.must("TRANSFER", "")
		testwait.For(t, "another to lead", func() bool { return c.leader().self != next })
	})
}

// TestOneChangeAtATime: a change waits for the previous one, and is refused when its context ends.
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
			t.Errorf("got %v, want a refusal because of another change", err)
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
			t.Errorf("got %v, want %v", err, consent.ErrNoLeader)
		}
	})
}

// runPromoters runs a promoter on every node, as package cluster does while a node leads.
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
		testwait.For(t, "the promotion", func() bool { return strings.HasPrefix(c.members(), "l0 ") })
		c.expect("l0 l1? l2? n1 n2 n3")
		c.alter("l2", nil)
		testwait.For(t, "another promotion", func() bool { return c.members() == "l0 l1? l2 n1 n2 n3" })
		c.must("DEMOTE", "l0")
		c.start("l3")
		c.must("ADD", "l3")
		testwait.For(t, "the last promotion", func() bool {
			return strings.Contains(c.members(), "l3 ")
		})
		c.expect("l0? l1? l2 l3 n1 n2 n3")
	})
}

// TestAutoPromoteChecksAgain: the member's state may have changed when the promoter requests the
// promotion.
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
				t.Errorf("%s: %v", id, err)
			}
		}
		c.expect("fit? ill? n1 n2 n3 wished?")
		testwait.For(t, "the promotion", func() bool {
			err := c.leader().autoPromote(t.Context(), "fit") // an election may interrupt it
			return err == nil && c.members() == "fit ill? n1 n2 n3 wished?"
		})
	})
}

// newTestNotes returns the notes of a replica that hasn't heard of others.
func newTestNotes(tb testing.TB, nodeID string) *peerstate.Notes {
	tb.Helper()
	d, err := datadir.Open(vfs.NewMem(), "data", nodeID)
	if err != nil {
		tb.Fatal(err)
	}
	return peerstate.Open(d, slog.New(slog.DiscardHandler))
}

// serversOf returns a configuration of voters, and of learners with a trailing question mark.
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
