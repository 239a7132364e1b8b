package cluster

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// TestMajorityElects has n1 miss changes of the members, and a withdrawal. After a power loss of
// all, only a bare majority of the new voters returns, n1 among them. It elects a leader that has
// the withdrawal.
func TestMajorityElects(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, test := range []struct {
		name             string
		voters, learners int
		promoted         []string
		removed          []string
		returning        []string // beside n1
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

// wantWithdrawal tests that the last event of a subject is a withdrawal.
func wantWithdrawal(t *testing.T, n *Node, subject string) {
	t.Helper()
	events := historyOf(t, n, subject)
	if len(events) == 0 || events[len(events)-1].Event.Kind != consent.Withdrawn {
		t.Errorf("%s has %v on %s, want a withdrawal", subject, events, n.ID())
	}
}

// TestElectionsAreExplained kills the leader, and then another replica: the first leaves followers
// without a leader, the second a leader without a majority. The log explains both, and a start
// isn't reported as a fault.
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
			t.Error("the first election isn't explained")
		}
		c.kill(c.leader())
		testwait.For(t, "an election that is explained", func() bool {
			return explained(slog.LevelInfo, "starting an election: no heartbeat")
		})
		c.kill(c.followers()[0])
		testwait.For(t, "a leader that says why it stops", func() bool {
			return explained(slog.LevelWarn, "stopped leading: no response")
		})
	})
}

// TestElectionTimeoutFitsTheBound requests more than a quarter of the staleness bound, which is
// given or the cluster's.
func TestElectionTimeoutFitsTheBound(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	o := memoryOptions(t, vfs.NewMem())
	o.tuning.electionTimeout = 0
	o.MaxStaleness, o.ElectionTimeout = 2*time.Second, time.Second
	if err := o.Validate(); err == nil {
		t.Error("an election timeout of half the staleness bound is valid")
	}
	o.ElectionTimeout = time.Millisecond
	if err := o.Validate(); err == nil {
		t.Error("an election timeout of a millisecond is valid")
	}
	o.MaxStaleness, o.ElectionTimeout = 0, 700*time.Millisecond
	n := openNode(t, o)
	got, want := n.raft.ReloadableConfig().ElectionTimeout, defaultMaxStaleness/electionsPerBound
	if got != want {
		t.Errorf("with the default bound, an election timeout of 700ms counts as %s, want %s",
			got, want)
	}
}
