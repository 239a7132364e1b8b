package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

// A heartbeat for term 50 arrives while a vote in term 51 is being persisted. The replica must stay
// in term 51 and reject entries from the leader of term 50.
func TestHeartbeatDuringAVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(60*time.Millisecond))
		defer p.close()
		voted := make(chan bool, 1)
		go func() { voted <- p.votesFor("c", 51, 1, 1) }()
		time.Sleep(10 * time.Millisecond) // term 51 is being persisted
		p.deliver(&raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: 50}, nil)
		if !<-voted {
			t.Fatal("test setup: vote in term 51 was rejected, want it granted")
		}
		if term, err := p.logs.GetUint64(raftlog.CurrentTermKey); err != nil || term != 51 ||
			p.CurrentTerm() != 51 {
			t.Errorf("term after the vote = %d on disk, %d in memory (err = %v), want 51",
				term, p.CurrentTerm(), err)
		}
		answer := p.deliver(&raft.AppendEntriesRequest{
			RPCHeader: rpcHeader("b"), Term: 50, PrevLogEntry: 1, PrevLogTerm: 1,
			Entries: []*raft.Log{{Index: 2, Term: 50, Type: raft.LogNoop}},
		}, nil)
		if answer.(*raft.AppendEntriesResponse).Success {
			t.Error("AppendEntries(term 50) after a vote in term 51 succeeded, want it rejected")
		}
	})
}

// A leader receives a heartbeat from its successor while commands are being proposed. It must not
// store a command under the new term, because the successor has a different entry at that index.
func TestHeartbeatToADeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		stop := make(chan struct{})
		go p.follow("b", stop)
		for p.State() != raft.Leader {
			time.Sleep(10 * time.Millisecond)
		}
		if err := p.Apply([]byte("before"), 0).Error(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		close(stop)
		last, old := p.LastIndex(), p.CurrentTerm()

		// Replica b has been elected with c's vote.
		p.deliver(&raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: old + 1}, nil)
		command := p.Apply([]byte("told to nobody"), 0)
		synctest.Wait()
		answer := p.deliver(&raft.AppendEntriesRequest{
			RPCHeader: rpcHeader("b"), Term: old + 1, PrevLogEntry: last, PrevLogTerm: old,
			LeaderCommitIndex: last + 1,
			Entries: []*raft.Log{
				{Index: last + 1, Term: old + 1, Type: raft.LogCommand, Data: []byte("after")},
			},
		}, nil)
		if !answer.(*raft.AppendEntriesResponse).Success {
			t.Fatalf("AppendEntries() from the new leader = %+v, want success", answer)
		}
		if command.Error() == nil {
			t.Error("Apply() on a deposed leader succeeded, want an error")
		}
		var entry raft.Log
		if err := p.logs.GetLog(last+1, &entry); err != nil || string(entry.Data) != "after" {
			t.Errorf("GetLog() = %q (term %d), %v, want the new leader's entry",
				entry.Data, entry.Term, err)
		}
		synctest.Wait()
		for _, applied := range p.fsm.Logs() {
			if string(applied) == "told to nobody" {
				t.Error("deposed leader applied an uncommitted command")
			}
		}
	})
}

// A follower responds to heartbeats while its main loop is blocked on disk I/O. Otherwise a slow
// disk would force the leader to step down.
func TestHeartbeatsPassABusyDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(time.Second))
		defer p.close()
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: 50}
		p.deliver(heartbeat, nil)
		vote := make(chan bool, 1)
		go func() {
			answer := p.deliver(&raft.RequestVoteRequest{
				RPCHeader: rpcHeader("c"), Term: 50, LastLogIndex: 1, LastLogTerm: 1,
				LeadershipTransfer: true,
			}, nil)
			vote <- answer.(*raft.RequestVoteResponse).Granted
		}()
		synctest.Wait() // the vote is being persisted
		began := time.Now()
		if !p.deliver(heartbeat, nil).(*raft.AppendEntriesResponse).Success ||
			time.Since(began) > 0 {
			t.Errorf("heartbeat failed or was delayed (took %s), want immediate success",
				time.Since(began))
		}
		if !<-vote {
			t.Error("test setup: vote was rejected, want it granted")
		}
	})
}
