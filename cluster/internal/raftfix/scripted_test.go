package raftfix

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/raft"
)

// memLog is an in-memory log that simulates disk latency for term and vote writes.
type memLog struct {
	*raft.InmemStore
	raftlog.TermGuard
	sync time.Duration // write latency, in virtual time
	disk chan struct{} // semaphore that serializes writes
}

func newMemLog(sync time.Duration) *memLog {
	return &memLog{InmemStore: raft.NewInmemStore(), sync: sync, disk: make(chan struct{}, 1)}
}

func (*memLog) IsMonotonic() bool { return false }

func (*memLog) SetPhantomEntry(uint64) {}

func (*memLog) NoteReplicated(string, uint64, uint64) {}

func (m *memLog) SyncTime() time.Duration { return m.sync }

func (m *memLog) write(f func() error) error {
	if m.sync == 0 {
		return f()
	}
	m.disk <- struct{}{}
	defer func() { <-m.disk }()
	time.Sleep(m.sync)
	return f()
}

// Set implements raft.StableStore.
func (m *memLog) Set(key, value []byte) error {
	return m.write(func() error { return m.InmemStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore with the same term guard as raftlog.Store.
func (m *memLog) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, raftlog.CurrentTermKey) {
		if known, err := m.Advance(value); known || err != nil {
			return err
		}
	}
	return m.write(func() error { return m.InmemStore.SetUint64(key, value) })
}

var testMembers = raft.Configuration{Servers: []raft.Server{
	{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"},
}}

// installRequest returns an InstallSnapshot request from replica b in the given term.
func installRequest(index, lastTerm, term uint64, size int) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: rpcHeader("b"), SnapshotVersion: raft.SnapshotVersionMax, Term: term,
		LastLogIndex: index,
		LastLogTerm:  lastTerm, Size: int64(size), ConfigurationIndex: 1,
		Configuration: raft.EncodeConfiguration(testMembers),
	}
}

// scriptedRaft runs Raft for replica "a" in memory and in virtual time. The test acts as the other
// voters, "b" and "c".
type scriptedRaft struct {
	*raft.Raft
	t         *testing.T
	net       *raftnet.Net
	transport *raftnet.Transport // replica a's transport
	logs      *memLog
	fsm       *raft.MockFSM
	snapshots *receivedSnapshots
}

// openScripted starts Raft with the same wrappers as a real node. The caller must close it.
func openScripted(t *testing.T, logs *memLog) *scriptedRaft {
	t.Helper()
	p := newScripted(t, logs)
	store := raftnet.NewSnapshots()
	transport := New(p.transport, logs, store, Ledger{Applied: func() uint64 { return 0 }})
	p.snapshots = transport.snapshots
	p.start(logs, store, transport, transport.NewRaft)
	return p
}

func newScripted(t *testing.T, logs *memLog) *scriptedRaft {
	t.Helper()
	network := raftnet.New()
	return &scriptedRaft{
		t: t, net: network, transport: network.Transport("a"), logs: logs, fsm: &raft.MockFSM{},
	}
}

// start bootstraps the cluster and starts Raft using newRaft.
func (s *scriptedRaft) start(
	logs interface {
		raft.LogStore
		raft.StableStore
	}, store raft.SnapshotStore, transport raft.Transport,
	newRaft func(*raft.Config, raft.BatchingFSM) (*raft.Raft, error),
) {
	s.t.Helper()
	config := testConfig("a")
	err := raft.BootstrapCluster(config, logs, logs, store, transport, testMembers)
	if err == nil {
		s.Raft, err = newRaft(config, raftnet.BatchingFSM{MockFSM: s.fsm})
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scriptedRaft) close() {
	s.t.Helper()
	if err := s.Shutdown().Error(); err != nil {
		s.t.Error(err)
	}
	time.Sleep(time.Minute) // virtual time; lets blocked goroutines exit
	s.net.Close()
}

// rpcHeader returns the RPC header for a message from the given replica.
func rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id),
	}
}

// deliver passes a message to Raft, and returns the response.
func (s *scriptedRaft) deliver(command any, stream io.Reader) any {
	s.t.Helper()
	answer, err := s.transport.Handle(command, stream, time.Minute)
	if err != nil {
		s.t.Fatalf("Handle(%T): %v", command, err)
	}
	return answer
}

// votesFor reports whether Raft votes for a candidate whose log ends with a given entry.
func (s *scriptedRaft) votesFor(candidate string, term, lastIndex, lastTerm uint64) bool {
	s.t.Helper()
	return s.deliver(&raft.RequestVoteRequest{
		RPCHeader: rpcHeader(candidate), Term: term, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
	}, nil).(*raft.RequestVoteResponse).Granted
}

// follow runs a fake replica that grants all votes and accepts all entries until stop is closed.
func (s *scriptedRaft) follow(id string, stop <-chan struct{}) {
	transport := s.net.Transport(id)
	for {
		select {
		case rpc := <-transport.Consumer():
			switch request := rpc.Command.(type) {
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Term: request.Term, Granted: true}, nil)
			case *raft.RequestVoteRequest:
				rpc.Respond(&raft.RequestVoteResponse{Term: request.Term, Granted: true}, nil)
			case *raft.AppendEntriesRequest:
				last := request.PrevLogEntry + uint64(len(request.Entries))
				rpc.Respond(
					&raft.AppendEntriesResponse{Term: request.Term, LastLog: last, Success: true},
					nil,
				)
			}
		case <-stop:
			return
		}
	}
}

// preVotesFor is like votesFor, but sends a pre-vote request.
func (s *scriptedRaft) preVotesFor(candidate string, term, lastIndex, lastTerm uint64) bool {
	s.t.Helper()
	return s.deliver(&raft.RequestPreVoteRequest{
		RPCHeader: rpcHeader(candidate), Term: term, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
	}, nil).(*raft.RequestPreVoteResponse).Granted
}
