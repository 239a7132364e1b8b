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

// The log holds entries 5 to 10, all in term 2. The applied index is 7, and the snapshot index is
// 6.
func TestAppliedEntriesAreNeverReplaced(t *testing.T) {
	for _, test := range []struct {
		name        string
		first, term uint64 // first index and term of the two entries sent
		leads       uint64 // leader's term
		data        string // payload of both entries
		lost        bool
	}{
		{"new entries", 11, 3, 3, "", false},
		{"duplicate entries", 7, 2, 3, "", false},
		{"conflict after the applied entries", 8, 3, 3, "", false},
		{"conflict at the last applied entry", 7, 3, 3, "", true},
		{"conflict at the last applied entry, at the end", 6, 3, 3, "", true},
		{"conflict from a former leader", 7, 1, 2, "", false},
		{"same term, different data", 7, 2, 3, "other", true},
		{"different data from a former leader", 7, 2, 1, "other", false},
		{"conflict from a new leader", 7, 4, 4, "", true},
		{"older term at the last applied entry", 7, 1, 3, "", true},
		{"entries that a snapshot covers", 5, 2, 3, "", false},
		{"other contents that a snapshot covers", 5, 2, 3, "other", true},
		{"older term at the snapshot's last entry", 5, 1, 3, "", true},
		{"possible duplicates within a snapshot", 3, 1, 3, "", false},
		{"conflict within a snapshot", 3, 3, 3, "", true},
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
					t.Error("request was forwarded to Raft, want ErrCommittedLost")
				}
			case answer := <-answers:
				if err := <-reported; !test.lost || !errors.Is(err, ErrCommittedLost) ||
					!errors.Is(answer.Error, err) {
					t.Errorf("response error = %v, reported error = %v, want error: %t "+
						"(ErrCommittedLost)", answer.Error, err, test.lost)
				}
			}
		})
	}
}

// The ledger lags behind Raft, as it does while applying a slow entry. Queued entries are already
// committed and must not be replaced.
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
			t.Errorf("Handle(conflicting entry) = %v and reported %v, want an error and "+
				"ErrCommittedLost", err, lost)
		}
	})
}

// A snapshot stream is built after Raft sets the term of the request. If that term has since ended,
// the stream may contain entries from the next leader and must not be sent.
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
			t.Errorf("InstallSnapshot(term 2) in term 3 = %v, want ErrLeadershipLost", err)
		}
	})
}
