package membership

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/diskwatch"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// slowDiskNode is a fake Replica with hooks for disk probes and leadership transfers. Transfers
// always fail.
type slowDiskNode struct {
	Replica
	onTransfer, onProbe func()
}

func (*slowDiskNode) Unresponsive(string) bool { return false }

func (n *slowDiskNode) ProbeDisks() { n.onProbe() }

func (n *slowDiskNode) TransferTo(raftconf.Peer) error {
	n.onTransfer()
	return errors.New("injected")
}

// TestSlowDiskHandoverWaits checks that leadership is transferred only if the disk stays slow, and
// that repeated attempts back off.
func TestSlowDiskHandoverWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := leaderWithDisk(time.Second)
		fast := leaderWithDisk(time.Millisecond)
		var probes int
		var transfers []time.Duration // elapsed time at each transfer
		began := time.Now()
		node := &slowDiskNode{
			onTransfer: func() { transfers = append(transfers, time.Since(began)) },
			onProbe:    func() { probes++ },
		}
		h := slowDiskHandover{
			changer: newTestChanger(t, "n1", node, nil),
		}
		for range 100 {
			for _, now := range []*health.Cluster{slow, slow, slow, fast} {
				h.check(t.Context(), now)
				time.Sleep(time.Second)
			}
		}
		if len(transfers) > 0 || probes != 300 {
			t.Errorf("intermittently slow disk: got %d transfers and %d probes, want 0 and 300",
				len(transfers), probes)
		}
		began = time.Now()
		for time.Since(began) < 10*time.Minute {
			h.check(t.Context(), slow)
			time.Sleep(time.Second)
		}
		if len(transfers) < 10 || len(transfers) > 15 || transfers[0] != 3*time.Second {
			t.Errorf("transfer times over 10 minutes = %v, want 10 to 15 transfers starting at 3s",
				transfers)
		}
	})
}

// TestSpaceHandoverCooldown checks that consecutive leadership transfers use exponential backoff.
func TestSpaceHandoverCooldown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		leader, space := c.leader(), new(diskwatch.Space)
		h := NewSpaceHandover(leader.Changer, space)

		h.cooldown = cooldown{time.Now(), maxCooldown}
		h.handOver(t.Context())
		if now := c.leader(); now != leader {
			t.Fatalf("leader after handOver() during the cooldown = %s, want %s",
				now.self, leader.self)
		}
		if stuck := space.NoSuccessor(); stuck == nil || !strings.Contains(*stuck, "was "+
			"reelected") {
			t.Errorf("NoSuccessor() = %v, want a reason containing \"was reelected\"", stuck)
		}

		h.cooldown = cooldown{time.Now().Add(-maxCooldown / 2), minCooldown}
		h.handOver(t.Context())
		testwait.For(t, "another leader", func() bool { return c.leader() != leader })
		if h.cooldown.wait != 2*minCooldown {
			t.Errorf("cooldown.wait = %s, want %s", h.cooldown.wait, 2*minCooldown)
		}
	})
}

// leaderWithDisk returns the health of a three-voter cluster. The leader, n1, has the given log
// sync latency, and the followers have 1 ms.
func leaderWithDisk(sync time.Duration) *health.Cluster {
	all := &health.Cluster{Leader: "n1"}
	for i, took := range []time.Duration{sync, time.Millisecond, time.Millisecond} {
		all.Members = append(all.Members, health.Member{
			Peer: raftconf.Peer{ID: fmt.Sprint("n", i+1)}, Voter: true,
			Report: &peerv1.ReportResponse{LogSyncUs: took.Microseconds()},
		})
	}
	return all
}
