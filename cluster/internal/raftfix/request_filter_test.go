package raftfix

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/raft"
)

// newTestRequestFilter returns a filter whose log holds entries 5 to 10 in term 2, with a local
// snapshot at index 6.
func newTestRequestFilter(
	t *testing.T,
) (l *requestFilter, transport *raftnet.Transport, logs *raft.InmemStore) {
	t.Helper()
	logs, snapshots := raft.NewInmemStore(), raftnet.NewSnapshots()
	for index := uint64(5); index <= 10; index++ {
		if err := logs.StoreLog(&raft.Log{Index: index, Term: 2}); err != nil {
			t.Fatal(err)
		}
	}
	if err := logs.SetUint64(raftlog.CurrentTermKey, 3); err != nil {
		t.Fatal(err)
	}
	s, err := snapshots.Create(raft.SnapshotVersionMax, 6, 2, raft.Configuration{},
		1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	transport = raftnet.New().Transport("a")
	l = New(transport, &memLog{InmemStore: logs}, snapshots, Ledger{
		Applied: func() uint64 { return 7 }, Lost: func(error) {},
	}).requestFilter
	t.Cleanup(func() { _ = l.Close() }) // Close never fails.
	return l, transport, logs
}

func TestLateSnapshotIsAnsweredWithoutRaft(t *testing.T) {
	tests := []struct {
		name                  string
		index, lastTerm, term uint64
		passed, wantSuccess   bool
		wantTerm              uint64
	}{
		{"before the local snapshot", 4, 1, 3, false, true, 3},
		{"at the local snapshot", 6, 2, 3, false, true, 3},
		{"within the log", 8, 2, 3, false, true, 3},
		{"at its end", 10, 2, 3, false, true, 3},
		{"of a newer term", 8, 2, 4, false, true, 4},
		{"of an older term", 8, 2, 2, false, false, 3},
		{"conflicts with the log", 8, 3, 3, true, false, 0},
		{"past the log", 11, 2, 3, true, false, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l, transport, _ := newTestRequestFilter(t)
			stream := bytes.NewReader([]byte("stream"))
			answers := make(chan raft.RPCResponse, 1)
			request := installRequest(tt.index, tt.lastTerm, tt.term, stream.Len())
			transport.Inject() <- raft.RPC{Command: request, Reader: stream, RespChan: answers}
			select {
			case passed := <-l.Consumer():
				got, is := passed.Command.(*raft.InstallSnapshotRequest)
				if !tt.passed || !is || got.LastLogIndex != tt.index || got.Size != 0 {
					t.Errorf("Raft received %+v: forwarded = true, want %t (index %d, size 0)",
						passed.Command, tt.passed, tt.index)
				}
			case answer := <-answers:
				got, _ := answer.Response.(*raft.InstallSnapshotResponse)
				if tt.passed || answer.Error != nil || got.Success != tt.wantSuccess ||
					got.Term != tt.wantTerm {
					t.Errorf("filter responded %+v, %v: forwarded = false, want %t "+
						"(success %t, term %d)",
						answer.Response, answer.Error, tt.passed, tt.wantSuccess, tt.wantTerm)
				}
				if stream.Len() != 0 {
					t.Errorf("snapshot stream has %d unread bytes, want 0", stream.Len())
				}
			}
		})
	}
}

// The filter doesn't check a snapshot until Raft has finished the previous request, which may
// append the same entries.
func TestLateSnapshotAfterAnotherRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, transport, logs := newTestRequestFilter(t)
		before := make(chan raft.RPCResponse, 1)
		transport.Inject() <- raft.RPC{
			Command: &raft.AppendEntriesRequest{Term: 3}, RespChan: before,
		}
		writing := <-l.Consumer()
		answers := make(chan raft.RPCResponse, 1)
		go func() {
			snapshot := installRequest(11, 3, 3, 0)
			transport.Inject() <- raft.RPC{
				Command: snapshot, Reader: bytes.NewReader(nil), RespChan: answers,
			}
		}()
		synctest.Wait()
		if err := logs.StoreLog(&raft.Log{Index: 11, Term: 3}); err != nil {
			t.Fatal(err)
		}
		writing.Respond(&raft.AppendEntriesResponse{Success: true}, nil)
		if answer := <-before; !answer.Response.(*raft.AppendEntriesResponse).Success {
			t.Errorf("AppendEntries response = %+v, want success", answer)
		}
		select {
		case answer := <-answers:
			if got, _ := answer.Response.(*raft.InstallSnapshotResponse); !got.Success {
				t.Errorf("InstallSnapshot response = %+v, want success", answer)
			}
		case <-l.Consumer():
			t.Error("redundant snapshot was forwarded to Raft, want the filter to respond")
		}
	})
}

// truncatingStore is a log and snapshot store that simulates a concurrent local snapshot. The
// snapshot completes and truncates the log right after the first read.
type truncatingStore struct {
	Log
	raft.SnapshotStore
	truncated bool
}

func (s *truncatingStore) GetLog(index uint64, entry *raft.Log) error {
	defer func() { s.truncated = true }()
	if s.truncated {
		return raft.ErrLogNotFound
	}
	*entry = raft.Log{Index: index, Term: 2}
	return nil
}

func (s *truncatingStore) List() ([]*raft.SnapshotMeta, error) {
	defer func() { s.truncated = true }()
	if s.truncated {
		return []*raft.SnapshotMeta{{Index: 300, Term: 2}}, nil
	}
	return []*raft.SnapshotMeta{{Index: 200, Term: 2}}, nil
}

// A replica must not roll back to a snapshot whose entries it has already applied, even if a local
// snapshot truncates the log concurrently.
func TestInstallSnapshotDuringLocalSnapshot(t *testing.T) {
	c := &truncatingStore{}
	l := &requestFilter{
		logs:      &overlappingLog{Log: c},
		snapshots: &receivedSnapshots{SnapshotStore: c},
	}
	for _, when := range []string{"between the two reads", "before both reads"} {
		held, err := l.covered(&raft.InstallSnapshotRequest{LastLogIndex: 282, LastLogTerm: 2})
		if err != nil || !held {
			t.Errorf("log truncated %s: covered() = %t, %v, want true", when, held, err)
		}
	}
}
