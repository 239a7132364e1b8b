package raftnet

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// TestDisconnectedSendsNothing: a replica runs on for a moment after its disk has lost power. As
// the leader, it would otherwise commit entries that it lacks after its restart.
func TestDisconnectedSendsNothing(t *testing.T) {
	t.Parallel()
	n := New()
	defer n.Close()
	leader := n.Transport("leader")
	n.Transport("follower").SetHeartbeatHandler(func(rpc raft.RPC) {
		rpc.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
	})
	n.Disconnect("leader")
	var response raft.AppendEntriesResponse
	err := leader.AppendEntries("follower", "", &raft.AppendEntriesRequest{Term: 1}, &response)
	if !errors.Is(err, ErrRefused) {
		t.Errorf("the call returned %v, and %+v", err, response)
	}
}
