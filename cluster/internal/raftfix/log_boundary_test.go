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

// TestResetLastEntry: the leader may have changed by the time a snapshot is installed, and Raft
// refuses requests of the previous one. So the reset is tried for each leader that sends entries,
// until it succeeds.
func TestResetLastEntry(t *testing.T) {
	l, transport, _ := newTestRequestFilter(t) // a log from 5 to 10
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
			t.Fatalf("Raft was given %+v", passed.Command)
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
			t.Fatalf("Raft was given %+v", passed.Command)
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
	l, _, _ := newTestRequestFilter(t) // a log from 5 to 10, and a snapshot at 6 of term 2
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
			t.Errorf("%s (-want +got):\n%s", fmt.Sprint(tt.given.PrevLogEntry), diff)
		}
		if diff := cmp.Diff(tt.given, given); diff != "" {
			t.Errorf("the request itself was changed (-want +got):\n%s", diff)
		}
	}
}

// TestEntriesThatASnapshotCovers: a leader that has missed responses sends entries again. The
// follower may have truncated them since, and the leader's own snapshot may be an older one.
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
				t.Errorf("three entries after %d were refused, or applied up to %d instead of %d",
					previous, p.AppliedIndex(), want)
			}
		})
	}
}

// failingOpen is a snapshot store. Its Open always fails.
type failingOpen struct{ raft.SnapshotStore }

var errOpen = errors.New("too many open files")

func (failingOpen) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return nil, nil, errOpen
}

// TestSnapshotThatWasNotRestored: a snapshot is stored before it is restored. If that fails, the
// entries after it would leave a gap in the log, and Raft would panic when it applies them.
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
			t.Fatal("the snapshot was restored")
		}
		if answer, err := p.transport.Handle(&raft.AppendEntriesRequest{
			RPCHeader: rpcHeader("b"), Term: 2, PrevLogEntry: 9, PrevLogTerm: 2,
			Entries: []*raft.Log{{Index: 10, Term: 2}}, LeaderCommitIndex: 10,
		}, nil, time.Minute); err == nil {
			t.Errorf("an entry after the snapshot was answered with %+v", answer)
		}
		if err := <-failed; !strings.Contains(err.Error(), errOpen.Error()) {
			t.Errorf("the replica stops with %q, want %q in it", err, errOpen)
		}
	})
}

// TestLateFirstEntries delivers the leader's first request to a new member after the snapshot that
// the leader sent later. With a gap, the next start would delete the log, and entry 10 with it.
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
		_, _ = p.transport.Handle(&raft.AppendEntriesRequest{ // it may be refused
			RPCHeader: rpcHeader("b"), Term: 2, LeaderCommitIndex: 2,
			Entries: []*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 2}},
		}, nil, time.Minute)
		if !p.append(2, 9, 2, 10, 2) {
			t.Fatal("entry 10 is refused")
		}

		if first, _ := p.logs.FirstIndex(); first != 10 {
			t.Errorf("the log begins at %d, and lacks the entries up to the snapshot at 9", first)
		}
	})
}
