package readindex

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/pacer"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// peerTerms maps peer ids to terms. Peers missing from the map are unreachable.
type peerTerms map[string]uint64

func (p peerTerms) Term(ctx context.Context, voter raftconf.Peer) (uint64, error) {
	if term, ok := p[voter.ID]; ok {
		return term, ctx.Err()
	}
	return 0, errors.New("unreachable")
}

func TestConfirmTerm(t *testing.T) {
	voters := func(ids ...raft.ServerID) (servers []raft.Server) {
		for _, id := range ids {
			servers = append(servers, raft.Server{ID: id, Suffrage: raft.Voter})
		}
		return append(servers, raft.Server{ID: "learner", Suffrage: raft.Nonvoter})
	}
	tests := []struct {
		name    string
		servers []raft.Server
		peers   peerTerms
		want    bool
	}{
		{"alone", voters("self"), nil, true},
		{"alone, and the learner is reachable", voters("self"), peerTerms{"learner": 5}, true},
		{"one of two others", voters("self", "b", "c"), peerTerms{"b": 5}, true},
		{"only the learner", voters("self", "b", "c"), peerTerms{"learner": 5}, false},
		{"nobody", voters("self", "b", "c"), nil, false},
		{"both peers in a newer term", voters("self", "b", "c"), peerTerms{"b": 6, "c": 6}, false},
		{"one peer in a newer term", voters("self", "b", "c"), peerTerms{"b": 6, "c": 5}, true},
		{"one of two", voters("self", "b"), nil, false},
		{"two of four", voters("self", "b", "c", "d"), peerTerms{"b": 5}, false},
		{"three of five", voters("self", "b", "c", "d", "e"), peerTerms{"c": 5, "e": 5}, true},
		{"not a voter any more", voters("b", "c"), peerTerms{"b": 5}, false},
		{"nobody votes", voters(), nil, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := confirmTerm(t.Context(), 5, "self", tt.servers, tt.peers.Term)
			if got := err == nil; got != tt.want {
				t.Errorf("confirmTerm() succeeded = %t (err = %v), want %t", got, err, tt.want)
			}
		})
	}
}

// A quorum confirmation is valid only if the replica has remained leader throughout.
func TestLeadershipIsCheckedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, voter := startLeader(t)
		lead := q.leader.Current().Local()
		if err := q.stillLeads(lead); err != nil {
			t.Fatal(err)
		}

		another := &election.Leadership{Term: lead.Term}
		if err := q.stillLeads(another); !errors.Is(err, election.ErrNotLeading) {
			t.Errorf("stillLeads(different Leadership, same term) = %v, want ErrNotLeading", err)
		}
		voter.state = raft.Follower
		if err := q.stillLeads(lead); !errors.Is(err, election.ErrNotLeading) {
			t.Errorf("stillLeads() on a follower = %v, want ErrNotLeading", err)
		}
	})
}

// ReadIndex also requires recent member reports, because a quorum in the leader's term doesn't rule
// out lost writes.
func TestReadIndexNeedsRecentNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, voter := startLeader(t)
		if index, err := q.Query(t.Context()); index != 9 || err != nil {
			t.Fatalf("Query() = %d, %v, want commit index 9", index, err)
		}

		synctest.Wait()
		voter.reportErr = errors.New("no report")
		if _, err := q.Query(t.Context()); err != nil {
			t.Errorf("Query() with recent member reports = %v, want nil", err)
		}
		time.Sleep(voter.StalenessBound() / 2)
		if _, err := q.Query(t.Context()); !errors.Is(err, consent.ErrUnreached) {
			t.Errorf("Query() with stale member reports = %v, want %v", err, consent.ErrUnreached)
		}
	})
}

// testVoter is voter n1 in a two-voter cluster. Both voters are in term 5.
type testVoter struct {
	peerTerms
	state     raft.RaftState
	reportErr error
}

// startLeader returns the Querier of a testVoter that has won an election.
func startLeader(t *testing.T) (*Querier, *testVoter) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	voter := &testVoter{peerTerms: peerTerms{"n2": 5}, state: raft.Leader}
	elected := make(chan bool)
	tracker := election.NewTracker(voter, elected, freshness.NewRounds(), log)
	go tracker.Run(t.Context())
	elected <- true
	synctest.Wait()

	return NewQuerier(QuerierOptions{
		Self: "n1", Member: voter, Raft: voter, Leader: tracker, Peers: voter,
		FailStop: failstop.New(log, func(error) {}), Pacer: pacer.New(),
	}), voter
}

func (*testVoter) Now() time.Time                            { return time.Now() }
func (*testVoter) StalenessBound() time.Duration             { return time.Second }
func (*testVoter) CheckRunning() error                       { return nil }
func (*testVoter) StoredTerm() (uint64, error)               { return 5, nil }
func (*testVoter) StartTerm(context.Context) (uint64, error) { return 5, nil }
func (*testVoter) OtherLeader() raftconf.Peer                { return raftconf.Peer{} }
func (*testVoter) Resign() error                             { return nil }
func (*testVoter) Applied() uint64                           { return 8 }
func (*testVoter) CommitIndex() uint64                       { return 9 }
func (v *testVoter) State() raft.RaftState                   { return v.state }
func (*testVoter) Servers() []raft.Server {
	return []raft.Server{{ID: "n1"}, {ID: "n2"}}
}

func (*testVoter) Cover(context.Context, raftconf.Peer) (uint64, error) {
	return 0, consent.ErrUnreached
}

func (v *testVoter) MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error) {
	return nil, v.reportErr
}
