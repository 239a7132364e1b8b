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

// TestTransferToAStalledVoter tries again and again to transfer leadership to a voter that accepts
// no entries. Each attempt ends soon, writes succeed after each, and once the voter is back it gets
// the leadership. The same holds after the leader has lost its leadership and got it back in
// between.
func TestTransferToAStalledVoter(t *testing.T) {
	for name, stall := range map[string]func(
		m *memCluster, stalled bool, leader, successor, other *memRaft,
	){
		"cut off": func(m *memCluster, off bool, l, s, o *memRaft) {
			m.setCut(off, s, l, o)
		},
		"its disk stands still": func(m *memCluster, off bool, _, s, _ *memRaft) {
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
							t.Fatalf("round %d: a transfer to who takes no entries ended after %s "+
								"with %v", round, took, err)
						}
						if err := leader.transfer.Apply([]byte("after")).Error(); err != nil {
							t.Fatalf("round %d: after a transfer has failed, a write fails: %v",
								round, err)
						}
					}
					stall(m, false, leader, successor, other)
					time.Sleep(5 * time.Second)
					for _, to := range []*memRaft{successor, leader} {
						from, _ := m.leader()
						if err := from.transfer.To(to.id, to.id); err != nil {
							t.Fatalf("round %d: a transfer to %s, which is back: %v",
								round, to.id, err)
						}
						if now, _ := m.leader(); now != to {
							t.Fatalf("round %d: %s leads instead of %s", round, now.id, to.id)
						}
						time.Sleep(time.Second)
					}
				}
			})
		})
	}
}

// TestTransferFromASlowDisk transfers leadership while the leader's disk takes long for each entry
// and writers wait for it. The entry that the disk is storing isn't waited for.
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
				defer func() { // Raft doesn't answer the entries that wait when it is shut down
					close(stop)
					writers.Wait()
				}()
				time.Sleep(3 * takes / 2)
				given := make(chan error, 1)
				go func() { given <- leader.transfer.To(others[0].id, others[0].id) }()
				time.Sleep(3 * testElectionTimeout)
				if others[0].State() != raft.Leader {
					t.Error("the successor doesn't lead after three election timeouts")
				}
				if err := <-given; err != nil {
					t.Errorf("the transfer returned %v", err)
				}
				time.Sleep(10 * takes)
				if now, _ := m.leader(); now != others[0] {
					t.Errorf("%s leads later, want %s", now.id, others[0].id)
				}
			})
		})
	}
}

// TestTransferTakesNoEntries: while leadership is being transferred, an entry is refused and in no
// log.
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
			t.Errorf("an entry during a transfer: %v", err)
		}
		err = leader.transfer.To(others[1].id, "")
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			t.Errorf("a second transfer at a time: %v", err)
		}
		if leader.LastIndex() != last {
			t.Error("the entry is in the log")
		}
		if err := <-given; err == nil {
			t.Error("leadership went to who takes no entries")
		}
		m.setStalled(false, others[0])
	})
}
