package raftfix

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestReplicationBackoff partitions a follower long enough for Raft's built-in backoff to reach ten
// seconds.
func TestReplicationBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		m.apply(leader, "before")
		away := others[0]
		m.setCut(true, away, leader, others[1])
		m.apply(leader, "meanwhile")
		time.Sleep(time.Minute)
		m.setCut(false, away, leader, others[1])
		time.Sleep(memTimeout + time.Second) // allow for one lost heartbeat
		if got := away.entries(); !slices.Contains(got, "meanwhile") {
			t.Errorf("reconnected follower applied %q, want it to include %q", got, "meanwhile")
		}
		if leader.transport.backoff.isBlocked(raft.ServerID(away.id)) {
			t.Error("isBlocked(reconnected follower) = true, want false")
		}
		if leader.State() != raft.Leader {
			t.Errorf("leader.State() = %v, want Leader", leader.State())
		}
	})
}

// TestReplicationBackoffOfADeposedLeader partitions the leader until a new leader is elected.
func TestReplicationBackoffOfADeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		old, others := m.leader()
		m.apply(old, "before")
		m.setCut(true, old, others...)
		lost := old.Apply([]byte("lost"), 0)
		leader, _ := m.leader(others[0].id, others[1].id)
		m.apply(leader, "after")
		time.Sleep(time.Minute)
		if lost.Error() == nil {
			t.Error("Apply() on a partitioned leader succeeded, want an error")
		}
		m.setCut(false, old, others...)
		time.Sleep(memTimeout + time.Second)
		if got := old.entries(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("old leader applied %q, want [before after]", got)
		}
	})
}

// TestWaitForHeartbeatEnds verifies that waitForHeartbeat returns as soon as the follower responds
// or the leader stops replicating to it.
func TestWaitForHeartbeatEnds(t *testing.T) {
	for name, end := range map[string]func(m *memCluster, leader, away *memRaft){
		"the member is removed": func(_ *memCluster, leader, away *memRaft) {
			if err := leader.RemoveServer(raft.ServerID(away.id), 0, 0).Error(); err != nil {
				t.Error(err)
			}
		},
		"the member moves": func(_ *memCluster, leader, away *memRaft) {
			if err := leader.AddVoter(
				raft.ServerID(away.id), "elsewhere", 0, 0,
			).Error(); err != nil {
				t.Error(err)
			}
		},
		"leadership is lost": func(m *memCluster, leader, _ *memRaft) {
			for _, other := range m.rafts {
				if other != leader {
					m.setCut(true, leader, other)
				}
			}
			time.Sleep(2 * testElectionTimeout)
		},
		"a newer term": func(_ *memCluster, leader, _ *memRaft) {
			leader.transport.backoff.mu.Lock()
			defer leader.transport.backoff.mu.Unlock()
			leader.transport.backoff.term = 100
		},
		"Raft shuts down": func(_ *memCluster, leader, _ *memRaft) { leader.Shutdown() },
		"a heartbeat succeeds": func(_ *memCluster, leader, away *memRaft) {
			leader.transport.backoff.release(raft.ServerID(away.id))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				leader, others := m.leader()
				away := others[0]
				m.setCut(true, away, leader, others[1])
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					leader.transport.backoff.waitForHeartbeat(raft.ServerID(away.id),
						raft.ServerAddress(away.id), leader.CurrentTerm())
				}()
				time.Sleep(time.Minute)
				select {
				case <-ended:
					t.Fatal("waitForHeartbeat(unreachable follower) returned, want it to block")
				default:
				}
				if !leader.transport.backoff.isBlocked(raft.ServerID(away.id)) {
					t.Error("isBlocked(unreachable follower) = false, want true")
				}
				end(m, leader, away)
				synctest.Sleep(backoffPoll)
				select {
				case <-ended:
				default:
					t.Error("waitForHeartbeat() is still blocked, want it to return")
				}
			})
		})
	}
}

// closingStream is a stream that signals when it is closed.
type closingStream struct {
	io.Reader
	closed chan struct{}
}

func (s *closingStream) Close() error { close(s.closed); return nil }

// A snapshot is closed while its receiver is unreachable, so that it doesn't hold disk space.
func TestReplicationBackoffClosesTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		away := others[0]
		m.setCut(true, away, leader, others[1])
		stream, ended := &closingStream{strings.NewReader(""), make(chan struct{})},
			make(chan error, 1)
		go func() {
			ended <- leader.transport.backoff.InstallSnapshot(raft.ServerID(away.id),
				raft.ServerAddress(away.id),
				&raft.InstallSnapshotRequest{Term: leader.CurrentTerm()},
				new(raft.InstallSnapshotResponse), stream)
		}()
		<-stream.closed
		time.Sleep(time.Minute)
		select {
		case err := <-ended:
			t.Fatalf("InstallSnapshot(unreachable follower) = %v, want it to block", err)
		default:
		}
		leader.transport.backoff.release(raft.ServerID(away.id))
		if err := <-ended; err == nil {
			t.Error("InstallSnapshot(unreachable follower) succeeded, want an error")
		}
	})
}

// installingFollower is a Network whose InstallSnapshot blocks until installed is closed.
type installingFollower struct {
	Network
	installed chan struct{}
}

func (f *installingFollower) InstallSnapshot(
	_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, _ io.Reader,
) error {
	<-f.installed
	response.Success = true
	return nil
}

// A leader waits indefinitely for a follower to install a snapshot, but shutdown interrupts the
// wait.
func TestShutdownEndsASnapshotTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		follower := &installingFollower{installed: make(chan struct{})}
		defer close(follower.installed)

		sender := &replicationBackoff{Network: follower, raft: leader.transport.backoff.raft}
		stream := &closingStream{strings.NewReader(""), make(chan struct{})}
		ended := make(chan error, 1)
		go func() {
			ended <- sender.InstallSnapshot(raft.ServerID(others[0].id),
				raft.ServerAddress(others[0].id),
				&raft.InstallSnapshotRequest{Term: leader.CurrentTerm()},
				new(raft.InstallSnapshotResponse), stream)
		}()
		time.Sleep(2 * SnapshotStall)
		if len(ended) > 0 {
			t.Fatalf("InstallSnapshot() = %v, want it to block until shutdown", <-ended)
		}

		leader.Shutdown()
		if err := <-ended; !errors.Is(err, errNotReplicating) {
			t.Errorf("InstallSnapshot = %v, want %v", err, errNotReplicating)
		}
		<-stream.closed
	})
}
