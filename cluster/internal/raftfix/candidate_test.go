package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/raft"
)

// TestVoteBelongsToAReplica has c take over the address of b, which has the vote of a term. The
// requests contain the candidate's id and its address, as in all versions.
func TestVoteBelongsToAReplica(t *testing.T) {
	const term = 50
	ask := func(p *scriptedRaft, id string, term uint64) bool {
		p.t.Helper()
		header := raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte("pool-2:7000"),
		}
		answer := p.deliver(&raft.RequestVoteRequest{
			RPCHeader: header, Term: term, LastLogIndex: 1, LastLogTerm: 1,
		}, nil)
		return answer.(*raft.RequestVoteResponse).Granted
	}
	played := func(t *testing.T, run func(*scriptedRaft)) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			p := openScripted(t, newMemLog(0))
			defer p.close()
			run(p)
		})
	}
	t.Run("given now", func(t *testing.T) {
		played(t, func(p *scriptedRaft) {
			for range 2 {
				if !ask(p, "b", term) {
					t.Error("b doesn't get the vote, or not when it asks again")
				}
			}
			if ask(p, "c", term) {
				t.Error("c gets the vote that b has")
			}
			if !ask(p, "c", term+1) {
				t.Error("c doesn't get the vote of the next term")
			}
		})
	})
	t.Run("stored as an address by an earlier version", func(t *testing.T) {
		played(t, func(p *scriptedRaft) {
			for key, number := range map[string]uint64{"CurrentTerm": term, "LastVoteTerm": term} {
				if err := p.logs.SetUint64([]byte(key), number); err != nil {
					t.Fatal(err)
				}
			}
			if err := p.logs.Set([]byte("LastVoteCand"), []byte("pool-2:7000")); err != nil {
				t.Fatal(err)
			}
			if ask(p, "c", term) {
				t.Error("c gets a vote that may be b's")
			}
			if !ask(p, "b", term+1) {
				t.Error("b doesn't get the vote of the next term")
			}
		})
	})
}

// TestRequestsNameAddresses: a replica's requests contain its id and its plain address, as earlier
// versions expect, and it knows its leader by the plain address.
func TestRequestsNameAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		played := p.net.Transport("b")
		for asked := false; !asked; {
			rpc := <-played.Consumer()
			switch request := rpc.Command.(type) {
			case *raft.RequestPreVoteRequest:
				rpc.Respond(&raft.RequestPreVoteResponse{Term: request.Term, Granted: true}, nil)
			case *raft.RequestVoteRequest:
				asked = true
				candidate := request.Candidate //nolint:staticcheck // earlier versions read it
				if string(request.ID) != "a" || string(request.Addr) != "a" ||
					string(candidate) != "a" {
					t.Errorf("a asks for votes as %q at %q, candidate %q",
						request.ID, request.Addr, candidate)
				}
				rpc.Respond(&raft.RequestVoteResponse{Term: request.Term}, nil)
			}
		}
		if !p.votesFor("b", 100, 1, 1) {
			t.Fatal("b doesn't get the vote")
		}
		p.deliver(&raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: 100}, nil)
		if address, id := p.LeaderWithID(); address != "b" || id != "b" {
			t.Errorf("the leader is %q at %q, want b at b", id, address)
		}
		time.Sleep(time.Second)
	})
}

// TestVoteForAnUnknownVoter: a has missed that d became a voter. If d has the newest log, and the
// two are needed for a majority, only d can be elected.
func TestVoteForAnUnknownVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		if !p.preVotesFor("d", 2, 5, 1) || !p.votesFor("d", 2, 5, 1) {
			t.Error("d isn't elected, although its log is newer")
		}
		if p.votesFor("b", 2, 5, 1) || p.votesFor("e", 2, 5, 1) {
			t.Error("another candidate gets the vote that d has")
		}
		if p.preVotesFor("e", 3, 0, 0) || p.votesFor("e", 3, 0, 0) {
			t.Error("e is elected, although its log is older")
		}
	})
}

// TestElectionsAreHeldBack: a replica that may not vote can't be made to depose the leader either.
func TestElectionsAreHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, snapshots := newScripted(t, newMemLog(0)), raftnet.NewSnapshots()
		transport := New(p.transport, p.logs, snapshots, Ledger{
			Applied: func() uint64 { return 0 },
			MayVote: func(with raft.ServerID) bool { return with == "c" },
		})
		p.start(p.logs, snapshots, transport, transport.NewRaft)
		defer p.close()

		for _, request := range []any{
			&raft.TimeoutNowRequest{RPCHeader: rpcHeader("b")},
			&raft.RequestPreVoteRequest{RPCHeader: rpcHeader("b"), Term: 2, LastLogTerm: 2},
			&raft.RequestVoteRequest{RPCHeader: rpcHeader("b"), Term: 2, LastLogTerm: 2},
		} {
			_, err := p.transport.Handle(request, nil, time.Minute)
			synctest.Wait()
			if err == nil || p.CurrentTerm() != 1 {
				t.Errorf("%T: %v, and the term is %d", request, err, p.CurrentTerm())
			}
		}
		if !p.votesFor("c", 2, 1, 1) {
			t.Error("c doesn't get the vote")
		}
	})
}
