package raftfix

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft reads snapshots on its main loop, which blocks all other requests: a replica receiving a
// snapshot from a frozen leader couldn't vote for a new one. To avoid that, the stream is copied
// into the sink here, outside the main loop. Raft sees the request only after the transfer, and
// just commits the snapshot and restores the state. Not reported upstream: installSnapshot should
// copy the stream on another goroutine.

// SnapshotStall is the idle timeout for snapshot transfers.
const SnapshotStall = 20 * time.Second

var (
	errUnneeded   = errors.New("the snapshot is no longer needed")
	errSuperseded = errors.New("superseded by another snapshot transfer")
	errStalled    = fmt.Errorf("snapshot transfer stalled for %s", SnapshotStall)
)

// snapshotReceiver writes the stream of one snapshot to its sink.
type snapshotReceiver struct {
	request    raft.RPC // the pending InstallSnapshot RPC
	snapshot   *raft.InstallSnapshotRequest
	stallTimer *time.Timer // cancels the snapshot when the sender stalls

	mu   sync.Mutex
	sink raft.SnapshotSink
	size int64 // bytes received so far
	err  error // the reason why the sink accepts no more data
}

// receiveSnapshot starts receiving a snapshot, unless it is redundant. It cancels any transfer in
// progress, which the new snapshot supersedes.
func (f *requestFilter) receiveSnapshot(request raft.RPC, snapshot *raft.InstallSnapshotRequest) {
	if answer := f.redundantResponse(snapshot); answer != nil {
		f.answerAfterStream(request, *answer)
		return
	}
	sink, err := f.createSink(snapshot)
	if err != nil {
		err = fmt.Errorf("creating the snapshot sink: %w", err)
		f.answerAfterStream(request, raft.RPCResponse{Error: err})
		return
	}

	// Pass the total size to the sink for progress reporting. Raft's interface doesn't provide it.
	if sized, ok := sink.(interface{ SetSize(bytes int64) }); ok {
		sized.SetSize(snapshot.Size)
	}

	receiver := &snapshotReceiver{request: request, snapshot: snapshot, sink: sink}
	receiver.stallTimer = time.AfterFunc(SnapshotStall, func() { receiver.cancel(errStalled) })
	f.snapshots.setReceiving(receiver)
	f.receiving.Go(func() { f.receive(receiver) })
}

// createSink creates the sink that Raft would create for a snapshot.
func (f *requestFilter) createSink(s *raft.InstallSnapshotRequest) (raft.SnapshotSink, error) {
	members, ok := DecodeConfiguration(s.Configuration)
	if !ok {
		return nil, errors.New("invalid membership configuration")
	}
	return f.snapshots.SnapshotStore.Create(
		s.SnapshotVersion, s.LastLogIndex, s.LastLogTerm, members, s.ConfigurationIndex, f)
}

// answerAfterStream drains a snapshot stream in the background, and then responds. Even an unneeded
// stream must be drained, because the next request follows it on the same connection.
func (f *requestFilter) answerAfterStream(request raft.RPC, answer raft.RPCResponse) {
	f.receiving.Go(func() {
		answer.Error = errors.Join(answer.Error, drain(request.Reader))
		request.RespChan <- answer
	})
}

// receive reads a whole snapshot, and hands it to the filter's main loop (f.run). On failure or
// cancellation, it drains the stream and responds with the error.
func (f *requestFilter) receive(receiver *snapshotReceiver) {
	if err := receiver.copyStream(); err != nil {
		receiver.cancel(err)
	}

	// Read the stored error, because another goroutine may have canceled the transfer.
	receiver.mu.Lock()
	err := receiver.err
	receiver.mu.Unlock()
	if err != nil {
		err = errors.Join(err, drain(receiver.request.Reader))
		err = fmt.Errorf("receiving a snapshot: %w", err)
		receiver.request.RespChan <- raft.RPCResponse{Error: err}
		return
	}

	select {
	case f.received <- receiver:
	case <-f.closed:
	}
}

// copyStream writes the whole stream to the sink. It also makes it durable, so that Raft's main
// loop doesn't have to wait for that.
func (r *snapshotReceiver) copyStream() error {
	_, err := io.Copy(r, r.request.Reader)
	r.stallTimer.Stop()
	if err != nil {
		return err
	}
	if r.size != r.snapshot.Size {
		return fmt.Errorf("incomplete snapshot: received %d of %d bytes", r.size, r.snapshot.Size)
	}

	if file, ok := r.sink.(interface{ Sync() error }); ok {
		return file.Sync()
	}
	return nil
}

// drain discards the rest of a stream.
func drain(stream io.Reader) error {
	_, err := io.Copy(io.Discard, stream)
	return err
}

// Write writes a chunk of the stream to the sink.
func (r *snapshotReceiver) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return 0, r.err
	}

	r.stallTimer.Reset(SnapshotStall)
	n, err := r.sink.Write(p)
	r.size += int64(n)
	return n, err
}

// cancel discards the snapshot, unless Raft is already installing it.
func (r *snapshotReceiver) cancel(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.stallTimer.Stop()
		r.err = errors.Join(why, r.sink.Cancel())
	}
}

// ErrInstalling is returned for writes to a snapshot that Raft is already installing.
var ErrInstalling = errors.New("the snapshot is being installed")

// receivedSnapshots wraps a snapshot store to hand Raft the sinks filled by snapshotReceiver.
type receivedSnapshots struct {
	raft.SnapshotStore
	canceling sync.WaitGroup
	receiving atomic.Pointer[snapshotReceiver] // the most recently started transfer
	offered   atomic.Pointer[snapshotReceiver] // the snapshot being installed: see Create
}

// setReceiving makes r the current transfer, and cancels the previous one. r may be nil. It doesn't
// block on the disk.
func (s *receivedSnapshots) setReceiving(r *snapshotReceiver) {
	if before := s.receiving.Swap(r); before != nil {
		s.canceling.Go(func() { before.cancel(errSuperseded) })
	}
}

// Create implements raft.SnapshotStore. If index and term match the snapshot being installed, it
// returns that snapshot's already filled sink. Otherwise Raft is taking a local snapshot. The two
// can't collide, because a replica that has reached that index doesn't install the snapshot.
func (s *receivedSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64,
	members raft.Configuration, membersIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	offered := s.offered.Load()
	isOffered := offered != nil &&
		offered.snapshot.LastLogIndex == index && offered.snapshot.LastLogTerm == term
	if !isOffered {
		return s.SnapshotStore.Create(version, index, term, members, membersIndex, t)
	}

	// Hand the sink to Raft, unless it was canceled. Setting err makes later cancel calls no-ops.
	offered.mu.Lock()
	defer offered.mu.Unlock()
	if offered.err != nil {
		return nil, offered.err
	}
	offered.err = ErrInstalling
	return offered.sink, nil
}
