package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/freshness"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// A replica that finds acknowledged writes missing in the leader's log stops, and tells the others.
// Any of these writes may be a withdrawal, so from then on every ALLOW may be wrong. The cluster
// answers no check until an operator has restored the writes, or has given them up.
//
// The loss is recorded in that replica's stop notice, which survives force-new: see package
// peerstate.
//
// A replica that has such a notice returns views with a staleness bound of zero, so every check
// fails as stale. Freshness proofs and readiness are unaffected, because opt-outs, backups and
// recovery need them.

// LostWrites returns nil, unless the cluster knows that it has lost acknowledged writes. Then it
// returns a consent.ErrLostWrites with the commands that restore them, and no View is fresh. It
// takes no lock.
func (n *Node) LostWrites() error { return n.notes.Loss() }

// repairNoticeTimeout limits the wait for other members to learn that lost writes were restored or
// abandoned.
const repairNoticeTimeout = 3 * time.Second

// waitRepairKnown waits until no reachable member reports the writes of id as lost. Otherwise the
// operator's next check might advise a second restore, which would drop the consents given since
// the first.
func (n *Node) waitRepairKnown(ctx context.Context, id string) {
	// Stop shortly before the caller's deadline, or after repairNoticeTimeout if that is sooner.
	ctx, cancelMargin := freshness.WithReplyMargin(ctx, repairNoticeTimeout)
	defer cancelMargin()
	ctx, cancel := context.WithTimeout(ctx, repairNoticeTimeout)
	defer cancel()

	reportsLoss := func(m health.Member) bool {
		return slices.ContainsFunc(m.Report.GetStopped(), func(note *peerv1.StoppedMember) bool {
			// Ignore lost writes held by other members.
			return note.GetNodeId() == id && peerstate.IsLoss(note.GetStop())
		})
	}
	for slices.ContainsFunc(n.clusterHealth(ctx).Members, reportsLoss) {
		if ctxsleep.For(ctx, election.MaxBackoff) != nil {
			return
		}
	}
}
