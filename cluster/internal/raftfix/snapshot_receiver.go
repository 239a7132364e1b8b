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

// Raft reads a snapshot from the connection on its main loop, and answers no other request
// meanwhile: a replica that is receiving a snapshot from a frozen leader would vote for no other
// leader. So the stream is received here, outside the main loop, into the sink that Raft would
// fill. Raft gets the request once the stream is complete, with nothing left to read: it makes the
// snapshot the newest and restores the state. There is no report yet: installSnapshot should copy
// the stream on another goroutine.

// SnapshotStall is how long a snapshot may make no progress while it is sent or restored.
const SnapshotStall = 20 * time.Second

var (
	errUnneeded   = errors.New("the snapshot isn't needed any more")
	errSuperseded = errors.New("another snapshot is being sent")
	errStalled    = fmt.Errorf("the snapshot's sender has been silent for %s", SnapshotStall)
)

type snapshotReceiver struct {
	request    raft.RPC // the sender waits for its response
	snapshot   *raft.InstallSnapshotRequest
	stallTimer *time.Timer // cancels the snapshot when the sender stalls

	mu   sync.Mutex
	sink raft.SnapshotSink
	size int64 // bytes received so far
	err  error // why the sink accepts no more data
}

// receiveSnapshot starts receiving a snapshot, unless it isn't needed. It cancels the one before:
// that one's sender has sent this one instead, or doesn't lead any more.
func (f *requestFilter) receiveSnapshot(request raft.RPC, s *raft.InstallSnapshotRequest) {
	answer := f.redundantResponse(s)
	if answer == nil {
		err := errors.New("its members can't be read")
		var sink raft.SnapshotSink
		if members, ok := DecodeConfiguration(s.Configuration); ok {
			sink, err = f.snapshots.SnapshotStore.Create(
				s.SnapshotVersion, s.LastLogIndex, s.LastLogTerm, members, s.ConfigurationIndex, f)
		}
		if err == nil {
			r := &snapshotReceiver{request: request, snapshot: s, sink: sink}
			r.stallTimer = time.AfterFunc(SnapshotStall, func() { r.cancel(errStalled) })
			f.snapshots.setReceiving(r)
			f.receiving.Go(func() { f.receive(r) })
			return
		}
		answer = &raft.RPCResponse{Error: fmt.Errorf("creating a snapshot to receive: %w", err)}
	}
	f.receiving.Go(func() {
		answer.Error = errors.Join(answer.Error, drain(request.Reader))
		request.RespChan <- *answer
	})
}

// receive reads a snapshot to its end, and makes it durable, so that Raft doesn't have to wait for
// that. The connection's next request comes after it, so an unneeded snapshot is read to its end
// too, and gets its response only then.
func (f *requestFilter) receive(r *snapshotReceiver) {
	_, err := io.Copy(r, r.request.Reader)
	r.stallTimer.Stop()
	if err == nil && r.size != r.snapshot.Size {
		err = fmt.Errorf("%d of %d bytes came", r.size, r.snapshot.Size)
	}
	if file, is := r.sink.(interface{ Sync() error }); err == nil && is {
		err = file.Sync()
	}
	if err != nil {
		r.cancel(err)
	}
	r.mu.Lock()
	err = r.err
	r.mu.Unlock()
	if err != nil {
		err = fmt.Errorf("receiving a snapshot: %w", errors.Join(err, drain(r.request.Reader)))
		r.request.RespChan <- raft.RPCResponse{Error: err}
		return
	}
	select {
	case f.received <- r:
	case <-f.closed:
	}
}

func drain(stream io.Reader) error {
	_, err := io.Copy(io.Discard, stream)
	return err
}

// Write adds a part of the stream to the sink.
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

// cancel gives up a snapshot and frees its disk space, unless Raft has it.
func (r *snapshotReceiver) cancel(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.stallTimer.Stop()
		r.err = errors.Join(why, r.sink.Cancel())
	}
}

// ErrInstalling is the reason why a sink accepts no more data once Raft has it.
var ErrInstalling = errors.New("Raft installs the snapshot") //nolint:staticcheck // a name

// receivedSnapshots is a snapshot store that gives Raft the received snapshots.
type receivedSnapshots struct {
	raft.SnapshotStore
	canceling sync.WaitGroup
	receiving atomic.Pointer[snapshotReceiver] // the one that started last
	offered   atomic.Pointer[snapshotReceiver] // the one that Raft has to install now: see Create
}

// setReceiving sets the snapshot that is being received, nil for none, and cancels the one before.
// It doesn't wait for the disk.
func (s *receivedSnapshots) setReceiving(r *snapshotReceiver) {
	if before := s.receiving.Swap(r); before != nil {
		s.canceling.Go(func() { before.cancel(errSuperseded) })
	}
}

// Create implements raft.SnapshotStore. Raft calls it to install a snapshot, and to take one of its
// own. Index and term distinguish the two: a replica that can take a snapshot there needs none from
// another replica.
func (s *receivedSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64,
	members raft.Configuration, membersIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	r := s.offered.Load()
	if r == nil || r.snapshot.LastLogIndex != index || r.snapshot.LastLogTerm != term {
		return s.SnapshotStore.Create(version, index, term, members, membersIndex, t)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return nil, r.err
	}
	r.err = ErrInstalling
	return r.sink, nil
}
