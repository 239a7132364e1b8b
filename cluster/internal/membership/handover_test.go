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

// slowDiskNode counts transfers, which fail, and probes.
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

// TestSlowDiskHandoverWaits: leadership is handed over only if the disk stays slow, and less and
// less often.
func TestSlowDiskHandoverWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := leaderWithDisk(time.Second)
		fast := leaderWithDisk(time.Millisecond)
		var probes int
		var transfers []time.Duration // since the beginning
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
			t.Errorf("with a disk that is slow now and then: %d transfers, %d probes; want none "+
				"and 300", len(transfers), probes)
		}
		began = time.Now()
		for time.Since(began) < 10*time.Minute {
			h.check(t.Context(), slow)
			time.Sleep(time.Second)
		}
		if len(transfers) < 10 || len(transfers) > 15 || transfers[0] != 3*time.Second {
			t.Errorf("in ten minutes, leadership was transferred at %v; want 10 to 15 times, first "+
				"after 3s", transfers)
		}
	})
}

// TestSpaceHandoverCooldown: a replica that has just transferred its leadership waits before the
// next transfer, each time longer.
func TestSpaceHandoverCooldown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newRaftCluster(t, "n1", "n2", "n3")
		leader, space := c.leader(), new(diskwatch.Space)
		h := NewSpaceHandover(leader.Changer, space)

		h.cooldown = cooldown{time.Now(), maxCooldown}
		h.handOver(t.Context())
		if now := c.leader(); now != leader {
			t.Fatalf("%s leads, and %s had handed over a moment before", now.self, leader.self)
		}
		if stuck := space.NoSuccessor(); stuck == nil || !strings.Contains(*stuck, "was "+
			"reelected") {
			t.Errorf("writes are refused because %v", stuck)
		}

		h.cooldown = cooldown{time.Now().Add(-maxCooldown / 2), minCooldown}
		h.handOver(t.Context())
		testwait.For(t, "another leader", func() bool { return c.leader() != leader })
		if h.cooldown.wait != 2*minCooldown {
			t.Errorf("the next handover waits for %s", h.cooldown.wait)
		}
	})
}

// leaderWithDisk returns the health of three voters. The leader n1 takes some time to store an
// entry, and the others a millisecond.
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
