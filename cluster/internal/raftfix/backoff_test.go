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

// TestReplicationBackoff cuts a follower off for so long that Raft alone would wait for ten seconds
// before its next attempt.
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
		time.Sleep(memTimeout + time.Second) // a heartbeat may have been lost just before
		if got := away.entries(); !slices.Contains(got, "meanwhile") {
			t.Errorf("a follower that came back has only %q", got)
		}
		if leader.backoff.isBlocked(raft.ServerID(away.id)) {
			t.Error("the leader goes on waiting for it")
		}
		if leader.State() != raft.Leader {
			t.Error("the leader was deposed")
		}
	})
}

// TestReplicationBackoffOfADeposedLeader cuts a leader off until another one leads.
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
			t.Error("an entry was committed by a leader without followers")
		}
		m.setCut(false, old, others...)
		time.Sleep(memTimeout + time.Second)
		if got := old.entries(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the old leader has applied %q", got)
		}
	})
}

// TestWaitForHeartbeatEnds: a call stops waiting for a follower as soon as that is of no use any
// more.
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
			leader.backoff.mu.Lock()
			defer leader.backoff.mu.Unlock()
			leader.backoff.term = 100
		},
		"Raft shuts down": func(_ *memCluster, leader, _ *memRaft) { leader.Shutdown() },
		"a heartbeat back": func(_ *memCluster, leader, away *memRaft) {
			leader.backoff.release(raft.ServerID(away.id))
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
					leader.backoff.waitForHeartbeat(raft.ServerID(away.id),
						raft.ServerAddress(away.id), leader.CurrentTerm())
				}()
				time.Sleep(time.Minute)
				select {
				case <-ended:
					t.Fatal("it didn't wait")
				default:
				}
				if !leader.backoff.isBlocked(raft.ServerID(away.id)) {
					t.Error("nobody seems to be away")
				}
				end(m, leader, away)
				time.Sleep(backoffPoll)
				synctest.Wait()
				select {
				case <-ended:
				default:
					t.Error("it goes on waiting")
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

// TestReplicationBackoffClosesTheSnapshot: a snapshot takes no disk space while its receiver is
// unreachable.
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
			ended <- leader.backoff.InstallSnapshot(raft.ServerID(away.id),
				raft.ServerAddress(away.id),
				&raft.InstallSnapshotRequest{Term: leader.CurrentTerm()},
				new(raft.InstallSnapshotResponse), stream)
		}()
		<-stream.closed
		time.Sleep(time.Minute)
		select {
		case err := <-ended:
			t.Fatalf("it didn't wait: %v", err)
		default:
		}
		leader.backoff.release(raft.ServerID(away.id))
		if err := <-ended; err == nil {
			t.Error("no error for a snapshot that never arrived")
		}
	})
}

// installingFollower is a network on which a snapshot gets no answer until installed is closed.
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

// TestShutdownEndsASnapshotTransfer: a leader waits for an installation however long it takes, but
// its shutdown doesn't.
func TestShutdownEndsASnapshotTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		follower := &installingFollower{installed: make(chan struct{})}
		defer close(follower.installed)

		sender := &replicationBackoff{Network: follower, raft: leader.backoff.raft}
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
			t.Fatalf("it didn't wait: %v", <-ended)
		}

		leader.Shutdown()
		if err := <-ended; !errors.Is(err, errNotReplicating) {
			t.Errorf("InstallSnapshot = %v, want %v", err, errNotReplicating)
		}
		<-stream.closed
	})
}
