package raftfix

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// commitNotifier is a transport that sends followers each new commit index immediately. Raft only
// piggybacks it on the next entries or, when idle, sends it within two CommitTimeouts. Shortening
// CommitTimeout instead would add overhead on both sides even when nothing is committed.
// https://github.com/hashicorp/raft/issues/28 explains why heartbeats don't carry the index.
//
// An entry that reaches the local state machine is committed. The notifier then sends an empty
// AppendEntries to each follower known to have the entry, with PrevLogEntry and LeaderCommitIndex
// both set to its index. A follower therefore commits only the log prefix that it shares with the
// leader, and rejects the message if it has a different entry at that index.
//
// Raft could have sent the same message itself: it reuses Raft's request header for this leader's
// term, and is only sent for entries from that term. Like any Raft message, it may safely be lost,
// delayed, duplicated or reordered. Responses are ignored, because Raft's own next request
// discovers any newer term and resends the commit index.
//
// At most one such message is in flight to a follower, with the newest commit index. It is skipped
// if Raft has sent that index already, or is about to.
type commitNotifier struct {
	Network
	raft  *raftRef
	log   *overlappingLog
	sizer requestSizer
	sends sync.WaitGroup // messages in flight

	mu     sync.Mutex
	closed bool
	commit raft.Log // the newest committed entry; only its index and term are set
	// header holds the leader id and term from Raft's latest outgoing requests. followers holds the
	// replication state for that term.
	header    raft.AppendEntriesRequest
	followers map[raft.ServerID]*followerProgress
	abdicated uint64 // the newest term in which this replica has given up its leadership
}

// followerProgress is one follower's replication state.
type followerProgress struct {
	address    raft.ServerAddress
	match      uint64 // the highest index known to match the leader's log
	sentCommit uint64 // the newest commit index that was sent to the follower
	// lastAck is the time of the follower's last successful response, or of the first request if it
	// hasn't responded yet.
	lastAck   time.Time
	window    sendWindow
	notifying bool // a goroutine is sending commit indexes to the follower
}

// notifyingFSM is a state machine that reports entries to a commitNotifier before it applies them.
type notifyingFSM struct {
	raft.BatchingFSM
	notifier *commitNotifier
}

func (f notifyingFSM) ApplyBatch(logs []*raft.Log) []any {
	f.notifier.onCommit(logs[len(logs)-1])
	return f.BatchingFSM.ApplyBatch(logs)
}

// onCommit records a committed entry and, on the leader, sends its index to the followers.
func (c *commitNotifier) onCommit(entry *raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.commit.Index, c.commit.Term = entry.Index, entry.Term
	for id, follower := range c.followers {
		c.notify(id, follower)
	}
}

// AppendEntries implements raft.Transport. It records the request and its response.
func (c *commitNotifier) AppendEntries(
	id raft.ServerID, address raft.ServerAddress, request *raft.AppendEntriesRequest,
	response *raft.AppendEntriesResponse,
) error {
	if err := c.recordRequest(id, address, request); err != nil {
		return err
	}

	began := time.Now()
	err := c.Network.AppendEntries(id, address, request, response)
	c.adaptWindow(id, request, err == nil && response.Success, time.Since(began))
	if err != nil {
		return err
	}
	return c.handleResponse(id, request, response)
}

// InstallSnapshot implements raft.Transport. On success, it reports the follower's new position to
// the log, so that the entries after the snapshot are retained.
func (c *commitNotifier) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader,
) error {
	if err := c.Network.InstallSnapshot(id, address, request, response, data); err != nil {
		return err
	}

	if r := c.raft.Load(); r != nil && response.Success {
		c.log.NoteReplicated(string(id), request.LastLogIndex, r.CommitIndex())
	}
	return nil
}

// AppendEntriesPipeline implements raft.Transport. The pipeline records its requests and responses.
func (c *commitNotifier) AppendEntriesPipeline(
	id raft.ServerID, address raft.ServerAddress,
) (raft.AppendPipeline, error) {
	inner, err := c.Network.AppendEntriesPipeline(id, address)
	if err != nil {
		return nil, err
	}

	p := &pipeline{
		AppendPipeline: inner,
		notifier:       c,
		id:             id,
		address:        address,
		responses:      make(chan raft.AppendFuture, responseBuffer),
		closed:         make(chan struct{}),
	}
	go p.forward()
	return p, nil
}

// Close implements raft.WithClose. It waits for in-flight messages to complete.
func (c *commitNotifier) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()

	err := c.Network.Close()
	c.sends.Wait()
	return err
}

var errAbdicated = errors.New("this replica has stepped down as leader")

// recordRequest fits an outgoing request to the follower's send window, and records its commit
// index as sent, relying on Raft to retry lost requests. It returns errAbdicated if this replica
// has given up leadership for the request's term.
func (c *commitNotifier) recordRequest(
	id raft.ServerID, address raft.ServerAddress, request *raft.AppendEntriesRequest,
) error {
	progress, _ := c.progressOf(id)
	c.sizer.resize(request, progress.window)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case request.Term <= c.abdicated:
		return errAbdicated
	case request.Term < c.header.Term:
		// Don't track delayed requests from an earlier term.
		return nil
	case request.Term > c.header.Term:
		// A new term has begun, so reset the replication state.
		c.header = raft.AppendEntriesRequest{RPCHeader: request.RPCHeader, Term: request.Term}
		c.followers = map[raft.ServerID]*followerProgress{}
	}

	follower := c.followers[id]
	if follower == nil {
		follower = &followerProgress{lastAck: time.Now(), window: initialWindow}
		c.followers[id] = follower
	}
	follower.address = address
	follower.sentCommit = max(follower.sentCommit, request.LeaderCommitIndex)
	return nil
}

// abdicate suppresses heartbeats and replication for term, so that the followers elect a new
// leader. It returns false if they were already suppressed.
func (c *commitNotifier) abdicate(term uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.abdicated
	c.abdicated = max(before, term)
	return term > before
}

// handleResponse records a follower's response, and waits until the acknowledged entries are on
// the local disk too (see overlappingLog). After an error, Raft must not see the response.
func (c *commitNotifier) handleResponse(
	id raft.ServerID, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	if !response.Success {
		return nil
	}

	match := request.PrevLogEntry
	if n := len(request.Entries); n > 0 {
		match = request.Entries[n-1].Index
	}

	// Record the match before waiting, so that a leader with a hung disk can transfer leadership.
	c.recordMatch(id, request, match)
	return c.log.waitSynced(match)
}

// recordMatch updates a follower's match index, and sends it the commit index if needed.
func (c *commitNotifier) recordMatch(
	id raft.ServerID, request *raft.AppendEntriesRequest, match uint64,
) {
	c.mu.Lock()
	defer c.mu.Unlock()
	follower := c.followers[id]
	if follower == nil || request.Term != c.header.Term {
		return // the response belongs to an earlier term
	}

	// Heartbeats and delayed responses carry a lower index, so match only moves forward.
	follower.lastAck = time.Now()
	if match > follower.match {
		follower.match = match
		c.log.NoteReplicated(string(id), match, request.LeaderCommitIndex)
		c.notify(id, follower)
	}
}

// adaptWindow adjusts a follower's sendWindow to the outcome of a request.
func (c *commitNotifier) adaptWindow(
	id raft.ServerID, request *raft.AppendEntriesRequest, accepted bool, took time.Duration,
) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if follower := c.followers[id]; follower != nil {
		follower.window = follower.window.after(request, accepted, took)
	}
}

// progressOf returns a follower's replication state and the term it applies to, or zero values if
// there is none.
func (c *commitNotifier) progressOf(id raft.ServerID) (progress followerProgress, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if follower := c.followers[id]; follower != nil {
		return *follower, c.header.Term
	}
	return progress, 0
}

// timeoutNow sends a TimeoutNow request, which makes a follower start an election immediately. The
// returned channel receives the result.
func (c *commitNotifier) timeoutNow(id raft.ServerID, address raft.ServerAddress) <-chan error {
	result := make(chan error, 1)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		result <- raft.ErrTransportShutdown
		return result
	}

	request := &raft.TimeoutNowRequest{RPCHeader: c.header.RPCHeader}
	c.sends.Go(func() {
		result <- c.TimeoutNow(id, address, request, &raft.TimeoutNowResponse{})
	})
	return result
}

// notify starts a goroutine that sends commit indexes to a follower, if one is needed and none is
// running. The caller holds c.mu.
func (c *commitNotifier) notify(id raft.ServerID, follower *followerProgress) {
	term := c.header.Term
	if follower.notifying || !c.needsNotify(term, follower) {
		return
	}
	follower.notifying = true
	c.sends.Go(func() { c.sendCommits(id, follower, term) })
}

// sendCommits sends the latest commit index to a follower until it is up to date. It holds the lock
// except while a message is in flight.
func (c *commitNotifier) sendCommits(id raft.ServerID, follower *followerProgress, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for c.needsNotify(term, follower) {
		address := follower.address
		message := commitMessage(c.header, c.commit)
		follower.sentCommit = c.commit.Index

		c.mu.Unlock()
		_ = c.Network.AppendEntries(id, address, &message, &raft.AppendEntriesResponse{})
		c.mu.Lock()
	}
	follower.notifying = false
}

// needsNotify reports whether the latest commit index must be sent to a follower in the given term.
func (c *commitNotifier) needsNotify(term uint64, follower *followerProgress) bool {
	switch {
	case c.closed, term != c.header.Term, term <= c.abdicated:
		// The notifier is closed, or this replica no longer leads in that term.
		return false
	case c.commit.Term != term:
		// Announce only entries from this term. Others may have come from a newer leader.
		return false
	case follower.sentCommit >= c.commit.Index:
		// This commit index has already been sent.
		return false
	case follower.match < c.commit.Index:
		// The follower lacks the entry. recordMatch notifies it once it has the entry.
		return false
	case !c.raft.is(raft.Leader):
		// Raft has stepped down since it sent its last request.
		return false
	case c.log.unsyncedUpTo(follower.match) != nil:
		// The follower's response is withheld, so Raft's next request may wait for a hung disk.
		return true
	default:
		// Skip the message if there are newer entries, because replicating or committing them
		// delivers the commit index anyway.
		return c.raft.Load().LastIndex() == c.commit.Index
	}
}

// commitMessage builds an empty AppendEntries request that announces an entry as committed.
func commitMessage(message raft.AppendEntriesRequest, entry raft.Log) raft.AppendEntriesRequest {
	message.PrevLogEntry, message.PrevLogTerm = entry.Index, entry.Term
	message.LeaderCommitIndex = entry.Index
	return message
}
