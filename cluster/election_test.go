package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// TestMajorityElects has n1 miss changes of the members, and a withdrawal. After a power loss of
// all, only a bare majority of the new voters returns, n1 among them. It elects a leader that has the
// withdrawal.
func TestMajorityElects(t *testing.T) {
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
