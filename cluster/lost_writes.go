package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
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

var errEpochTimeout = errors.New("the state transfer didn't fit the call's timeout")

// resetCaches starts a new epoch with the cluster's current state. A cache that has seen lost
// writes is ahead of the log, and answers no checks for the rest of its epoch.
//
// Callers with a deadline, such as older versions of the CLI, expect a quick removal. resetCaches
// uses half of their spare time, and returns errEpochTimeout if that isn't enough.
func (n *Node) resetCaches(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok {
		// Before the leader removes a stopped member, it waits this long for it to become healthy.
		removalTime := electionsPerBound * n.options.tuning.electionTimeout
		spare := time.Until(deadline) - removalTime

		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, spare/2, errEpochTimeout)
		defer cancel()
	}

	// Wait for a pending restore to end. If a replica crashed during an earlier attempt, its state
	// transfer has to expire first.
	err := n.startEpoch(ctx)
	for errors.Is(err, consent.ErrRestoring) && ctxsleep.For(ctx, restoreKeepAlive) == nil {
		err = n.startEpoch(ctx)
	}

	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// startEpoch transfers this replica's state, or returns consent.ErrRestoring during a restore.
func (n *Node) startEpoch(ctx context.Context) error {
	// A pending restore occupies memory, so the transfer's capacity check would be too strict.
	if err := n.refuseSecondRestore(ctx, randomEpoch()); err != nil {
		return err
	}
	return n.transferState(ctx, func() bool { return true })
}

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
