package cluster

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/policydiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mergeOutput is the result of a merge.
type mergeOutput struct {
	Revision      string `json:"revision"`
	SourceCluster string `json:"source_cluster_id"`
	SourceAsOf    string `json:"source_as_of"`
	// Added counts the restricting events from the source, and those that arrived during the merge.
	Added uint64 `json:"denials_added"`
	// The cluster has discarded the consents that it received in this period.
	ReplayFrom  string `json:"replay_from"`
	ReplayUntil string `json:"replay_until"`
	// Tenants lists the tenants that only the source had.
	Tenants  []string       `json:"tenants_added"`
	Policies []policyChange `json:"policies_changed"`
}

// policyChange is a policy that the merge has replaced with the source's newer one.
type policyChange struct {
	Tenant string `json:"tenant"`
	Before int64  `json:"before"` // 0 if the tenant had no policy
	After  int64  `json:"after"`
	// Changes describes the differences. It is empty if the two versions couldn't be read.
	Changes []string `json:"changes"`
}

// newMergeOutput describes a merge. own is the cluster's backup, and reply is the response to its
// restore.
func newMergeOutput(
	ctx context.Context, c *cli.Context, source, own *cluster.BackupInfo,
	reply *consentv1.RestoreResponse,
) *mergeOutput {
	out := &mergeOutput{
		Revision: reply.GetRevision(), Added: reply.GetDenialsKept(),
		SourceCluster: source.ClusterID, SourceAsOf: cli.TimeText(source.MadeAt),
		ReplayFrom: cli.TimeText(own.MadeAt), ReplayUntil: cli.TimeText(time.Now()),
		Tenants: []string{}, Policies: []policyChange{},
	}

	for _, tenant := range source.Tenants {
		hasName := func(other cluster.BackupTenant) bool { return other.Name == tenant.Name }
		if !slices.ContainsFunc(own.Tenants, hasName) {
			out.Tenants = append(out.Tenants, tenant.Name)
		}
	}

	for _, policy := range reply.GetPolicies() {
		if change, isChanged := comparePolicy(ctx, c, policy); isChanged {
			out.Policies = append(out.Policies, change)
		}
	}
	return out
}

// comparePolicy compares a tenant's policy in the cluster's backup with the one after its restore.
// If they can't be read, it assumes a change.
func comparePolicy(
	ctx context.Context, c *cli.Context, restored *consentv1.ReplacedPolicy,
) (change policyChange, isChanged bool) {
	change = policyChange{
		Tenant: restored.GetTenant(), Before: restored.GetBackup(), After: restored.GetAfter(),
		Changes: []string{},
	}
	if change.Before == change.After || change.Before == 0 {
		return change, change.Before != change.After
	}

	before, beforeErr := readPolicy(ctx, c, change.Tenant, change.Before)
	after, afterErr := readPolicy(ctx, c, change.Tenant, change.After)
	if beforeErr != nil || afterErr != nil {
		return change, true
	}

	// If the two sides have different histories, the cluster's own policy may come back under a new
	// version number.
	diff := policydiff.Compare(before, after)
	change.Changes = diff.Lines()
	for _, warning := range diff.Warnings() {
		change.Changes = append(change.Changes, "warning: "+warning)
	}
	return change, len(diff.Added)+len(diff.Removed)+len(diff.Settings) > 0
}

func readPolicy(
	ctx context.Context, c *cli.Context, tenant string, version int64,
) (policy *consent.Policy, err error) {
	err = c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		reply, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
			Tenant: tenant, Version: version,
		})
		if err != nil {
			return err
		}
		policy, err = consent.ParsePolicy([]byte(reply.GetPolicy().GetDocument()))
		return err
	})
	return policy, err
}

func (o *mergeOutput) text(w io.Writer) {
	fmt.Fprintf(w, "merged: added %s (opt-outs and other restrictions, including those recorded "+
		"during the merge)\n", cli.CountOf(o.Added, "event"))
	fmt.Fprintf(w, "replay the consents that the cluster received from %s to %s\n",
		o.ReplayFrom, o.ReplayUntil)
	fmt.Fprintf(w, "if the source had consents that the cluster lacks, replay them too, up to %s\n",
		o.SourceAsOf)

	for _, tenant := range o.Tenants {
		fmt.Fprintf(w, "tenant %s came back from the source, without its consents. If you had "+
			"purged it, purge it again: consentd tenant remove %[1]s --purge\n", tenant)
	}
	for _, p := range o.Policies {
		if p.Before == 0 {
			fmt.Fprintf(w, "tenant %s: now has the source's policy, as version %d\n", p.Tenant,
				p.After)
			continue
		}
		fmt.Fprintf(w, "tenant %s: the policy changed to the source's newer one, as version %d. "+
			"To revert: consentd policy show --tenant %[1]s --version %[3]d | "+
			"consentd policy apply - --tenant %[1]s\n", p.Tenant, p.After, p.Before)
		for _, line := range p.Changes {
			fmt.Fprintf(w, "  %s\n", cli.OneLine(line))
		}
	}
}
