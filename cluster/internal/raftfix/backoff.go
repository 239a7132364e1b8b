package raftfix

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// replicationBackoff is a transport that blocks a failed replication call until the follower is
// reachable again.
//
// Raft backs off for up to 10 s after failures, so a recovered follower would get no entries for
// that long and answer STALE. Heartbeats are retried much sooner, so a failed call blocks here
// until a heartbeat succeeds. Raft then counts the whole outage as one failure, and retries after
// 10 ms. This is safe because results are only delayed, never altered, and a blocked call doesn't
// count as contact with the follower.
//
// https://github.com/hashicorp/raft/pull/494 limits the backoff only for heartbeats, and
// https://github.com/hashicorp/raft/issues/73 covers rejected requests. The delay of up to 10 s
// before replication resumes isn't reported upstream yet.
//
// A call stops blocking when it is no longer needed: this replica doesn't lead in its term or is
// being closed, or Raft has removed the follower or changed its address.
type replicationBackoff struct {
	Network
	raft      *raftRef
	transfers sync.WaitGroup // tracks the goroutines sending snapshots

	mu   sync.Mutex
	term uint64 // the newest term in which Raft has sent a request
	// blocked has a channel for each follower to which a call has failed. The follower's next
	// successful heartbeat closes it.
	blocked map[raft.ServerID]chan struct{}
}

// backoffPoll is how often a blocked call checks whether it should keep waiting.
const backoffPoll = 25 * time.Millisecond

// AppendEntries implements raft.Transport. A failed call with entries blocks, and a successful
// heartbeat releases it.
func (b *replicationBackoff) AppendEntries(
	id raft.ServerID, address raft.ServerAddress, request *raft.AppendEntriesRequest,
	response *raft.AppendEntriesResponse,
) error {
	b.noteTerm(request.Term)
	err := b.Network.AppendEntries(id, address, request, response)

	// A failed heartbeat must not block, because only the next heartbeat can release the other
	// calls.
	switch {
	case isHeartbeat(request) && err == nil:
		b.release(id)
	case !isHeartbeat(request) && err != nil:
		b.waitForHeartbeat(id, address, request.Term)
	}
	return err
}

// noteTerm records the term of a request that Raft sends.
func (b *replicationBackoff) noteTerm(term uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.term = max(b.term, term)
}

// InstallSnapshot implements raft.Transport. On error, it closes the stream before waiting for the
// follower to recover. An open stream would pin the state and the log for the whole outage.
func (b *replicationBackoff) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	b.noteTerm(request.Term)

	// Pass the follower's id to the stream for progress reporting. Raft's interface doesn't provide
	// it.
	if stream, ok := data.(interface{ SetReceiver(id string) }); ok {
		stream.SetReceiver(string(id))
	}

	err := b.sendSnapshot(id, address, request, response, data)
	if err != nil {
		if stream, ok := data.(io.Closer); ok {
			_ = stream.Close()
		}
		b.waitForHeartbeat(id, address, request.Term)
	}
	return err
}

// errNotReplicating aborts a snapshot transfer that is no longer needed.
var errNotReplicating = errors.New("this replica lost leadership, or the follower was removed")

// sendSnapshot sends a snapshot and waits for it to be installed. It returns early if replication
// to the follower stops, because Raft can't cancel a transfer and would block on it at shutdown.
func (b *replicationBackoff) sendSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	// The call may outlive this function, so it writes to a separate response.
	var answer raft.InstallSnapshotResponse
	done := make(chan error, 1)
	b.transfers.Go(func() {
		done <- b.Network.InstallSnapshot(id, address, request, &answer, data)
	})

	for {
		select {
		case err := <-done:
			*response = answer
			return err
		case <-time.After(backoffPoll):
		}

		if !b.replicatesTo(id, address, request.Term) {
			return errNotReplicating
		}
	}
}

// Close implements raft.WithClose. It waits for in-flight snapshot transfers to end.
func (b *replicationBackoff) Close() error {
	err := b.Network.Close()
	b.transfers.Wait()
	return err
}

// isHeartbeat reports whether a request is a heartbeat, which Raft answers without reading the
// disk. Raft's NetworkTransport has the same condition.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.Term != 0 && r.PrevLogEntry == 0 && r.PrevLogTerm == 0 && len(r.Entries) == 0 &&
		r.LeaderCommitIndex == 0
}

// release unblocks all failed calls to a follower.
func (b *replicationBackoff) release(id raft.ServerID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if heartbeat := b.blocked[id]; heartbeat != nil {
		close(heartbeat)
		delete(b.blocked, id)
	}
}

// isBlocked reports whether a call to a follower has failed since its last successful heartbeat.
func (b *replicationBackoff) isBlocked(id raft.ServerID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.blocked[id] != nil
}

// waitForHeartbeat blocks until the follower responds to a heartbeat, or until replicatesTo returns
// false.
func (b *replicationBackoff) waitForHeartbeat(
	id raft.ServerID, address raft.ServerAddress, term uint64,
) {
	b.mu.Lock()
	if b.blocked == nil {
		b.blocked = map[raft.ServerID]chan struct{}{}
	}
	heartbeat := cmp.Or(b.blocked[id], make(chan struct{}))
	b.blocked[id] = heartbeat
	b.mu.Unlock()

	for b.replicatesTo(id, address, term) {
		select {
		case <-heartbeat:
			return
		case <-time.After(backoffPoll):
		}
	}
}

// replicatesTo reports whether this replica is still the leader in the given term, and the follower
// is still a member at the given address.
func (b *replicationBackoff) replicatesTo(
	id raft.ServerID, address raft.ServerAddress, term uint64,
) bool {
	b.mu.Lock()
	newest := b.term
	b.mu.Unlock()
	if newest != term || !b.raft.is(raft.Leader) {
		return false
	}

	members := b.raft.Load().GetConfiguration().Configuration().Servers
	return slices.ContainsFunc(members, func(member raft.Server) bool {
		return member.ID == id && member.Address == address
	})
}
