package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// Round-trip times of up to half the election timeout don't trigger an election, as documented in
// the help for serve. Round-trip times above the timeout make leadership unstable.
func TestQuietClusterKeepsItsLeader(t *testing.T) {
	for _, tt := range []struct {
		trip time.Duration
		kept bool
	}{
		{0, true}, {testElectionTimeout / 2, true},
		{testElectionTimeout + testElectionTimeout/4, false},
	} {
		t.Run(tt.trip.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				m.mu.Lock()
				m.roundTrip = tt.trip
				m.mu.Unlock()
				time.Sleep(10 * time.Second)
				highest := func() (term uint64) {
					for _, r := range m.rafts {
						term = max(term, r.CurrentTerm())
					}
					return term
				}
				before := highest()
				time.Sleep(2 * time.Minute)
				if after := highest(); (after == before) != tt.kept {
					t.Errorf("term went from %d to %d in two idle minutes, unchanged = %t, want %t",
						before, after, after == before, tt.kept)
				}
			})
		})
	}
}

// In TestSlowVote, the leader of three voters fails while one follower has a slow disk. The
// remaining voters must elect a stable leader regardless of the write latency.
func TestSlowVote(t *testing.T) {
	t.Parallel()
	for _, sync := range []time.Duration{
		10 * time.Millisecond, 100 * time.Millisecond, 400 * time.Millisecond, 4 * time.Second,
	} {
		t.Run(sync.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, leader, other := electSlowly(t, sync, 10*time.Minute, false)
				defer m.close()
				if leader == nil {
					t.Fatal("no leader was elected within ten minutes")
				}
				time.Sleep(5 * time.Minute) // let a competing election finish
				leader, _ = m.leader(leader.id, other.id)
				term := leader.CurrentTerm()
				m.apply(leader, "an entry")
				time.Sleep(time.Minute)
				if now := leader.CurrentTerm(); leader.State() != raft.Leader || now != term {
					t.Errorf("%s was leader in term %d and is %s in term %d a minute later, want "+
						"no change", leader.id, term, leader.State(), now)
				}
			})
		})
	}
}

// electSlowly starts three voters, slows down the disk of one follower, and partitions the leader.
// It returns the new leader and the remaining voter, or nil if no leader is elected within the
// limit.
func electSlowly(
	t *testing.T, sync, limit time.Duration, plain bool,
) (m *memCluster, leader, other *memRaft) {
	t.Helper()
	m = startMemCluster(t, 3, testCommitTimeout, plain)
	dead, others := m.leader()
	time.Sleep(time.Second)
	others[0].disk.sync.Store(int64(sync))
	m.setCut(true, dead, others...)
	for began := time.Now(); time.Since(began) < limit; time.Sleep(10 * time.Millisecond) {
		for i, r := range others {
			if r.State() == raft.Leader {
				return m, r, others[1-i]
			}
		}
	}
	return m, nil, nil
}
