package readindex

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/pacer"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Querier obtains read indexes. A follower queries the leader, and the leader confirms its term
// with a quorum. It is safe for concurrent use.
type Querier struct {
	self     string
	member   Member
	raft     Raft
	leader   *election.Tracker
	peers    Peers
	failStop *failstop.Guard
	pacer    *pacer.Pacer
}

// Member is the interface that a Querier needs from the local replica.
type Member interface {
	// Now reads this machine's clock.
	Now() time.Time
	// StalenessBound returns how far an answer may lag behind the newest writes.
	StalenessBound() time.Duration
	// CheckRunning returns nil once the replica has started.
	CheckRunning() error
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
	// StoredTerm returns Raft's term from the disk.
	StoredTerm() (uint64, error)
	// Applied returns the index up to which the store has applied the log.
	Applied() uint64
	// MemberReport fetches a member's status report, and records the stop notices in it.
	MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error)
}

// Raft is the part of a *raft.Raft that a Querier needs.
type Raft interface {
	State() raft.RaftState
	CommitIndex() uint64
}

// Peers is a client for the other replicas.
type Peers interface {
	// Term returns a replica's term, freshly read from its disk.
	Term(ctx context.Context, of raftconf.Peer) (uint64, error)
	// Cover asks the leader for a read index: a log index that covers all acknowledged writes.
	Cover(ctx context.Context, leader raftconf.Peer) (uint64, error)
}

// QuerierOptions configure a Querier. All fields are required.
type QuerierOptions struct {
	Self     string // the id of this replica
	Member   Member
	Raft     Raft
	Leader   *election.Tracker
	Peers    Peers
	FailStop *failstop.Guard
	Pacer    *pacer.Pacer // receives the round-trip time of each query
}

// NewQuerier returns a Querier. Raft must already be running.
func NewQuerier(o QuerierOptions) *Querier {
	return &Querier{
		self:     o.Self,
		member:   o.Member,
		raft:     o.Raft,
		leader:   o.Leader,
		peers:    o.Peers,
		failStop: o.FailStop,
		pacer:    o.Pacer,
	}
}

// Query returns the current leader's read index: a log index that covers every write acknowledged
// before the call. It waits while there is no leader.
func (q *Querier) Query(ctx context.Context) (uint64, error) {
	epoch, err := q.leader.WaitLeader(ctx)
	if err != nil {
		return 0, err
	}

	// Report the round-trip time to the pacer, as an estimate of a write's network latency.
	asked := time.Now()
	index, err := q.readIndexOf(ctx, epoch)
	if err != nil {
		return 0, err
	}
	q.pacer.NoteRoundTrip(time.Since(asked))

	// Before returning, find out whether a member has stopped because acknowledged writes were
	// lost. This replica must not answer checks while unaware of that.
	if err := q.requireRecentNotes(ctx, epoch); err != nil {
		return 0, err
	}
	return index, nil
}

// readIndexOf gets a read index from the leader of the given epoch, which may be this replica.
func (q *Querier) readIndexOf(ctx context.Context, epoch *election.Epoch) (uint64, error) {
	if epoch.Local() != nil {
		return q.Answer(ctx)
	}

	// Cancel the call on a leader change, because only the new leader can serve it.
	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	return q.peers.Cover(ctx, epoch.Remote())
}

// Answer returns a log index that covers every write acknowledged before the call, or
// election.ErrNotLeading.
//
// It first confirms that a majority is still in this term, and then that this replica still leads,
// so no newer leader can have acknowledged a write before the call. The commit index covers earlier
// leaders' writes, because this term's TermStart command is already committed.
func (q *Querier) Answer(ctx context.Context) (uint64, error) {
	if err := q.member.CheckRunning(); err != nil {
		return 0, err
	}
	epoch := q.leader.Current()
	// After a fatal error, this replica may still be the Raft leader, but must not serve requests.
	if q.failStop.Err() != nil {
		return 0, consent.ErrNotReady
	}
	if epoch.Local() == nil {
		return 0, election.ErrNotLeading
	}

	if err := q.confirmLeadership(ctx, epoch); err != nil {
		return 0, err
	}

	// After a restore, the applied index may be ahead of Raft's commit index.
	return max(q.raft.CommitIndex(), q.member.Applied()), nil
}

// confirmLeadership verifies with a quorum that this replica was still the leader when the call
// began.
func (q *Querier) confirmLeadership(ctx context.Context, epoch *election.Epoch) error {
	self := raft.ServerID(q.self)
	err := confirmTerm(ctx, epoch.Local().Term, self, q.member.Servers(), q.peers.Term)
	if err != nil {
		return err
	}

	// Find out whether a member has stopped because acknowledged writes were lost. Followers learn
	// of that from the leader, so the leader must know before it answers them.
	if err := q.requireRecentNotes(ctx, epoch); err != nil {
		return err
	}
	return q.stillLeads(epoch.Local())
}

// stillLeads returns nil if this replica is still the leader in the given term.
func (q *Querier) stillLeads(lead *election.Leadership) error {
	term, err := q.member.StoredTerm()
	if err != nil {
		return err
	}

	// Check both the stored term and the state, because Raft can step down without a term change.
	raftLeads := term == lead.Term && q.raft.State() == raft.Leader
	if !raftLeads || q.leader.Current().Local() != lead {
		return election.ErrNotLeading
	}
	return nil
}

// confirmTerm returns nil if a majority of the voters, including this one, is still in the given
// term. That proves that no newer leader was elected before the call, because an election requires
// a majority to persist a higher term.
//
// Raft's built-in mechanisms aren't sufficient. VerifyLeader counts learners and responses to
// requests sent before the call, and the leader lease is only a timer.
func confirmTerm(
	ctx context.Context, term uint64, self raft.ServerID, servers []raft.Server,
	askTerm func(context.Context, raftconf.Peer) (uint64, error),
) error {
	// Cancel the outstanding calls once a majority has responded.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var voters, confirmed int
	responses := make(chan error, len(servers)) // nil for each voter that confirms the term
	for _, server := range servers {
		// Skip learners, which don't vote and so can't confirm leadership.
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID == self {
			confirmed++ // the caller checks this replica's own term afterwards
			continue
		}

		go func() {
			current, err := askTerm(ctx, raftconf.PeerOf(server))
			switch {
			case err != nil:
				responses <- err
			case current != term:
				responses <- fmt.Errorf("%s is at term %d", server.ID, current)
			default:
				responses <- nil
			}
		}()
	}

	lastErr := election.ErrNotLeading
	for outstanding := voters - confirmed; confirmed < raftconf.QuorumSize(voters); outstanding-- {
		if outstanding == 0 {
			return fmt.Errorf("no quorum: only %d of %d voters confirmed term %d: %w",
				confirmed, voters, term, lastErr)
		}

		if err := <-responses; err != nil {
			lastErr = err
		} else {
			confirmed++
		}
	}
	return nil
}
