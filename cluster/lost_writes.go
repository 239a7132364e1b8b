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

// A replica that finds acknowledged writes missing from the leader's log stops and notifies its
// peers. Any lost write could be a withdrawal, so no ALLOW can be trusted. The cluster rejects all
// checks until an operator restores or abandons the writes.
//
// The peers persist the loss as the reason why that replica stopped (see package peerstate). This
// record survives disaster recovery with the force-new command.
//
// A replica that knows of lost writes returns views with a staleness bound of zero, so every check
// fails as stale. Freshness proofs and readiness are unaffected, because opt-outs, backups and
// recovery depend on them.

// LostWrites returns consent.ErrLostWrites, including the recovery commands, if the cluster is
// known to have lost acknowledged writes. All Views are stale in that case. It is lock-free.
func (n *Node) LostWrites() error { return n.notes.Loss() }

// repairNoticeTimeout limits the wait for other members to learn that lost writes were restored or
// abandoned.
const repairNoticeTimeout = 3 * time.Second

// waitRepairKnown waits until all reachable members know that the given member's lost writes were
// restored or abandoned. Otherwise one of them might advise the operator to restore again, which
// would drop the consents given since the first restore.
func (n *Node) waitRepairKnown(ctx context.Context, id string) {
	// Stop shortly before the caller's deadline, or after repairNoticeTimeout if that is sooner.
	ctx, cancelMargin := freshness.WithReplyMargin(ctx, repairNoticeTimeout)
	defer cancelMargin()
	ctx, cancel := context.WithTimeout(ctx, repairNoticeTimeout)
	defer cancel()

	reportsLoss := func(m health.Member) bool {
		return slices.ContainsFunc(m.Report.GetStopped(), func(note *peerv1.StoppedMember) bool {
			return note.GetNodeId() == id && peerstate.IsLoss(note.GetStop())
		})
	}
	for slices.ContainsFunc(n.clusterHealth(ctx).Members, reportsLoss) {
		if ctxsleep.For(ctx, election.MaxBackoff) != nil {
			return
		}
	}
}
