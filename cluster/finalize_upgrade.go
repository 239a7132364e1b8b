package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
)

// finalizeInterval is how often FinalizeUpgrade polls the members.
const finalizeInterval = 100 * time.Millisecond

// FinalizeUpgrade releases Options.HoldUpgrade for the version that the replicas run, after which
// they can't be rolled back. It returns once all reachable members have saved that, and is
// idempotent. It returns consent.ErrUpgrade while a member is older or doesn't respond.
func (n *Node) FinalizeUpgrade(ctx context.Context) error {
	if err := n.checkRunning(); err != nil {
		return err
	}
	if err := n.hold.Finalize(n.clusterHealth(ctx).Members); err != nil {
		return err
	}

	// The other members find the final rules in this replica's report, which they poll.
	isBehind := func(m health.Member) bool {
		return m.Report != nil && consent.Rules(m.Report.GetFinalRules()) < n.hold.Final()
	}
	for slices.ContainsFunc(n.clusterHealth(ctx).Members, isBehind) {
		if err := ctxsleep.For(ctx, finalizeInterval); err != nil {
			return err
		}
	}

	n.log.Info("finalized the upgrade", "version", n.options.Version)
	return nil
}
