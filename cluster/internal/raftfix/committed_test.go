package raftfix

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/raft"
)

// The log goes from 5 to 10 in term 2. Its entries up to 7 are applied, and a snapshot covers 6.
func TestAppliedEntriesAreNeverReplaced(t *testing.T) {
	for _, test := range []struct {
		name        string
		first, term uint64 // of two entries
		leads       uint64 // term of the leader
		data        string // of both
		lost        bool
	}{
		{"new ones", 11, 3, 3, "", false},
		{"the same again", 7, 2, 3, "", false},
		{"others after the applied ones", 8, 3, 3, "", false},
		{"another for the last applied one", 7, 3, 3, "", true},
		{"another for the last applied one, at the end", 6, 3, 3, "", true},
		{"another one of a former leader", 7, 1, 2, "", false},
		{"another one with its term", 7, 2, 3, "other", true},
		{"another one with the term of a former leader", 7, 2, 1, "other", false},
		{"another one of a new leader", 7, 4, 4, "", true},
		{"an older one for the last applied one", 7, 1, 3, "", true},
		{"entries that a snapshot covers", 5, 2, 3, "", false},
		{"other contents that a snapshot covers", 5, 2, 3, "other", true},
		{"an older one for the snapshot's last", 5, 1, 3, "", true},
		{"perhaps the same that a snapshot covers", 3, 1, 3, "", false},
		{"others than those that a snapshot covers", 3, 3, 3, "", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			f, transport, _ := newTestRequestFilter(t)
			reported := make(chan error, 1)
			f.ledger.Lost = func(err error) { reported <- err }
			answers := make(chan raft.RPCResponse, 1)
			transport.Inject() <- raft.RPC{RespChan: answers, Command: &raft.AppendEntriesRequest{
				Term: test.leads, PrevLogEntry: test.first - 1, Entries: []*raft.Log{
					{Index: test.first, Term: test.term, Data: []byte(test.data)},
					{Index: test.first + 1, Term: test.term, Data: []byte(test.data)},
				},
			}}
			select {
			case <-f.Consumer():
				if test.lost {
					t.Error("Raft got the request")
				}
			case answer := <-answers:
				if err := <-reported; !test.lost || !errors.Is(err, ErrCommittedLost) ||
					!errors.Is(answer.Error, err) {
					t.Errorf("answered %v, and reported %v", answer.Error, err)
				}
			}
		})
	}
}

// TestQueuedEntryIsNotReplaced has the ledger trail Raft, as while it applies a long entry. The
// entries in its queue are committed too.
func TestQueuedEntryIsNotReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, snapshots := newScripted(t, newMemLog(0)), raftnet.NewSnapshots()
		var lost error
		transport := New(p.transport, p.logs, snapshots, Ledger{
			Applied: func() uint64 { return 0 }, Lost: func(err error) { lost = err },
		})
		p.start(p.logs, snapshots, transport, transport.NewRaft)
		defer p.close()

		p.append(2, 1, 1, 2, 2)
		_, err := p.transport.Handle(&raft.AppendEntriesRequest{
			RPCHeader: rpcHeader("c"), Term: 3, PrevLogEntry: 1, PrevLogTerm: 1,
			Entries: []*raft.Log{{Index: 2, Term: 3}},
		}, nil, time.Minute)
		if err == nil || !errors.Is(lost, ErrCommittedLost) {
			t.Errorf("the request returned %v, and the report is %v", err, lost)
		}
	})
}

// TestFormerLeaderSendsNoSnapshot: the stream of a snapshot is built after Raft has chosen the term
// of its request. If the term has ended meanwhile, the stream may have entries of the next leader.
func TestFormerLeaderSendsNoSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, snapshots := newScripted(t, newMemLog(0)), raftnet.NewSnapshots()
		transport := New(p.transport, p.logs, snapshots, Ledger{Applied: func() uint64 { return 0 }})
		p.start(p.logs, snapshots, transport, transport.NewRaft)
		defer p.close()

		p.append(3, 1, 1, 2, 3)
		err := transport.InstallSnapshot("c", "c", installRequest(1, 1, 2, 0),
			new(raft.InstallSnapshotResponse), strings.NewReader(""))
		if !errors.Is(err, raft.ErrLeadershipLost) {
			t.Errorf("sending a snapshot of term 2 in term 3 returned %v", err)
		}
	})
}
