package raftnet

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// TestDisconnectedSendsNothing checks that a disconnected replica can't send RPCs. A replica keeps
// running briefly after a simulated power loss, so a leader could otherwise commit entries that are
// missing after its restart.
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
		t.Errorf("AppendEntries() after Disconnect = %v (response %+v), want ErrRefused",
			err, response)
	}
}
