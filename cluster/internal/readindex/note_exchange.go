package readindex

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/hashicorp/raft"
)

// A stopping replica tells only the members that it reaches. Another member may be cut off or
// suspended then, and must not answer when it is back. So a proof of freshness also needs recent
// notes, from the replicas that the proof rests on. A follower needs the notes of the leader, and
// the leader needs the notes of a majority. They are fetched in the background, so that a proof
// rarely waits for them.

// The notes are fetched exchangesPerBound times within the staleness bound. So a note gets from a
// follower to the leader, and on to the other replicas and their sidecars, within the bound. A
// proof needs notes that are no older than two of these intervals.
const exchangesPerBound = 4

// ExchangeNotes keeps the notes recent until the context ends.
func (q *Querier) ExchangeNotes(ctx context.Context) {
	for ctx.Err() == nil {
		interval := q.member.StalenessBound() / exchangesPerBound
		round, cancel := context.WithTimeout(ctx, interval)

		// The epoch's first proof makes the first exchange. Only then is a new leader known to have
		// the notes of a quorum.
		if epoch := q.leader.Current(); epoch.NotesAsOf() != nil {
			_ = q.fetchNotes(round, epoch) // on error, the next proof retries
		}

		_ = ctxsleep.For(round, interval) // gives the slower members time to respond
		cancel()
	}
}

// requireRecentNotes returns nil once this replica has recent notes of an epoch's leader. The
// leader itself needs recent notes of a majority.
func (q *Querier) requireRecentNotes(ctx context.Context, epoch *election.Epoch) error {
	if asOf := epoch.NotesAsOf(); asOf != nil {
		// Use a View, so that the age of notes is computed like the age of proofs.
		maxAge := 2 * q.member.StalenessBound() / exchangesPerBound
		notes := consent.View{Head: &consent.Head{}, FreshAsOf: *asOf, Bound: maxAge}
		if _, recent := notes.Age(q.member.Now()); recent {
			return nil
		}
	}

	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	return q.fetchNotes(ctx, epoch)
}

// fetchNotes requests the reports of the noteSources, which carry their notes. It returns once
// enough voters have responded. The remaining calls continue until the context ends.
func (q *Querier) fetchNotes(ctx context.Context, epoch *election.Epoch) error {
	began := q.member.Now()
	sources, needed := q.noteSources(epoch)

	// Each call sends true if it received a voter's report. A learner's notes are merged too, but a
	// learner doesn't count toward the quorum.
	results := make(chan bool, len(sources))
	for _, source := range sources {
		go func() {
			_, err := q.member.MemberReport(ctx, source)
			results <- err == nil && source.Suffrage == raft.Voter
		}()
	}

	for outstanding := len(sources); needed > 0; outstanding-- {
		if outstanding == 0 {
			return fmt.Errorf("%w: checking for lost writes requires responses from %d more "+
				"replicas",
				consent.ErrUnreached, needed)
		}
		select {
		case voterAnswered := <-results:
			if voterAnswered {
				needed--
			}
		case <-ctx.Done():
			return fmt.Errorf("checking for lost writes: %w", ctx.Err())
		}
	}

	epoch.SetNotesAsOf(began)
	return nil
}

// noteSources returns the members to ask for their notes, and how many voters have to answer.
func (q *Querier) noteSources(epoch *election.Epoch) (sources []raft.Server, needed int) {
	if epoch.IsRemote() {
		leader := raftconf.Voter(epoch.Remote().ID, raft.ServerAddress(epoch.Remote().Address))
		return []raft.Server{leader}, 1
	}

	_, others := raftconf.Split(q.member.Servers(), q.self)
	voters := 1 // counts this replica, the leader
	for _, m := range others {
		if m.Suffrage == raft.Voter {
			voters++
		}
	}
	return others, raftconf.QuorumSize(voters) - 1 // this replica counts toward the quorum
}
