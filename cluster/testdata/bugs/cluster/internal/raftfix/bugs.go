package raftfix

import "github.com/hashicorp/raft"

func (c *commitNotifier) handleResponse(
	id raft.ServerID, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	if deliberate("acknowledge before the leader's sync") {
		ownRequest, ownResponse := *request, *response // Raft reuses both
		go c.soundHandleResponse(id, &ownRequest, &ownResponse)
		return nil
	}
	return c.soundHandleResponse(id, request, response)
}
