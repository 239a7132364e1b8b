package raftfix

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/consentd/consentd/internal/test/testlong"
)

// TestTransferToAStalledVoter repeatedly tries to transfer leadership to a voter that accepts no
// entries. Each attempt fails fast, and later writes succeed. The transfer succeeds once the voter
// recovers. The same holds after the leader has lost and regained leadership.
func TestTransferToAStalledVoter(t *testing.T) {
	for name, stall := range map[string]func(
		m *memCluster, stalled bool, leader, successor, other *memRaft,
	){
		"cut off": func(m *memCluster, off bool, l, s, o *memRaft) {
			m.setCut(off, s, l, o)
		},
		"disk stalled": func(m *memCluster, off bool, _, s, _ *memRaft) {
			m.setStalled(off, s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				leader, others := m.leader()
				successor, other := others[0], others[1]
				m.apply(leader, "before")
				time.Sleep(time.Second)
				for round := range 3 {
					stall(m, true, leader, successor, other)
					for range 5 {
						m.apply(leader, "what the heir lacks")
						began := time.Now()
						err := leader.transfer.To(successor.id, successor.id)
						if took := time.Since(began); err == nil ||
							took > 2*testElectionTimeout+transferPoll {
							t.Fatalf("round %d: To(stalled voter) = %v after %s, want an error "+
								"within two election timeouts", round, err, took)
						}
						if err := leader.transfer.Apply([]byte("after")).Error(); err != nil {
							t.Fatalf("round %d: Apply() after a failed transfer = %v, want nil",
								round, err)
						}
					}
					stall(m, false, leader, successor, other)
					time.Sleep(5 * time.Second)
					for _, to := range []*memRaft{successor, leader} {
						from, _ := m.leader()
						if err := from.transfer.To(to.id, to.id); err != nil {
							t.Fatalf("round %d: To(%s) after the voter recovered = %v, want nil",
								round, to.id, err)
						}
						if now, _ := m.leader(); now != to {
							t.Fatalf("round %d: leader = %s, want %s", round, now.id, to.id)
						}
						time.Sleep(time.Second)
					}
				}
			})
		})
	}
}

// TestTransferFromASlowDisk transfers leadership while writers are blocked on the leader's slow
// disk. The transfer doesn't wait for the disk write in progress.
func TestTransferFromASlowDisk(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, takes := range []time.Duration{
		testElectionTimeout / 2, testElectionTimeout, 6 * testElectionTimeout,
		60 * testElectionTimeout,
	} {
		t.Run(takes.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				leader, others := m.leader()
				m.apply(leader, "before")
				time.Sleep(time.Second)
				leader.disk.sync.Store(int64(takes))
				stop := make(chan struct{})
				var writers sync.WaitGroup
				for range 4 {
					writers.Go(func() {
						for {
							select {
							case <-stop:
								return
							case <-time.After(time.Millisecond):
								_ = leader.transfer.Apply([]byte("load")).Error()
							}
						}
					})
				}
				defer func() { // Raft doesn't resolve pending futures on shutdown.
					close(stop)
					writers.Wait()
				}()
				time.Sleep(3 * takes / 2)
				given := make(chan error, 1)
				go func() { given <- leader.transfer.To(others[0].id, others[0].id) }()
				time.Sleep(3 * testElectionTimeout)
				if others[0].State() != raft.Leader {
					t.Error("transfer target did not become leader within three election timeouts")
				}
				if err := <-given; err != nil {
					t.Errorf("transfer.To() = %v, want nil", err)
				}
				time.Sleep(10 * takes)
				if now, _ := m.leader(); now != others[0] {
					t.Errorf("leader after the transfer = %s, want %s", now.id, others[0].id)
				}
			})
		})
	}
}

// During a leadership transfer, new entries are rejected and never reach the log.
func TestTransferTakesNoEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		m.apply(leader, "before")
		time.Sleep(time.Second)
		m.setStalled(true, others[0])
		m.apply(leader, "what the heir lacks")
		given := make(chan error, 1)
		go func() { given <- leader.transfer.To(others[0].id, others[0].id) }()
		synctest.Wait()
		last := leader.LastIndex()
		err := leader.transfer.Apply([]byte("meanwhile")).Error()
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Errorf("Apply() during a transfer = %v, want ErrLeadershipTransferInProgress", err)
		}
		err = leader.transfer.To(others[1].id, "")
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Errorf("To() during another transfer = %v, want ErrLeadershipTransferInProgress", err)
		}
		if leader.LastIndex() != last {
			t.Errorf("LastIndex() after a rejected entry = %d, want %d", leader.LastIndex(), last)
		}
		if err := <-given; err == nil {
			t.Error("transfer.To(stalled voter) succeeded, want an error")
		}
		m.setStalled(false, others[0])
	})
}
