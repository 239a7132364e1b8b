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

// requestFilter answers an InstallSnapshot in Raft's place if this replica already has everything
// in the snapshot, as with a request that was delayed. Raft checks only the term: it would go back
// to the snapshot and drop its whole log, with the entries that it has acknowledged since. There is
// no report yet: installSnapshot should ignore a snapshot that the log or the last snapshot covers.
//
// Raft gets one request at a time, so that a snapshot is checked against the effects of all earlier
// requests.
type requestFilter struct {
	Network
	raft      *raftRef
	logs      Log
	ledger    Ledger
	snapshots *receivedSnapshots     // Raft's snapshot store
	requests  chan raft.RPC          // for Raft
	received  chan *snapshotReceiver // complete snapshots, for run
	closed    chan struct{}
	once      sync.Once      // closes closed
	running   sync.WaitGroup // run
	receiving sync.WaitGroup // snapshots that are being received
	// installed is the snapshot that resetLastEntry still has to handle, or nil. Only run uses it.
	installed *raft.InstallSnapshotRequest
	// nextLeader is the newest leader whose heartbeat had to wait for Raft's main loop; may be nil.
	nextLeader atomic.Pointer[waitingLeader]
}

type waitingLeader struct {
	term    uint64
	id      raft.ServerID
	address raft.ServerAddress
}

func (f *requestFilter) Consumer() <-chan raft.RPC { return f.requests }

func (f *requestFilter) Close() error {
	f.once.Do(func() { close(f.closed) })
	f.running.Wait()
	f.snapshots.setReceiving(nil)
	f.snapshots.canceling.Wait()
	err := f.Network.Close() // ends the streams
	f.receiving.Wait()
	return err
}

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

// handle refuses a request, or passes it to Raft in a form that Raft handles correctly.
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

// filterAppend returns a request with entries as Raft shall see it.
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
func (f *requestFilter) installSnapshot(r *snapshotReceiver) {
	if answer := f.redundantResponse(r.snapshot); answer != nil {
		r.cancel(errUnneeded)
		r.request.RespChan <- *answer
		return
	}
	last, err := f.logs.LastIndex()
	// If the log can't be read, Raft fails too.
	reset := f.installed != nil || err == nil && last >= r.snapshot.LastLogIndex
	f.snapshots.offered.Store(r)
	install := *r.snapshot
	install.Size = 0 // Raft has nothing left to read
	answer, done := f.callRaft(raft.RPC{Command: &install, Reader: strings.NewReader("")})
	f.snapshots.offered.Store(nil)
	r.cancel(errUnneeded) // if Raft hasn't taken the sink
	if done {
		installed, is := answer.Response.(*raft.InstallSnapshotResponse)
		if reset && is && answer.Error == nil && installed.Success {
			f.installed = r.snapshot
			f.resetLastEntry(r.snapshot.RPCHeader, r.snapshot.Term)
		}
		r.request.RespChan <- answer
	}
	if ours, _ := f.snapshot(); answer.Error != nil && ours.Index == install.LastLogIndex {
		if !errors.Is(answer.Error, raft.ErrRaftShutdown) {
			f.ledger.Failed(fmt.Errorf("installing a snapshot: %w", answer.Error))
		}
		<-f.closed // the entries after the snapshot would leave a gap in the log
	}
}

// forward passes a request to Raft, and Raft's response back to the sender.
func (f *requestFilter) forward(request raft.RPC) {
	if answer, done := f.callRaft(request); done {
		request.RespChan <- answer
	}
}

// callRaft returns Raft's response to a request, and whether there was one before Close.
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

// redundantResponse returns the response to a snapshot that isn't needed, and nil for one that is.
// A success only means that this replica has the snapshot's contents durably, which is true. A
// snapshot of an older term gets no success. An error, for example from SnapshotStore.Create, would
// make the leader send the snapshot again for ever if the response to an earlier success was lost.
func (f *requestFilter) redundantResponse(snapshot *raft.InstallSnapshotRequest) *raft.RPCResponse {
	err := f.checkCommitted(
		snapshot.LastLogIndex, snapshot.LastLogTerm, snapshot.RPCHeader, snapshot.Term,
	)
	if err != nil {
		return &raft.RPCResponse{Error: err}
	}
	held, err := f.covered(snapshot)
	term, termErr := f.logs.GetUint64(raftlog.CurrentTermKey)
	switch err := errors.Join(err, termErr); {
	case err != nil:
		err = fmt.Errorf("a snapshot at %d, of which it can't be told whether it is needed: %w",
			snapshot.LastLogIndex, err)
		return &raft.RPCResponse{Error: err}
	case !held && snapshot.Term >= term:
		return nil
	}
	return &raft.RPCResponse{Response: &raft.InstallSnapshotResponse{
		Term: max(term, snapshot.Term), Success: snapshot.Term >= term,
	}}
}

// covered reports whether this replica has everything in a snapshot: in its own snapshot, or in its
// log, which equals the leader's up to an entry of the same index and term. The ledger's
// index proves less: the log may end before it, if a stream covered more than its snapshot's index,
// and may have later entries that aren't applied yet.
func (f *requestFilter) covered(snapshot *raft.InstallSnapshotRequest) (bool, error) {
	// The log first: a snapshot of our own may remove the entry from it meanwhile, and is the
	// newest one by then.
	var entry raft.Log
	err := f.logs.GetLog(snapshot.LastLogIndex, &entry)
	if err == nil && entry.Term == snapshot.LastLogTerm {
		return true, nil
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return false, err
	}
	ours, err := f.snapshot()
	return err == nil && snapshot.LastLogIndex <= ours.Index, err
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats that may change Raft's term or state go
// through its main loop: see raftlog.TermGuard.
func (f *requestFilter) SetHeartbeatHandler(handle func(raft.RPC)) {
	f.Network.SetHeartbeatHandler(func(heartbeat raft.RPC) {
		request, is := heartbeat.Command.(*raft.AppendEntriesRequest)
		r := f.raft.Load()
		if !is || r == nil || !f.logs.RunInTerm(request.Term, func() bool {
			if r.State() != raft.Follower || r.CurrentTerm() != request.Term {
				return false
			}
			handle(heartbeat)
			return true
		}) {
			if before := f.nextLeader.Load(); is && (before == nil || request.Term > before.term) {
				f.nextLeader.Store(&waitingLeader{
					request.Term, raft.ServerID(request.ID), f.DecodePeer(request.Addr),
				})
			}
			f.forward(heartbeat)
		}
	})
}
