package raftfix

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

// requestFilter validates and adjusts incoming requests before Raft sees them.
//
// It responds to redundant InstallSnapshot requests itself. Raft checks only their term, so a
// delayed request would make it revert to the snapshot and discard entries that it has acknowledged
// since. Not reported upstream: installSnapshot should ignore a snapshot that the log or the last
// snapshot covers.
//
// Requests are passed to Raft one at a time, so that a snapshot is checked against the effects of
// all earlier requests.
type requestFilter struct {
	Network
	raft      *raftRef
	logs      *overlappingLog
	ledger    Ledger
	snapshots *receivedSnapshots // Raft's snapshot store

	requests chan raft.RPC          // filtered requests, consumed by Raft
	received chan *snapshotReceiver // fully received snapshots, waiting to be installed

	closed    chan struct{}
	once      sync.Once      // guards the close of closed
	running   sync.WaitGroup // tracks the run goroutine
	receiving sync.WaitGroup // tracks the goroutines receiving snapshots

	// installed is the snapshot that resetLastEntry still has to handle, or nil. Only run uses it.
	installed *raft.InstallSnapshotRequest
	// nextLeader is the sender of the highest-term heartbeat queued for Raft's main loop, or nil.
	nextLeader atomic.Pointer[waitingLeader]
}

// waitingLeader is the sender of a heartbeat that Raft may not have read yet.
type waitingLeader struct {
	term    uint64
	id      raft.ServerID
	address raft.ServerAddress
}

// Consumer implements raft.Transport. It delivers only requests that passed the filter.
func (f *requestFilter) Consumer() <-chan raft.RPC { return f.requests }

// Close implements raft.WithClose. It waits for the filter's goroutines to exit.
func (f *requestFilter) Close() error {
	f.once.Do(func() { close(f.closed) })
	f.running.Wait()

	f.snapshots.setReceiving(nil)
	f.snapshots.canceling.Wait()

	err := f.Network.Close() // aborts incoming snapshot streams
	f.receiving.Wait()
	return err
}

// run handles requests and fully received snapshots, one at a time, until Close is called.
func (f *requestFilter) run() {
	for {
		select {
		case request := <-f.Network.Consumer():
			f.handle(request)
		case snapshot := <-f.received:
			f.installSnapshot(snapshot)
		case <-f.closed:
			return
		}
	}
}

// handle rejects a request, or applies the workarounds and passes it to Raft.
func (f *requestFilter) handle(request raft.RPC) {
	var err error
	switch command := request.Command.(type) {
	case *raft.InstallSnapshotRequest:
		f.receiveSnapshot(request, command)
		return
	case *raft.AppendEntriesRequest:
		request.Command, err = f.filterAppend(command)
	case *raft.RequestPreVoteRequest:
		request.Command, err = f.filterPreVote(command)
	case *raft.RequestVoteRequest:
		request.Command, err = f.filterVote(command)
	case *raft.TimeoutNowRequest:
		err = f.checkTimeoutNow(command)
	}

	if err != nil {
		request.Respond(nil, err)
		return
	}
	f.forward(request)
}

// filterAppend validates an AppendEntries request, and adjusts it for Raft.
func (f *requestFilter) filterAppend(
	request *raft.AppendEntriesRequest,
) (*raft.AppendEntriesRequest, error) {
	f.resetLastEntry(request.RPCHeader, request.Term)
	if err := f.checkAppend(request); err != nil {
		return nil, err
	}

	adjusted := f.adjustAppend(request)
	if err := f.checkGap(adjusted); err != nil {
		return nil, err
	}
	return adjusted, nil
}

// installSnapshot has Raft install a received snapshot, if it is still needed.
func (f *requestFilter) installSnapshot(receiver *snapshotReceiver) {
	// Check again, because the log may have caught up during the transfer.
	snapshot := receiver.snapshot
	if answer := f.redundantResponse(snapshot); answer != nil {
		receiver.cancel(errUnneeded)
		receiver.request.RespChan <- *answer
		return
	}

	// Decide whether a reset is needed before installing the snapshot, which empties the log.
	needsReset := f.needsLastEntryReset(snapshot.LastLogIndex)

	answer, answered := f.offerToRaft(receiver)
	if answered {
		response, ok := answer.Response.(*raft.InstallSnapshotResponse)
		succeeded := ok && answer.Error == nil && response.Success
		if succeeded && needsReset {
			f.installed = snapshot
			f.resetLastEntry(snapshot.RPCHeader, snapshot.Term)
		}
		receiver.request.RespChan <- answer
	}

	// Stop handling requests if the snapshot was stored but not restored, because later entries
	// would leave a gap in the log.
	newest, _ := f.snapshot()
	if answer.Error != nil && newest.Index == snapshot.LastLogIndex {
		// A shutdown interrupts the installation, and the next start completes it.
		isShutdown := errors.Is(answer.Error, raft.ErrRaftShutdown) || f.raft.is(raft.Shutdown)
		if !isShutdown {
			f.ledger.Failed(fmt.Errorf("installing a snapshot: %w", answer.Error))
		}
		<-f.closed
	}
}

// needsLastEntryReset reports whether Raft's cached last entry may be at or after index. If so,
// installing a snapshot at that index requires resetLastEntry.
func (f *requestFilter) needsLastEntryReset(index uint64) bool {
	// A read error can be ignored, because Raft will hit it too.
	last, err := f.logs.LastIndex()
	resetIsPending := f.installed != nil
	return resetIsPending || (err == nil && last >= index)
}

// offerToRaft asks Raft to install a fully received snapshot, and returns the results of callRaft.
func (f *requestFilter) offerToRaft(receiver *snapshotReceiver) (raft.RPCResponse, bool) {
	install := *receiver.snapshot
	install.Size = 0 // the data is already in the sink

	f.snapshots.offered.Store(receiver)
	answer, answered := f.callRaft(raft.RPC{Command: &install, Reader: strings.NewReader("")})
	f.snapshots.offered.Store(nil)

	// Discard the snapshot, unless Raft has taken ownership of it.
	receiver.cancel(errUnneeded)
	return answer, answered
}

// forward passes a request to Raft, and Raft's response back to the sender.
func (f *requestFilter) forward(request raft.RPC) {
	if answer, done := f.callRaft(request); done {
		request.RespChan <- answer
	}
}

// callRaft passes a request to Raft and waits for the response. It returns false if the filter is
// closed first.
func (f *requestFilter) callRaft(request raft.RPC) (answer raft.RPCResponse, done bool) {
	answers := make(chan raft.RPCResponse, 1)
	request.RespChan = answers
	select {
	case f.requests <- request:
	case <-f.closed:
		return raft.RPCResponse{}, false
	}

	select {
	case answer = <-answers:
		return answer, true
	case <-f.closed:
		return raft.RPCResponse{}, false
	}
}

// redundantResponse returns the response for a snapshot that shouldn't be installed, or nil if it
// should. If this replica already has the contents, the response is a success, because an error
// would make the leader resend the snapshot forever.
func (f *requestFilter) redundantResponse(snapshot *raft.InstallSnapshotRequest) *raft.RPCResponse {
	err := f.checkCommitted(
		snapshot.LastLogIndex, snapshot.LastLogTerm, snapshot.RPCHeader, snapshot.Term,
	)
	if err != nil {
		return &raft.RPCResponse{Error: err}
	}

	covered, coveredErr := f.covered(snapshot)
	term, termErr := f.logs.GetUint64(raftlog.CurrentTermKey)
	if err := errors.Join(coveredErr, termErr); err != nil {
		err = fmt.Errorf("checking whether the snapshot at index %d is needed: %w",
			snapshot.LastLogIndex, err)
		return &raft.RPCResponse{Error: err}
	}

	// Reject a former leader, and tell it the newer term.
	fromFormerLeader := snapshot.Term < term
	if !covered && !fromFormerLeader {
		return nil
	}
	return &raft.RPCResponse{Response: &raft.InstallSnapshotResponse{
		Term:    max(term, snapshot.Term),
		Success: !fromFormerLeader,
	}}
}

// covered reports whether the local log or snapshot already contains everything in the given
// snapshot. It doesn't use the ledger's applied index, which can be ahead of the log after a
// received snapshot, or behind it while entries wait to be applied.
func (f *requestFilter) covered(snapshot *raft.InstallSnapshotRequest) (bool, error) {
	// Check the log before the snapshot, so that a concurrent truncation can't hide the entry from
	// both checks.
	var entry raft.Log
	err := f.logs.GetLog(snapshot.LastLogIndex, &entry)
	if err == nil && entry.Term == snapshot.LastLogTerm {
		// The response acknowledges the entry, which a former leader may still be syncing.
		return true, f.logs.waitSynced(entry.Index)
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return false, err
	}

	own, err := f.snapshot()
	if err != nil {
		return false, err
	}
	return snapshot.LastLogIndex <= own.Index, nil
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats that may change Raft's term or state go
// through its main loop: see raftlog.TermGuard.
func (f *requestFilter) SetHeartbeatHandler(handle func(raft.RPC)) {
	f.Network.SetHeartbeatHandler(func(heartbeat raft.RPC) {
		if request, ok := heartbeat.Command.(*raft.AppendEntriesRequest); ok {
			if f.handleAsFollower(request.Term, heartbeat, handle) {
				return
			}
			f.noteNextLeader(request)
		}
		f.forward(heartbeat)
	})
}

// handleAsFollower runs the heartbeat handler only if Raft is already a follower in the heartbeat's
// term, and reports whether it ran.
func (f *requestFilter) handleAsFollower(
	term uint64, heartbeat raft.RPC, handle func(raft.RPC),
) bool {
	r := f.raft.Load()
	if r == nil {
		return false
	}

	return f.logs.RunInTerm(term, func() bool {
		if r.State() != raft.Follower || r.CurrentTerm() != term {
			return false
		}
		handle(heartbeat)
		return true
	})
}

// noteNextLeader records the sender of a heartbeat queued for Raft's main loop, if it has the
// highest term. This lets Transport.Leader report the new leader while the main loop is blocked on
// the disk.
func (f *requestFilter) noteNextLeader(heartbeat *raft.AppendEntriesRequest) {
	if known := f.nextLeader.Load(); known != nil && heartbeat.Term <= known.term {
		return
	}
	f.nextLeader.Store(&waitingLeader{
		term:    heartbeat.Term,
		id:      raft.ServerID(heartbeat.ID),
		address: f.DecodePeer(heartbeat.Addr),
	})
}
