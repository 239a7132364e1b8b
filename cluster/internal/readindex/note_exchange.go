package readindex

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/hashicorp/raft"
)

// A replica that detects lost writes notifies only the members that it can reach. A member that was
// partitioned or suspended must learn of the loss before it answers checks again. A freshness proof
// therefore also requires recently fetched stop notices (the "notes" of package peerstate):
// followers fetch them from the leader, and the leader from a majority. This runs in the
// background, so proofs rarely wait for it.

// exchangesPerBound is how many times per staleness bound stop notices are fetched. It lets a
// notice travel from a follower via the leader to all replicas and sidecars within the bound. A
// freshness proof requires a fetch within the last two intervals.
const exchangesPerBound = 4

// ExchangeNotes periodically fetches the other members' stop notices until ctx is done.
func (q *Querier) ExchangeNotes(ctx context.Context) {
	for ctx.Err() == nil {
		interval := q.member.StalenessBound() / exchangesPerBound
		round, cancel := context.WithTimeout(ctx, interval)

		// After a leader change, don't fetch until requireRecentNotes has done so once. The new
		// leader is only known to have a quorum's stop notices once it has served a read index
		// request.
		if epoch := q.leader.Current(); epoch.NotesAsOf() != nil {
			_ = q.fetchNotes(round, epoch) // on error, requireRecentNotes fetches again if needed
		}

		// Lets slower members respond before their calls are canceled.
		_ = ctxsleep.For(round, interval)
		cancel()
	}
}

// requireRecentNotes fetches the other members' stop notices, unless they were fetched recently
// under the same leader.
func (q *Querier) requireRecentNotes(ctx context.Context, epoch *election.Epoch) error {
	if asOf := epoch.NotesAsOf(); asOf != nil {
		// Wrap the time of the last fetch in a View, to reuse the staleness calculation in
		// View.Age.
		maxAge := 2 * q.member.StalenessBound() / exchangesPerBound
		notes := backend.View{Head: &backend.Head{}, FreshAsOf: *asOf, Bound: maxAge}
		if _, recent := notes.Age(q.member.Now()); recent {
			return nil
		}
	}

	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	return q.fetchNotes(ctx, epoch)
}

// fetchNotes requests status reports, which include stop notices, from the members that noteSources
// selects. It returns once enough voters have responded. The remaining calls continue until ctx is
// done.
func (q *Querier) fetchNotes(ctx context.Context, epoch *election.Epoch) error {
	began := q.member.Now()
	sources, needed := q.noteSources(epoch)

	// Each call sends true if a voter responded. Learners are queried too, but don't count toward
	// the quorum.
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

// noteSources returns the members to fetch stop notices from, and how many voters must respond.
func (q *Querier) noteSources(epoch *election.Epoch) (sources []raft.Server, needed int) {
	if epoch.IsRemote() {
		leader := raftconf.Voter(epoch.Remote().ID, raft.ServerAddress(epoch.Remote().Address))
		return []raft.Server{leader}, 1
	}

	_, others := raftconf.Split(q.member.Servers(), q.self)
	voters := 1 // start at 1 to count this replica
	for _, m := range others {
		if m.Suffrage == raft.Voter {
			voters++
		}
	}
	return others, raftconf.QuorumSize(voters) - 1 // this replica counts toward the quorum
}
