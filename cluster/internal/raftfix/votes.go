package raftfix

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

var errMayNotVote = errors.New("this replica can't vote until a peer has verified its data")

// mayVote calls MayVote, or returns true if it is nil.
func (l *Ledger) mayVote(with raft.ServerID) bool { return l.MayVote == nil || l.MayVote(with) }

// filterPreVote validates a pre-vote request, and adjusts it for Raft.
func (f *requestFilter) filterPreVote(
	request *raft.RequestPreVoteRequest,
) (*raft.RequestPreVoteRequest, error) {
	if !f.ledger.mayVote(raft.ServerID(request.ID)) {
		return nil, errMayNotVote
	}

	filtered := *request
	filtered.ID = f.knownVoter(request.ID)

	// Raft exempts only the leader itself from its refusal. It doesn't store a pre-vote's address.
	if leader := f.silentLeader(); leader != "" {
		filtered.Addr = []byte(leader)
	}
	return &filtered, nil
}

// filterVote validates an incoming vote request, and returns an adjusted copy for Raft. Only the
// receiver adjusts requests, so replicas without these workarounds are unaffected.
func (f *requestFilter) filterVote(
	request *raft.RequestVoteRequest,
) (*raft.RequestVoteRequest, error) {
	if !f.ledger.mayVote(raft.ServerID(request.ID)) {
		return nil, errMayNotVote
	}

	filtered := *request
	filtered.ID = f.knownVoter(request.ID)
	filtered.Addr = candidateName(request)

	// The flag has no other effect than to exempt the request from Raft's refusal.
	if f.silentLeader() != "" {
		filtered.LeadershipTransfer = true
	}
	return &filtered, nil
}

// silentLeader returns the address of a follower's leader if that leader has been silent for an
// election timeout, and otherwise "". The follower may then vote for another replica.
//
// Raft refuses all votes while it knows a leader, and forgets the leader only when its own timer
// fires, after one to three timeouts. A failover would thus wait for the slowest timer of a quorum.
// The Raft thesis (4.2.3) refuses votes for only one timeout, so that the fastest timer decides.
// Not reported upstream: requestVote and requestPreVote should check the time of the last contact.
//
// The refusal only protects a working leader from needless elections. No read relies on it: see
// confirmTerm in package readindex.
func (f *requestFilter) silentLeader() raft.ServerAddress {
	if !f.raft.is(raft.Follower) {
		return ""
	}

	r := f.raft.Load()
	if time.Since(r.LastContact()) < r.ReloadableConfig().HeartbeatTimeout {
		return ""
	}
	leader, _ := r.LeaderWithID()
	return leader
}

// checkTimeoutNow rejects a TimeoutNow request while this replica isn't allowed to request votes.
// The election would skip the pre-vote, so it would depose the leader and then fail.
//
// The request has no term, so a delayed request may come from a former leader. That costs an
// election, but is safe: voters compare the logs as in any other election.
func (f *requestFilter) checkTimeoutNow(request *raft.TimeoutNowRequest) error {
	if !f.ledger.mayVote(raft.ServerID(request.ID)) {
		return errMayNotVote
	}
	return nil
}

// candidateName returns the candidate name for Raft to persist with a vote: "id#term@address".
//
// Raft persists only the candidate's address. If a later request has the same term and address,
// Raft grants the vote again without comparing logs. This is unsafe in two ways:
//
//   - An address can move to another replica within a term. Not reported upstream: requestVote
//     should store and compare the candidate's ID.
//   - Raft writes the term of a vote first, and then the candidate. After a crash in between, the
//     candidate of an earlier term seems to have the new vote, although its log may lack committed
//     entries: https://github.com/hashicorp/raft/issues/661.
//
// With the id and term in the name, a partially written vote matches no candidate, and neither does
// a vote stored by an earlier version. At worst, that term elects no leader.
func candidateName(request *raft.RequestVoteRequest) []byte {
	return fmt.Appendf(nil, "%s#%d@%s", request.ID, request.Term, request.Addr)
}

// DecodePeer implements raft.Transport. For a name from candidateName, it returns the address
// alone.
func (f *requestFilter) DecodePeer(name []byte) raft.ServerAddress {
	if _, address, found := bytes.Cut(name, []byte("@")); found {
		name = address
	}
	return f.Network.DecodePeer(name)
}

// knownVoter returns candidate if it is a voter in the local configuration, and otherwise the id of
// any voter. This bypasses Raft's membership check, which is Raft's only use of the id.
//
// That check can block elections: if this replica missed the promotion of the candidate with the
// newest log, it withholds a vote that may be needed for a majority. The Raft thesis (4.1) has
// servers vote without consulting their configuration. A removed replica still loses the pre-vote,
// because its log is behind. Not reported upstream: requestVote and requestPreVote should only
// compare the logs.
func (f *requestFilter) knownVoter(candidate []byte) []byte {
	r := f.raft.Load()
	if r == nil {
		return candidate
	}

	voter := candidate
	for _, member := range r.GetConfiguration().Configuration().Servers {
		if member.Suffrage != raft.Voter {
			continue
		}
		if member.ID == raft.ServerID(candidate) {
			return candidate
		}
		voter = []byte(member.ID)
	}
	return voter
}
