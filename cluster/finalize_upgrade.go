package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules/version"
)

// finalizeInterval is how often FinalizeUpgrade polls the members.
const finalizeInterval = 100 * time.Millisecond

// FinalizeUpgrade completes an upgrade that Options.HoldUpgrade is holding back. Afterwards the
// replicas can't be rolled back. It is idempotent, and returns once all reachable members have
// persisted the change. It returns consent.ErrUpgrade if a member is older or doesn't respond.
func (n *Node) FinalizeUpgrade(ctx context.Context) error {
	if err := n.checkRunning(); err != nil {
		return err
	}
	if err := n.hold.Finalize(n.clusterHealth(ctx).Members); err != nil {
		return err
	}

	// The other members learn the finalized rules version by polling this replica. Wait for them.
	isBehind := func(m health.Member) bool {
		return m.Report != nil && version.Rules(m.Report.GetFinalRules()) < n.hold.Final()
	}
	for slices.ContainsFunc(n.clusterHealth(ctx).Members, isBehind) {
		if err := ctxsleep.For(ctx, finalizeInterval); err != nil {
			return err
		}
	}

	n.log.Info("finalized the upgrade", "version", n.options.Version)
	return nil
}
