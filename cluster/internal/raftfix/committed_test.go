package raftfix

import (
	"errors"
	"testing"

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
