package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/hashicorp/raft"
)

// load is a background workload that uses a new subject for each write.
type load struct {
	acknowledged atomic.Int64
	stop         func()
}

// startLoad starts one writer per replica. A failed write fails the test.
func startLoad(tb testing.TB, c *testCluster, ids ...string) *load {
	tb.Helper()
	l := &load{}
	stopped := make(chan struct{})
	var writers sync.WaitGroup
	for _, id := range ids {
		n := c.node(id)
		writers.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stopped:
					return
				default:
				}
				// Use a generous timeout for slow machines. This test doesn't measure latency.
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				_, err := n.Write(ctx, grant(tb, fmt.Sprintf("%s-%d", id, i)))
				cancel()
				if err != nil {
					tb.Errorf("Write() on %s: %v", id, err)
					return
				}
				l.acknowledged.Add(1)
				<-time.After(time.Millisecond) // Block so that virtual time can advance.
			}
		})
	}
	l.stop = sync.OnceFunc(func() { close(stopped); writers.Wait() })
	tb.Cleanup(l.stop)
	return l
}

// waitMore waits until the given number of additional writes have been acknowledged.
func (l *load) waitMore(tb testing.TB, writes int64) {
	tb.Helper()
	enough := l.acknowledged.Load() + writes
	testwait.For(tb, fmt.Sprintf("%d more writes", writes), func() bool {
		return l.acknowledged.Load() >= enough
	})
}

// verify stops the writers, and checks that every replica has all acknowledged writes.
func (l *load) verify(tb testing.TB, c *testCluster) {
	tb.Helper()
	l.stop()
	c.waitEqual()
	for _, id := range c.running() {
		if got := int64(c.node(id).store.Stats().Subjects); got != l.acknowledged.Load() {
			tb.Errorf("%s has %d subjects, want %d (one per acknowledged write)",
				id, got, l.acknowledged.Load())
		}
	}
}

// isInterrupted reports whether a membership change failed because of an election, or because too
// few voters were healthy afterwards.
func isInterrupted(err error) bool {
	return errors.Is(err, consent.ErrNoLeader) || regexp.MustCompile(
		"outcome unknown|try again|hasn't said whether|healthy").MatchString(err.Error())
}

// mustChange applies a membership change, retrying if an election interrupts it.
func mustChange(tb testing.TB, change func(context.Context, string) error, id string) {
	tb.Helper()
	var failed error
	defer func() {
		if tb.Failed() {
			tb.Logf("last error from the membership change for %s: %v", id, failed)
		}
	}()
	testwait.For(tb, "a membership change for "+id, func() bool {
		err := change(tb.Context(), id)
		if err == nil || failed != nil && errors.Is(err, consent.ErrUnknownMember) {
			return true
		}
		if failed = err; !isInterrupted(err) {
			tb.Fatalf("membership change for %s failed: %v", id, err)
		}
		return false
	})
}

func TestRemovalUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		gone := c.followers()[1]
		stay := slices.DeleteFunc(c.running(), func(id string) bool { return id == gone })
		l := startLoad(t, c, stay...)
		l.waitMore(t, 20)
		mustChange(t, c.node(stay[0]).RemoveMember, gone)
		l.waitMore(t, 20)
		testwait.For(t, "the other voter to see the removal", func() bool {
			return memberIDs(status(t, c.node(stay[1]))) == strings.Join(stay, " ")
		})
		c.stop(gone)
		l.verify(t, c)
	})
}

// TestLeaderRemovalUnderLoad removes the leader, sending the request either to a learner or to the
// leader itself. The leader transfers leadership first.
func TestLeaderRemovalUnderLoad(t *testing.T) {
	t.Parallel()
	for _, asked := range []string{"a learner", "itself"} {
		t.Run(asked, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1, nil)
				gone := c.leader()
				stay := slices.DeleteFunc(c.running(), func(id string) bool { return id == gone })
				l := startLoad(t, c, stay...)
				l.waitMore(t, 20)
				n := c.node("l1")
				if asked == "itself" {
					n = c.node(gone)
				}
				mustChange(t, n.RemoveMember, gone)
				l.waitMore(t, 20)
				testwait.For(t, "the learner to see the removal", func() bool {
					return memberIDs(status(t, c.node("l1"))) == strings.Join(stay, " ")
				})
				c.stop(gone)
				l.verify(t, c)
			})
		})
	}
}

func TestTransferUnderLoadLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		l := startLoad(t, c, c.ids...)
		handed := 0
		for i := 0; i < 6 || handed == 0; i++ {
			l.waitMore(t, 10)
			from := c.leader()
			to := ""
			if i%2 == 1 {
				to = c.followers()[0]
			}
			led, err := c.node(c.ids[i%3]).TransferLeadership(t.Context(), to)
			if err != nil {
				// An election may interrupt the transfer.
				t.Logf("leadership transfer from %s to %q failed: %v", from, to, err)
				continue
			}
			if led == from || to != "" && led != to {
				t.Errorf("TransferLeadership(%q) = %s, want the requested leader and not %s",
					to, led, from)
			}
			handed++
		}
		l.verify(t, c)
	})
}

func TestPromotionUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, func(o *Options) {
			o.tuning.promotionInterval = 50 * time.Millisecond
		})
		l := startLoad(t, c, "n1", "l1")
		testwait.For(t, "the learner to become a voter", func() bool {
			return !slices.ContainsFunc(status(t, c.node("l1")).GetMembers(),
				func(m *consentv1.Member) bool {
					return m.GetRole() == consentv1.MemberRole_MEMBER_ROLE_LEARNER
				})
		})
		l.waitMore(t, 10)
		l.verify(t, c)
	})
}

// TestDemotedLeaderFollows demotes the leader directly in Raft. This simulates a demotion that the
// previous leader proposed and that takes effect late.
func TestDemotedLeaderFollows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		demoted := c.leader()
		demotion := c.node(demoted).raft.DemoteVoter(raft.ServerID(demoted), 0, 0)
		if err := demotion.Error(); err != nil {
			t.Fatal(err)
		}
		next := c.otherLeader(demoted)
		mustWrite(t, c.node(next), grant(t, "after"))
		c.waitReady(demoted)
		c.waitEqual()
	})
}

// Every member records a demotion, so that no later leader promotes the learner automatically. A
// manual promotion clears that setting.
func TestDemotedStaysLearner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, nil)
		demoted := c.followers()[1]
		mustChange(t, c.node(demoted).DemoteMember, demoted)
		for _, id := range c.ids {
			testwait.For(t, "the demotion to be recorded on "+id, func() bool {
				return c.node(id).store.StaysLearner(demoted)
			})
		}
		fit := func() bool {
			return !slices.ContainsFunc(status(t, c.node("l1")).GetMembers(),
				func(m *consentv1.Member) bool { return !m.GetHealthy() })
		}
		testwait.For(t, "all members to be healthy", fit)
		mustChange(t, c.node("l1").PromoteMember, demoted)
		if c.node(c.leader()).store.StaysLearner(demoted) {
			t.Errorf("StaysLearner(%s) after promotion = true, want false", demoted)
		}
	})
}

func TestMembersWithoutALeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		left := c.followers()[0]
		for _, id := range c.ids {
			if id != left {
				c.stop(id)
			}
		}
		n := c.node(left)
		testwait.For(t, "the status to report no leader", func() bool {
			return status(t, n).GetLeader() == ""
		})
		s := status(t, n)
		if memberIDs(s) != "n1 n2 n3" || s.GetFailuresTolerated() != 0 || s.GetNodeId() != left {
			t.Errorf("Status() = %v, want node %s, members n1 n2 n3, and 0 failures tolerated",
				s, left)
		}
		if err := n.RemoveMember(t.Context(), c.ids[0]); !errors.Is(err, consent.ErrNoLeader) {
			t.Errorf("RemoveMember() without a leader = %v, want %v", err, consent.ErrNoLeader)
		}
		if _, err := n.TransferLeadership(t.Context(), ""); !errors.Is(err, consent.ErrNoLeader) {
			t.Errorf("TransferLeadership() without a leader = %v, want %v",
				err, consent.ErrNoLeader)
		}
		if err := n.BackUp(t.Context(), io.Discard); !errors.Is(err, consent.ErrNoLeader) {
			t.Errorf("BackUp() without a leader = %v, want %v", err, consent.ErrNoLeader)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := n.DemoteMember(ctx, left); !errors.Is(err, consent.ErrNoLeader) {
			t.Errorf("DemoteMember() with a deadline and no leader = %v, want %v",
				err, consent.ErrNoLeader)
		}
	})
}

func TestStatus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, func(o *Options) {
			o.Version, o.Listen = "v9", []string{"there:7433"}
		})
		mustWrite(t, c.node("l1"), grant(t, "anna"))
		c.waitEqual()
		leader := c.leader()
		for _, id := range c.ids {
			var s *consentv1.GetClusterStatusResponse
			testwait.For(t, "all members to be healthy and caught up", func() bool {
				s = status(t, c.node(id))
				return s.GetLeader() == leader &&
					!slices.ContainsFunc(s.GetMembers(), func(m *consentv1.Member) bool {
						return !m.GetHealthy()
					})
			})
			if s.GetNodeId() != id || memberIDs(s) != "l1 n1 n2 n3" ||
				s.GetFailuresTolerated() != 1 || s.GetTerm() == 0 {
				t.Errorf("Status() on %s = %v, want its node id, 4 members, a term, and 1 failure "+
					"tolerated", id, s)
			}
			if s.GetMaxStaleness().AsDuration() != 2*time.Second {
				t.Errorf("MaxStaleness on %s = %s, want 2s", id, s.GetMaxStaleness().AsDuration())
			}
			for _, m := range s.GetMembers() {
				want := consentv1.MemberRole_MEMBER_ROLE_VOTER
				switch m.GetId() {
				case leader:
					want = consentv1.MemberRole_MEMBER_ROLE_LEADER
				case "l1":
					want = consentv1.MemberRole_MEMBER_ROLE_LEARNER
				}
				if m.GetRole() != want || m.GetAddress() != m.GetId() || m.GetVersion() != "v9" ||
					m.GetListen()[0] != "there:7433" ||
					m.GetApplied() == 0 || m.GetTrailsLeaderBy() != 0 || m.GetLastContact() == nil {
					t.Errorf("Status() on %s: member %s = %v, want an up-to-date member with "+
						"role %s", id, m.GetId(), m, want)
				}
			}
		}
	})
}

// TestStatusOfADeadMember: an unreachable member delays the status by half a second, and is
// reported as unhealthy.
func TestStatusOfADeadMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		dead := c.followers()[0]
		c.isolate(dead)
		began := time.Now()
		s := status(t, c.node(c.leader()))
		if took := time.Since(began); took > health.ReportTimeout+100*time.Millisecond {
			t.Errorf("Status() took %s, want at most ReportTimeout plus 100ms", took)
		}
		for _, m := range s.GetMembers() {
			if m.GetHealthy() != (m.GetId() != dead) ||
				(m.GetLastContact() == nil) != (m.GetId() == dead) {
				t.Errorf("member status = %v, want only %s to be unhealthy and unreachable",
					m, dead)
			}
		}
		if s.GetFailuresTolerated() != 0 {
			t.Errorf("FailuresTolerated = %d, want 0", s.GetFailuresTolerated())
		}
	})
}

// A follower's status includes the time at which another member became unhealthy, and the load
// reported by other members.
func TestStatusOfAFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			o.tuning.promotionInterval = 50 * time.Millisecond
		})
		leader, asked, dead := c.leader(), c.followers()[0], c.followers()[1]
		c.node(leader).ReportLoad(func() *consentv1.MemberLoad {
			return &consentv1.MemberLoad{ChecksPerSecond: 7}
		})
		began := time.Now().Truncate(time.Second)
		c.isolate(dead)
		var s *consentv1.GetClusterStatusResponse
		testwait.For(t, "the fault to be detected", func() bool {
			s = status(t, c.node(asked))
			return slices.ContainsFunc(s.GetMembers(), func(m *consentv1.Member) bool {
				return m.GetId() == dead && m.GetUnhealthySince() != nil
			})
		})
		for _, m := range s.GetMembers() {
			if m.GetId() == dead && m.GetUnhealthySince().AsTime().Before(began) ||
				m.GetId() != dead && m.GetUnhealthySince() != nil ||
				m.GetId() == leader && m.GetLoad().GetChecksPerSecond() != 7 {
				t.Errorf("Status() on %s: member = %v, want only %s unhealthy since %s, and "+
					"leader load 7", asked, m, dead, began)
			}
		}
	})
}

// TestStatsOfMembers checks the membership and leadership metrics on each replica.
func TestStatsOfMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, func(o *Options) {
			o.tuning.promotionInterval = 50 * time.Millisecond
		})
		for _, id := range c.ids {
			testwait.For(t, "the learner to become a voter on "+id, func() bool {
				return c.node(id).Stats().Voters == 4
			})
		}
		leader := c.leader()
		testwait.For(t, "the leader to report a fault tolerance of 1", func() bool {
			return c.node(leader).Stats().FailuresTolerated == 1
		})
		changes := c.node("l1").Stats().LeaderChanges
		mustWrite(t, c.node(c.followers()[0]), grant(t, "anna"))
		for _, id := range c.ids {
			s := c.node(id).Stats()
			if s.Leads != (id == leader) || !s.LeaderKnown || s.LeaderChanges == 0 ||
				s.Members != 4 || s.Voters != 4 ||
				(s.FailuresTolerated < 0) != (id != leader) ||
				(s.Forwarded > 0) != (id == c.followers()[0]) || s.LastContact < 0 {
				t.Errorf("Stats() on %s = %+v, want metrics for 4 voters with leader %s",
					id, s, leader)
			}
		}
		c.stop(leader)
		testwait.For(t, "another leader to be seen", func() bool {
			return c.node(c.running()[0]).Stats().LeaderChanges > changes
		})
	})
}

func TestTakeSnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := openNode(t, memoryOptions(t, vfs.NewMem()))
		wrote := mustWrite(t, n, grant(t, "anna"))
		for range 2 { // The second snapshot has no new entries.
			index, err := n.TakeSnapshot(t.Context())
			if err != nil || index < wrote.Revision.Index {
				t.Errorf("TakeSnapshot() = %d, %v, want an index of at least %d",
					index, err, wrote.Revision.Index)
			}
		}
	})
}

func status(tb testing.TB, n *Node) *consentv1.GetClusterStatusResponse {
	tb.Helper()
	s, err := n.Status(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func memberIDs(s *consentv1.GetClusterStatusResponse) string {
	var ids []string
	for _, m := range s.GetMembers() {
		ids = append(ids, m.GetId())
	}
	return strings.Join(ids, " ")
}
