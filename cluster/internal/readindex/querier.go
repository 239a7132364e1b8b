package readindex

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Querier obtains read indexes: from the leader while another replica leads, and from a quorum
// while this replica does. It is safe for concurrent use.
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
	// StalenessBound returns the maximum age of a proof.
	StalenessBound() time.Duration
	// CheckRunning returns nil once the replica has started.
	CheckRunning() error
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
	// StoredTerm returns Raft's term from the disk.
	StoredTerm() (uint64, error)
	// Applied returns the index up to which the store has applied the log.
	Applied() uint64
	// MemberReport asks a member for its report, and records the notes in it.
	MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error)
}

// Raft is the part of a *raft.Raft that a Querier needs.
type Raft interface {
	State() raft.RaftState
	CommitIndex() uint64
}

// Peers calls the other replicas.
type Peers interface {
	// Term returns a replica's term, read from its disk after the call.
	Term(ctx context.Context, of raftconf.Peer) (uint64, error)
	// Cover returns the leader's read index.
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

// NewQuerier returns the Querier of a replica whose Raft is running.
func NewQuerier(o QuerierOptions) *Querier {
	return &Querier{
		self: o.Self, member: o.Member, raft: o.Raft, leader: o.Leader, peers: o.Peers,
		failStop: o.FailStop, pacer: o.Pacer,
	}
}

// Query returns the current leader's read index: a log index that covers every write acknowledged
// before the call. It waits while there is no leader.
func (q *Querier) Query(ctx context.Context) (uint64, error) {
	epoch, err := q.leader.WaitLeader(ctx)
	if err != nil {
		return 0, err
	}

	// The query takes the same path as a write, to the leader and a quorum, but needs no disk.
	asked := time.Now()
	index, err := q.readIndexOf(ctx, epoch)
	if err != nil {
		return 0, err
	}
	q.pacer.NoteRoundTrip(time.Since(asked))

	// The index enables checks, so this replica must first learn of any lost writes.
	if err := q.requireRecentNotes(ctx, epoch); err != nil {
		return 0, err
	}
	return index, nil
}

// readIndexOf asks an epoch's leader for its read index.
func (q *Querier) readIndexOf(ctx context.Context, epoch *election.Epoch) (uint64, error) {
	if epoch.Local() != nil {
		return q.Answer(ctx)
	}

	// The call ends when the leader changes, because only the new leader can answer it.
	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	return q.peers.Cover(ctx, epoch.Remote())
}

// Answer returns a log index that covers every write acknowledged before the call, or
// election.ErrNotLeading.
//
// It collects evidence in this order: a majority was still in our term after the call, so was this
// voter, and it leads in that term. So no later leader has acknowledged anything before the call.
// The writes of earlier leaders were in our log when our term start was committed, and our own
// writes are committed by now.
func (q *Querier) Answer(ctx context.Context) (uint64, error) {
	if err := q.member.CheckRunning(); err != nil {
		return 0, err
	}
	epoch := q.leader.Current()
	// A failed replica may still lead in Raft, but answers nothing more.
	if q.failStop.Err() != nil {
		return 0, consent.ErrNotReady
	}
	if epoch.Local() == nil {
		return 0, election.ErrNotLeading
	}

	if err := q.confirmLeadership(ctx, epoch); err != nil {
		return 0, err
	}

	// A restored backup is applied without a commit index that covers it.
	return max(q.raft.CommitIndex(), q.member.Applied()), nil
}

// confirmLeadership returns nil if this replica's leadership in an epoch has lasted beyond the
// call.
func (q *Querier) confirmLeadership(ctx context.Context, epoch *election.Epoch) error {
	self := raft.ServerID(q.self)
	err := confirmTerm(ctx, epoch.Local().Term, self, q.member.Servers(), q.peers.Term)
	if err != nil {
		return err
	}

	// Followers take their notes about lost writes from the leader, so its notes have to be recent.
	if err := q.requireRecentNotes(ctx, epoch); err != nil {
		return err
	}
	return q.stillLeads(epoch.Local())
}

// stillLeads returns nil if a leadership has lasted until now.
func (q *Querier) stillLeads(lead *election.Leadership) error {
	term, err := q.member.StoredTerm()
	if err != nil {
		return err
	}

	// Raft stores a later term before it acts on it. It may also step down within the term.
	raftLeads := term == lead.Term && q.raft.State() == raft.Leader
	if !raftLeads || q.leader.Current().Local() != lead {
		return election.ErrNotLeading
	}
	return nil
}

// confirmTerm returns nil if a majority of the voters, including this voter, is still in a term.
// Then no leader was elected in a later term before the call: that takes a majority that has left
// the term, and Raft persists a term before acting on it.
//
// Raft's own means don't prove this: VerifyLeader counts learners, and responses to requests that
// were sent before the call, and the leader lease is only a timer.
func confirmTerm(
	ctx context.Context, term uint64, self raft.ServerID, servers []raft.Server,
	askTerm func(context.Context, raftconf.Peer) (uint64, error),
) error {
	// The calls that are still open end once a majority has answered.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var voters, confirmed int
	responses := make(chan error, len(servers)) // nil confirms the term
	for _, server := range servers {
		// A learner takes no part in elections, so its term proves nothing.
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
