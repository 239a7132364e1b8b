package raftfix

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// The leader may change while a snapshot is being installed, and Raft rejects requests from the old
// leader. The reset of the last entry is therefore retried for each leader that sends entries,
// until it succeeds.
func TestResetLastEntry(t *testing.T) {
	l, transport, _ := newTestRequestFilter(t) // The log holds entries 5 to 10.
	request := func(command any) <-chan raft.RPCResponse {
		answers := make(chan raft.RPCResponse, 1)
		transport.Inject() <- raft.RPC{
			Command: command, Reader: strings.NewReader(""), RespChan: answers,
		}
		return answers
	}
	forgotten := func(id string, term uint64, success bool) {
		t.Helper()
		passed := <-l.Consumer()
		got, is := passed.Command.(*raft.AppendEntriesRequest)
		if !is || string(got.ID) != id || got.Term != term || len(got.Entries) != 1 ||
			got.Entries[0].Index != 8 || got.Entries[0].Term != 3 {
			t.Fatalf("Raft received %+v, want a reset to index 8, term 3 from %s",
				passed.Command, id)
		}
		passed.Respond(&raft.AppendEntriesResponse{Success: success}, nil)
	}
	entries := func(id string, term uint64) *raft.AppendEntriesRequest {
		return &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: term, PrevLogEntry: 8, PrevLogTerm: 3,
		}
	}
	install := func(success bool) {
		t.Helper()
		answers := request(installRequest(8, 3, 4, 0))
		passed := <-l.Consumer()
		passed.Respond(&raft.InstallSnapshotResponse{Success: success}, nil)
		if success {
			forgotten("b", 4, false)
		}
		<-answers
	}
	ordinary := func(id string, term uint64) {
		t.Helper()
		answers := request(entries(id, term))
		passed := <-l.Consumer()
		if got, is := passed.Command.(*raft.AppendEntriesRequest); !is || string(got.ID) != id ||
			len(got.Entries) != 0 {
			t.Fatalf("Raft received %+v, want an empty AppendEntries request from %s",
				passed.Command, id)
		}
		passed.Respond(&raft.AppendEntriesResponse{}, nil)
		<-answers
	}
	install(false)
	ordinary("b", 4) // nothing was installed, so there is nothing to reset
	install(true)
	answers := request(entries("c", 5))
	forgotten("c", 5, true)
	passed := <-l.Consumer()
	passed.Respond(&raft.AppendEntriesResponse{}, nil)
	<-answers
	ordinary("c", 5)
}

func TestAdjustAppend(t *testing.T) {
	l, _, _ := newTestRequestFilter(t) // log entries 5 to 10; snapshot at index 6, term 2
	three := []*raft.Log{{Term: 2}, {Term: 2}, {Term: 2}}
	for _, tt := range []struct{ given, want raft.AppendEntriesRequest }{
		{raft.AppendEntriesRequest{}, raft.AppendEntriesRequest{}},
		{
			raft.AppendEntriesRequest{
				PrevLogEntry: 10, PrevLogTerm: 2, Entries: three, LeaderCommitIndex: 13,
			},
			raft.AppendEntriesRequest{
				PrevLogEntry: 10, PrevLogTerm: 2, Entries: three, LeaderCommitIndex: 13,
			},
		},
		{
			raft.AppendEntriesRequest{
				PrevLogEntry: 7, PrevLogTerm: 2, Entries: three, LeaderCommitIndex: 11,
			},
			raft.AppendEntriesRequest{
				PrevLogEntry: 7, PrevLogTerm: 2, Entries: three, LeaderCommitIndex: 10,
			},
		},
		{
			raft.AppendEntriesRequest{
				PrevLogEntry: 6, PrevLogTerm: 2, Entries: three, LeaderCommitIndex: 11,
			},
			raft.AppendEntriesRequest{Entries: three, LeaderCommitIndex: 9},
		},
		{
			raft.AppendEntriesRequest{PrevLogEntry: 6, PrevLogTerm: 3, Entries: three},
			raft.AppendEntriesRequest{PrevLogEntry: 6, PrevLogTerm: 3, Entries: three},
		},
		{
			raft.AppendEntriesRequest{PrevLogEntry: 6, PrevLogTerm: 1, Entries: three},
			raft.AppendEntriesRequest{PrevLogEntry: 6, PrevLogTerm: 1, Entries: three},
		},
		{
			raft.AppendEntriesRequest{
				PrevLogEntry: 4, PrevLogTerm: 1, Entries: three, LeaderCommitIndex: 6,
			},
			raft.AppendEntriesRequest{Entries: three[2:], LeaderCommitIndex: 6},
		},
		{
			raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 1, Entries: three},
			raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 1, Entries: three},
		},
		{
			raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 1, LeaderCommitIndex: 9},
			raft.AppendEntriesRequest{LeaderCommitIndex: 4},
		},
		{
			raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 3, LeaderCommitIndex: 9},
			raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 3, LeaderCommitIndex: 4},
		},
	} {
		given := tt.given
		if diff := cmp.Diff(&tt.want, l.adjustAppend(&given)); diff != "" {
			t.Errorf("adjustAppend(PrevLogEntry %s) mismatch (-want +got):\n%s",
				fmt.Sprint(tt.given.PrevLogEntry), diff)
		}
		if diff := cmp.Diff(tt.given, given); diff != "" {
			t.Errorf("adjustAppend() modified its input (-want +got):\n%s", diff)
		}
	}
}

// A leader resends entries if responses are lost. The follower may have truncated those entries in
// the meantime, and the leader's snapshot may be older than the follower's.
func TestEntriesThatASnapshotCovers(t *testing.T) {
	for previous := uint64(1); previous <= 6; previous++ {
		synctest.Test(t, func(t *testing.T) {
			p := openScripted(t, newMemLog(0))
			defer p.close()
			p.append(2, 1, 1, 6, 2, 2, 2, 2, 2)
			if err := errors.Join(p.Snapshot().Error(), p.logs.DeleteRange(1, 5)); err != nil {
				t.Fatal(err)
			}
			want := max(6, previous+3)
			if !p.append(2, previous, min(previous, 2), 9, 2, 2, 2) || p.AppliedIndex() != want {
				t.Errorf("append(3 entries after %d): applied index = %d, want success and "+
					"index %d", previous, p.AppliedIndex(), want)
			}
		})
	}
}

// failingOpen is a snapshot store whose Open method always fails.
type failingOpen struct{ raft.SnapshotStore }

var errOpen = errors.New("too many open files")

func (failingOpen) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return nil, nil, errOpen
}

// A snapshot is stored before it is restored. If the restore fails, accepting later entries would
// leave a gap in the log, and Raft would panic when applying them.
func TestSnapshotThatWasNotRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, store := newScripted(t, newMemLog(0)), failingOpen{raftnet.NewSnapshots()}
		failed := make(chan error, 1)
		transport := New(p.transport, p.logs, store, Ledger{
			Applied: func() uint64 { return 0 }, Failed: func(err error) { failed <- err },
		})
		p.start(p.logs, store, transport, transport.NewRaft)
		defer p.close()
		p.append(2, 1, 1, 2, 2)
		_, err := p.transport.Handle(
			installRequest(9, 2, 2, len(noEntries)), strings.NewReader(noEntries), time.Minute)
		if err == nil {
			t.Fatal("InstallSnapshot with a failing store succeeded, want an error")
		}
		if answer, err := p.transport.Handle(&raft.AppendEntriesRequest{
			RPCHeader: rpcHeader("b"), Term: 2, PrevLogEntry: 9, PrevLogTerm: 2,
			Entries: []*raft.Log{{Index: 10, Term: 2}}, LeaderCommitIndex: 10,
		}, nil, time.Minute); err == nil {
			t.Errorf("AppendEntries after a failed restore = %+v, want an error", answer)
		}
		if err := <-failed; !strings.Contains(err.Error(), errOpen.Error()) {
			t.Errorf("fatal error = %q, want it to contain %q", err, errOpen)
		}
	})
}

// TestLateFirstEntries delays the leader's first request to a new member until after a later
// snapshot. If this left a gap in the log, the next restart would delete the log, including entry
// 10.
func TestLateFirstEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newScripted(t, newMemLog(0))
		transport := New(p.transport, p.logs, raftnet.NewSnapshots(), Ledger{
			Applied: func() uint64 { return 0 },
		})
		var err error
		p.Raft, err = transport.NewRaft(testConfig("a"), raftnet.BatchingFSM{MockFSM: p.fsm})
		if err != nil {
			t.Fatal(err)
		}
		defer p.close()

		p.install(2, 9, 2)
		_, _ = p.transport.Handle(&raft.AppendEntriesRequest{ // The request may be rejected.
			RPCHeader: rpcHeader("b"), Term: 2, LeaderCommitIndex: 2,
			Entries: []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 2}},
		}, nil, time.Minute)
		if !p.append(2, 9, 2, 10, 2) {
			t.Fatal("append(entry 10) = false, want true")
		}

		if first, _ := p.logs.FirstIndex(); first != 10 {
			t.Errorf("FirstIndex() after a snapshot at 9 = %d, want 10", first)
		}
	})
}
