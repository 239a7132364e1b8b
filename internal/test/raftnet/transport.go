package raftnet

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// RPCTimeout is how long Raft waits for a response. Lost messages are detected only by this
// timeout, whereas a real connection would fail sooner.
const RPCTimeout = 200 * time.Millisecond

// SnapshotTimeout is how long Raft waits for the response to a snapshot.
const SnapshotTimeout = time.Second

// Transport is the Raft transport of one replica. It has no pipeline, so every message is
// answered before the next is sent.
type Transport struct {
	*raft.InmemTransport // provides only the address methods
	net                  *Net
	id                   string
	consumer             chan raft.RPC
	open                 context.Context // canceled by Close
	close                context.CancelFunc
	mu                   sync.Mutex
	heartbeat            func(raft.RPC)
}

// Transport creates a transport for the replica, replacing any previous one.
func (n *Net) Transport(id string) *Transport {
	_, addresses := raft.NewInmemTransport(raft.ServerAddress(id))
	made := &Transport{InmemTransport: addresses, net: n, id: id, consumer: make(chan raft.RPC)}
	made.open, made.close = context.WithCancel(context.Background())
	n.mu.Lock()
	defer n.mu.Unlock()
	n.transports[id] = made
	return made
}

// Disconnect removes a replica's transport: calls to and from it are refused, responses are lost.
func (n *Net) Disconnect(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t := n.transports[id]; t != nil {
		delete(n.transports, id)
		_ = t.Close() // always nil
	}
}

// Find returns the current transport of a replica, or nil.
func (n *Net) Find(id string) *Transport {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.transports[id]
}

// ErrRefused is returned for a replica that isn't connected.
var ErrRefused = errors.New("connection refused")

func call[T any](
	t *Transport, to raft.ServerID, command any, reader io.Reader, timeout time.Duration,
	resp *T,
) error {
	target := t.net.Find(string(to))
	if target == nil || target.open.Err() != nil || t.open.Err() != nil {
		return ErrRefused
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	answer, err := Exchange(ctx, t.net, t.id, string(to), func() (any, error) {
		return target.Handle(command, reader, timeout)
	})
	if err != nil {
		return err
	}
	*resp = *answer.(*T)
	return nil
}

// Handle passes a message to the replica's Raft, and returns the response.
func (t *Transport) Handle(command any, reader io.Reader, timeout time.Duration) (any, error) {
	answers := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: command, Reader: reader, RespChan: answers}

	t.mu.Lock()
	heartbeat := t.heartbeat
	t.mu.Unlock()

	late := time.After(timeout)
	request, isAppend := command.(*raft.AppendEntriesRequest)
	if isAppend && heartbeat != nil && isHeartbeat(request) {
		heartbeat(rpc)
	} else {
		select {
		case t.consumer <- rpc:
		case <-late:
			return nil, context.DeadlineExceeded
		case <-t.open.Done():
			return nil, ErrRefused
		}
	}

	select {
	case answer := <-answers:
		// Drop the response if the replica crashed meanwhile, because its writes may be lost.
		if t.open.Err() != nil {
			return nil, ErrRefused
		}
		return answer.Response, answer.Error
	case <-late:
		return nil, context.DeadlineExceeded
	case <-t.open.Done():
		return nil, ErrRefused
	}
}

// Close implements raft.WithClose.
func (t *Transport) Close() error {
	t.close()
	return nil
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.consumer }

// Inject returns the send side of the Consumer channel, so that tests can inject RPCs.
func (t *Transport) Inject() chan<- raft.RPC { return t.consumer }

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(
	raft.ServerID, raft.ServerAddress,
) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(
	id raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if t.net.DropCommits.Load() && len(args.Entries) == 0 && !isHeartbeat(args) {
		t.net.Affected.Add(1)
		return ErrRefused
	}
	return call(t, id, args, nil, RPCTimeout, resp)
}

// RequestVote implements raft.Transport.
func (t *Transport) RequestVote(
	id raft.ServerID, _ raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse,
) error {
	return call(t, id, args, nil, RPCTimeout, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (t *Transport) RequestPreVote(
	id raft.ServerID, _ raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	return call(t, id, args, nil, RPCTimeout, resp)
}

// TimeoutNow implements raft.Transport.
func (t *Transport) TimeoutNow(
	id raft.ServerID, _ raft.ServerAddress, args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse,
) error {
	return call(t, id, args, nil, RPCTimeout, resp)
}

// InstallSnapshot implements raft.Transport.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, _ raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	// Buffer the snapshot, because the sender may close it while the receiver is still reading.
	text, err := io.ReadAll(data)
	if err != nil {
		return err
	}
	return call(t, id, args, bytes.NewReader(text), SnapshotTimeout, resp)
}

// SetHeartbeatHandler implements raft.Transport.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeat = handle
}

// isHeartbeat reports whether a request is a heartbeat. Package raftfix has the same function, but
// its tests import this package.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.Term != 0 && r.PrevLogEntry == 0 && r.PrevLogTerm == 0 && len(r.Entries) == 0 &&
		r.LeaderCommitIndex == 0
}

// Snapshots keeps complete snapshots in memory. raft.InmemSnapshotStore by itself lists a snapshot
// that is still being written.
type Snapshots struct{ *raft.InmemSnapshotStore }

// NewSnapshots returns an empty store.
func NewSnapshots() Snapshots { return Snapshots{raft.NewInmemSnapshotStore()} }

// Create implements raft.SnapshotStore.
func (s Snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, members raft.Configuration,
	membersIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	return &memSnapshot{create: func() (raft.SnapshotSink, error) {
		return s.InmemSnapshotStore.Create(version, index, term, members, membersIndex, t)
	}}, nil
}

type memSnapshot struct {
	bytes.Buffer
	create func() (raft.SnapshotSink, error)
	sink   raft.SnapshotSink
}

func (s *memSnapshot) Close() (err error) {
	if s.sink != nil { // both the FSM and Raft may call Close
		return nil
	}
	if s.sink, err = s.create(); err != nil {
		return err
	}
	_, err = s.WriteTo(s.sink)
	return errors.Join(err, s.sink.Close())
}

// ID implements raft.SnapshotSink. Raft calls it after Close.
func (s *memSnapshot) ID() string { return s.sink.ID() }

func (s *memSnapshot) Cancel() error { return nil }

// BatchingFSM is a raft.MockFSM that accepts batches.
type BatchingFSM struct{ *raft.MockFSM }

// ApplyBatch implements raft.BatchingFSM.
func (b BatchingFSM) ApplyBatch(logs []*raft.Log) []any {
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			b.Apply(l)
		}
	}
	return make([]any, len(logs))
}
