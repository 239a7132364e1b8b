package raftfix

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// electionBackoff is a transport that increases the election timeout after each failed election,
// until a leader is elected.
//
// Raft's election timeout is fixed. A voter persists its vote before responding, and if that takes
// longer than the timeout, the candidate has already started a new election. Two voters therefore
// never elect a leader if one has a slow disk. Not reported upstream: a candidate should increase
// its timeout after each election.
//
// The timeout doubles with each term. This also resolves split votes, because Raft's jitter grows
// with the timeout. Doubling stops at maxBlindGrowth times the normal timeout, because a vote lost
// to a transient fault makes the cluster wait out the whole timeout. Only slow responses raise it
// further, in proportion to their latency.
type electionBackoff struct {
	Network
	raft     *raftRef
	syncTime func() time.Duration // see Log.SyncTime
	ledger   Ledger
	usual    time.Duration // the timeout while there is a leader

	mu      sync.Mutex
	term    uint64        // the newest term in which this replica has requested votes
	growth  time.Duration // the backed-off timeout; reset once there is a leader
	slowest time.Duration // the slowest vote response since the last reset
}

const (
	maxBlindGrowth = 4
	// maxElectionTimeout caps the timeout, so that one very late response from a suspended voter
	// doesn't stall elections.
	maxElectionTimeout = 30 * time.Second
	// syncsPerVote is the number of disk syncs per vote: one each for the current term, the vote's
	// term and the candidate.
	syncsPerVote = 3
)

// start attaches the backoff to r.
func (b *electionBackoff) start(r *raft.Raft) {
	b.usual = r.ReloadableConfig().ElectionTimeout
	b.growth = b.usual

	// Reset the backoff once a leader is known. The filter function serves as a callback, so the
	// observer needs no channel.
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if leader, ok := o.Data.(raft.LeaderObservation); ok && leader.LeaderID != "" {
			b.reset()
		}
		return false
	}))
}

// reset restores the normal election timeout.
func (b *electionBackoff) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.growth = b.usual
	b.slowest = 0
	b.setTimeout(b.usual)
}

// RequestVote implements raft.Transport. It retries timed-out requests while this replica is still
// a candidate in that term, because a slow disk may take longer than the RPC timeout to store a
// vote. Vote requests are idempotent.
func (b *electionBackoff) RequestVote(
	id raft.ServerID, address raft.ServerAddress, request *raft.RequestVoteRequest,
	response *raft.RequestVoteResponse,
) error {
	b.noteElection(request.Term)

	return b.measure(id, func() error {
		for {
			began := time.Now()
			err := b.Network.RequestVote(id, address, request, response)
			if err == nil {
				return nil
			}

			// Retry only slow failures, which may be due to the voter's disk.
			if time.Since(began) < b.usual || !b.isCandidateIn(request.Term) {
				return err
			}
		}
	})
}

// noteElection doubles the timeout on the first vote request of each term.
func (b *electionBackoff) noteElection(term uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if term > b.term {
		b.term = term
		b.growth = min(2*b.growth, maxBlindGrowth*b.usual)
		b.lengthen()
	}
}

func (b *electionBackoff) isCandidateIn(term uint64) bool {
	return b.raft.is(raft.Candidate) && b.raft.Load().CurrentTerm() == term
}

// RequestPreVote implements raft.WithPreVote.
func (b *electionBackoff) RequestPreVote(
	id raft.ServerID, address raft.ServerAddress, request *raft.RequestPreVoteRequest,
	response *raft.RequestPreVoteResponse,
) error {
	return b.measure(id, func() error {
		return b.Network.RequestPreVote(id, address, request, response)
	})
}

// measure sends a vote request, and adjusts the timeout to its latency.
func (b *electionBackoff) measure(voter raft.ServerID, send func() error) error {
	if !b.ledger.mayVote(voter) {
		return errMayNotVote
	}

	began := time.Now()
	err := send()
	took := time.Since(began)

	// A response that arrives after the election must not increase the timeout again.
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil && took > b.slowest && b.raft.is(raft.Candidate) {
		b.slowest = took
		b.lengthen()
	}
	return err
}

// lengthen sets the next election's timeout. The caller holds the lock.
func (b *electionBackoff) lengthen() {
	// Include the local sync time, because a candidate must persist its own vote too.
	voteTime := max(b.slowest, syncsPerVote*b.syncTime())
	b.setTimeout(max(b.growth, min(2*voteTime, maxElectionTimeout)))
}

func (b *electionBackoff) setTimeout(timeout time.Duration) {
	// This can't fail validation, because the timeout is never below the configured one.
	_ = b.raft.reload(func(c *raft.ReloadableConfig) { c.ElectionTimeout = timeout })
}
