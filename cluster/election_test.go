package cluster

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// TestMajorityElects keeps n1 down during membership changes and a withdrawal. After a cluster-wide
// power loss, only a bare quorum of the new voters restarts, including n1. The quorum must elect a
// leader that has the withdrawal.
func TestMajorityElects(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, test := range []struct {
		name             string
		voters, learners int
		promoted         []string
		removed          []string
		returning        []string // restarted in addition to n1
	}{
		{name: "no change", voters: 3, returning: []string{"n3"}},
		{name: "a removal", voters: 4, removed: []string{"n2"}, returning: []string{"n3"}},
		{name: "two removals", voters: 5, removed: []string{"n2", "n4"}, returning: []string{"n3"}},
		{
			name: "two promotions", voters: 3, learners: 2, promoted: []string{"l1", "l2"},
			returning: []string{"l1", "l2"},
		},
		{
			name: "a replacement", voters: 3, learners: 1, promoted: []string{"l1"},
			removed: []string{"n2"}, returning: []string{"l1"},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, test.voters, test.learners, nil)
				c.handOver(t, "n3")
				c.kill("n1")

				leader := c.node("n3")
				for _, id := range test.promoted {
					added := leader.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, 0)
					if err := added.Error(); err != nil {
						t.Fatal(err)
					}
				}
				for _, id := range test.removed {
					if err := leader.raft.RemoveServer(raft.ServerID(id), 0, 0).Error(); err != nil {
						t.Fatal(err)
					}
					c.kill(id)
				}
				mustWrite(t, leader, withdrawal(t, "anna"))
				for _, id := range c.running() {
					c.kill(id)
				}

				majority := append([]string{"n1"}, test.returning...)
				for _, id := range majority {
					c.start(id)
				}
				c.waitReady(majority...)
				wantWithdrawal(t, c.node("n1"), "anna")
			})
		})
	}
}

// wantWithdrawal checks that the subject's last event is a withdrawal.
func wantWithdrawal(t *testing.T, n *Node, subject string) {
	t.Helper()
	events := historyOf(t, n, subject)
	if len(events) == 0 || events[len(events)-1].Event.Kind != event.Withdrawn {
		t.Errorf("history of %s on %s = %v, want a withdrawal as the last event",
			subject, n.ID(), events)
	}
}

// TestElectionsAreExplained kills the leader, causing an election, and then a follower, causing a
// loss of quorum. The logs must give the reason for both, and must not report the initial election
// as a failure.
func TestElectionsAreExplained(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		books := map[string]*logtest.Recorder{}
		c := newCluster(t, 3, 0, func(o *Options) {
			books[o.NodeID] = &logtest.Recorder{}
			o.Logger = books[o.NodeID].Logger()
		})
		explained := func(level slog.Level, text string) bool {
			for _, id := range c.running() {
				for _, line := range books[id].Lines("level=" + level.String()) {
					if strings.Contains(line, text) {
						return true
					}
				}
			}
			return false
		}
		if !explained(slog.LevelInfo, "starting an election: no leader") {
			t.Error("log has no INFO line with the reason for the initial election")
		}
		c.kill(c.leader())
		testwait.For(t, "the election reason to be logged", func() bool {
			return explained(slog.LevelInfo, "starting an election: no heartbeat")
		})
		c.kill(c.followers()[0])
		testwait.For(t, "the leader to log why it stepped down", func() bool {
			return explained(slog.LevelWarn, "stopped leading: no response")
		})
	})
}

// TestElectionTimeoutFitsTheBound checks that the election timeout is limited to a quarter of the
// staleness bound, whether the bound is configured locally or inherited from the cluster.
func TestElectionTimeoutFitsTheBound(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	o := memoryOptions(t, vfs.NewMem())
	o.tuning.electionTimeout = 0
	o.MaxStaleness, o.ElectionTimeout = 2*time.Second, time.Second
	if err := o.Validate(); err == nil {
		t.Error("Validate(ElectionTimeout=1s, MaxStaleness=2s) = nil, want an error")
	}
	o.ElectionTimeout = time.Millisecond
	if err := o.Validate(); err == nil {
		t.Error("Validate(ElectionTimeout=1ms) = nil, want an error")
	}
	o.MaxStaleness, o.ElectionTimeout = 0, 700*time.Millisecond
	n := openNode(t, o)
	got, want := n.raft.ReloadableConfig().ElectionTimeout, defaultMaxStaleness/electionsPerBound
	if got != want {
		t.Errorf("effective election timeout for 700ms with the default bound = %s, want %s",
			got, want)
	}
}
