package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestLogTracksFollowerMatchIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, testCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		noted := leader.disk
		follower := others[0].id

		m.apply(leader, "entry")
		time.Sleep(time.Second)
		if match, _ := noted.matches.Load(follower); match != leader.LastIndex() {
			t.Errorf("match index after an append = %v, want %d", match, leader.LastIndex())
		}

		installing := &installingFollower{installed: make(chan struct{})}
		close(installing.installed)
		own := leader.transport.notifier
		sender := &commitNotifier{Network: installing, raft: own.raft, log: own.log}
		err := sender.InstallSnapshot(raft.ServerID(follower), "",
			&raft.InstallSnapshotRequest{LastLogIndex: 99}, new(raft.InstallSnapshotResponse), nil)
		if match, _ := noted.matches.Load(follower); match != uint64(99) || err != nil {
			t.Errorf("match index after InstallSnapshot() = %v, err = %v, want 99, nil", match, err)
		}
	})
}
