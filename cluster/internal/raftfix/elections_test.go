package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestQuietClusterKeepsItsLeader: round trips of up to half the election timeout cause no election,
// as the help of serve promises. If they are longer than the whole timeout, no leader lasts.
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
					t.Errorf("in two quiet minutes the term went from %d to %d", before, after)
				}
			})
		})
	}
}

// TestSlowVote has the leader of three voters die while the disk of another one is slow. The other
// two have to elect a leader that stays, whatever a write takes.
func TestSlowVote(t *testing.T) {
	t.Parallel()
	for _, sync := range []time.Duration{
		10 * time.Millisecond, 100 * time.Millisecond, 400 * time.Millisecond, 4 * time.Second,
	} {
		t.Run(sync.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, leader, other := electSlowly(t, sync, false)
				defer m.close()
				if leader == nil {
					t.Fatal("there is no leader after ten minutes")
				}
				time.Sleep(5 * time.Minute) // the other voter may have been about to be elected too
				leader, _ = m.leader(leader.id, other.id)
				term := leader.CurrentTerm()
				m.apply(leader, "an entry")
				time.Sleep(time.Minute)
				if now := leader.CurrentTerm(); leader.State() != raft.Leader || now != term {
					t.Errorf("%s led in term %d, and is %s in term %d a minute later",
						leader.id, term, leader.State(), now)
				}
			})
		})
	}
}

// electSlowly starts three voters and cuts the leader off while each write takes some time on the
// disk of another voter. It returns the next leader and the third voter, or nil if nobody is
// elected within ten minutes.
func electSlowly(
	t *testing.T, sync time.Duration, plain bool,
) (m *memCluster, leader, other *memRaft) {
	t.Helper()
	m = startMemCluster(t, 3, testCommitTimeout, plain)
	dead, others := m.leader()
	time.Sleep(time.Second)
	others[0].disk.sync.Store(int64(sync))
	m.setCut(true, dead, others...)
	for began := time.Now(); time.Since(began) < 10*time.Minute; time.Sleep(10 * time.Millisecond) {
		for i, r := range others {
			if r.State() == raft.Leader {
				return m, r, others[1-i]
			}
		}
	}
	return m, nil, nil
}
