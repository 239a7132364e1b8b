package raftfix

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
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
				m.setRoundTrip(tt.trip)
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

// Load causes no election, even with slow disks, slow links, or a follower that keeps campaigning.
func TestBusyClusterKeepsItsLeader(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, disturb := range map[string]func(m *memCluster, leader *memRaft, others []*memRaft){
		"slow disks": func(m *memCluster, _ *memRaft, _ []*memRaft) {
			for _, r := range m.rafts {
				r.disk.sync.Store(int64(testElectionTimeout / 4))
			}
		},
		"distant voters": func(m *memCluster, _ *memRaft, _ []*memRaft) {
			m.setRoundTrip(testElectionTimeout / 2)
		},
		"a follower that can't reach the leader": func(
			m *memCluster, leader *memRaft, others []*memRaft,
		) {
			m.setCut(true, leader, others[0])
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				leader, others := m.leader()
				m.apply(leader, "first")
				term := leader.CurrentTerm()

				// The pause comes first, because a follower with a stale log would lose anyway.
				time.Sleep(time.Second)
				disturb(m, leader, others)
				time.Sleep(10 * time.Second)
				for began := time.Now(); time.Since(began) < time.Minute; {
					m.apply(leader, "load")
					time.Sleep(10 * time.Millisecond)
				}

				for _, r := range m.rafts {
					if got := r.CurrentTerm(); got != term {
						t.Errorf("term of %s = %d, want %d", r.id, got, term)
					}
				}
			})
		})
	}
}

// TestFailover compares failovers with those of unmodified Raft, in virtual time. They must be
// faster, and must not need more elections, even between distant voters.
func TestFailover(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range []struct {
		voters    int
		roundTrip time.Duration
	}{
		{3, time.Millisecond},
		{3, testElectionTimeout / 2},
		{5, testElectionTimeout / 2},
	} {
		t.Run(fmt.Sprintf("%d voters, round trip %s", tt.voters, tt.roundTrip), func(t *testing.T) {
			got := simulateFailovers(t, tt.voters, tt.roundTrip, false)
			plain := simulateFailovers(t, tt.voters, tt.roundTrip, true)
			t.Logf("got %+v, unmodified Raft %+v", got, plain)

			if limit := plain.median * 9 / 10; got.median > limit {
				t.Errorf("median failover = %s, want at most %s", got.median, limit)
			}
			// Raft's timers are random. The margin is about four standard errors.
			if limit := plain.terms * 1.2; got.terms > limit {
				t.Errorf("terms per failover = %.2f, want at most %.2f", got.terms, limit)
			}
		})
	}
}

// failoverCost summarizes simulated failovers.
type failoverCost struct {
	median time.Duration // the time until there is a new leader
	terms  float64       // the mean number of elections
}

// simulateFailovers cuts off the leaders of many new clusters. For plain, see startMemCluster.
func simulateFailovers(t *testing.T, voters int, roundTrip time.Duration, plain bool) failoverCost {
	t.Helper()
	const failovers = 300
	var took []time.Duration
	var terms uint64

	for range failovers {
		synctest.Test(t, func(t *testing.T) {
			m := startMemCluster(t, voters, testCommitTimeout, plain)
			defer m.close()
			m.leader()
			m.setRoundTrip(roundTrip)
			time.Sleep(time.Second + rand.N(time.Second))

			leader, others := m.leader()
			term, began := leader.CurrentTerm(), time.Now()
			m.setCut(true, leader, others...)
			next, _ := m.leader(idsOf(others)...)
			took = append(took, time.Since(began))
			terms += next.CurrentTerm() - term
		})
	}

	slices.Sort(took)
	return failoverCost{median: took[failovers/2], terms: float64(terms) / failovers}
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
