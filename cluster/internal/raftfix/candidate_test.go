package raftfix

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/raft"
)

// A follower protects its leader for one election timeout, and no longer.
func TestSilentLeaderIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		p.append(2, 1, 1, 1, 2)

		time.Sleep(testElectionTimeout - time.Nanosecond)
		if p.preVotesFor("c", 3, 2, 2) || p.votesFor("c", 3, 2, 2) {
			t.Error("pre-vote or vote within the leader's timeout was granted, want both rejected")
		}

		time.Sleep(time.Nanosecond)
		if !p.preVotesFor("c", 3, 2, 2) {
			t.Error("pre-vote after the leader's timeout was rejected, want it granted")
		}
		if p.preVotesFor("c", 3, 1, 1) || p.votesFor("c", 3, 1, 1) {
			t.Error("pre-vote or vote for a stale log was granted, want both rejected")
		}

		// The vote request has made Raft forget its leader, so it needs a new one.
		p.append(3, 2, 2, 1, 3)
		time.Sleep(testElectionTimeout)
		if !p.votesFor("c", 4, 3, 3) {
			t.Error("vote after the leader's timeout was rejected, want it granted")
		}
	})
}

// In TestVoteBelongsToAReplica, replica c takes over the address of replica b after b was granted a
// vote. As in all versions, vote requests carry both the candidate's id and its address.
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
					t.Error("RequestVote(b) or its retry was rejected, want both granted")
				}
			}
			if ask(p, "c", term) {
				t.Error("RequestVote(c) was granted after a vote for b in the same term, want it " +
					"rejected")
			}
			if !ask(p, "c", term+1) {
				t.Error("RequestVote(c) in the next term was rejected, want it granted")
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
				t.Error("RequestVote(c) was granted, want it rejected because the stored vote may " +
					"be for b")
			}
			if !ask(p, "b", term+1) {
				t.Error("RequestVote(b) in the next term was rejected, want it granted")
			}
		})
	})
}

// Requests carry the sender's id and plain address, as earlier versions expect. The leader is also
// reported with its plain address.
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
					t.Errorf("vote request has ID %q, Addr %q, Candidate %q, want %q for all",
						request.ID, request.Addr, candidate, "a")
				}
				rpc.Respond(&raft.RequestVoteResponse{Term: request.Term}, nil)
			}
		}
		if !p.votesFor("b", 100, 1, 1) {
			t.Fatal("votesFor(b) = false, want true")
		}
		p.deliver(&raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: 100}, nil)
		if address, id := p.LeaderWithID(); address != "b" || id != "b" {
			t.Errorf("LeaderWithID() = %q, %q, want b, b", address, id)
		}
		time.Sleep(time.Second)
	})
}

// Replica a has missed the configuration change that made d a voter. If d has the newest log and a
// quorum requires both replicas, only d can be elected.
func TestVoteForAnUnknownVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		if !p.preVotesFor("d", 2, 5, 1) || !p.votesFor("d", 2, 5, 1) {
			t.Error("pre-vote or vote for an unknown voter with a newer log was rejected, want " +
				"both granted")
		}
		if p.votesFor("b", 2, 5, 1) || p.votesFor("e", 2, 5, 1) {
			t.Error("vote was granted to a second candidate in the same term, want it rejected")
		}
		if p.preVotesFor("e", 3, 0, 0) || p.votesFor("e", 3, 0, 0) {
			t.Error("pre-vote or vote for a candidate with a stale log was granted, want both " +
				"rejected")
		}
	})
}

// A replica that isn't allowed to vote also rejects requests that would make it depose the leader.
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
				t.Errorf("Handle(%T) = %v with term %d, want an error and term 1",
					request, err, p.CurrentTerm())
			}
		}
		if !p.votesFor("c", 2, 1, 1) {
			t.Error("votesFor(c) = false, want true")
		}
	})
}
