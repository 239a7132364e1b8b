package cluster

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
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
		change := policyChange{policy.GetTenant(), policy.GetBackup(), policy.GetAfter()}
		if !change.keepsDocument(ctx, c) {
			out.Policies = append(out.Policies, change)
		}
	}
	return out
}

// keepsDocument reports whether both versions are known to have the same text. If the two sides
// have different histories, the cluster's own policy may come back under a new number.
func (p policyChange) keepsDocument(ctx context.Context, c *cli.Context) bool {
	if p.Before == p.After || p.Before == 0 {
		return p.Before == p.After
	}

	var documents []string
	err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		for _, version := range []int64{p.Before, p.After} {
			reply, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
				Tenant: p.Tenant, Version: version,
			})
			if err != nil {
				return err
			}
			documents = append(documents, reply.GetPolicy().GetDocument())
		}
		return nil
	})
	return err == nil && documents[0] == documents[1]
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
	}
}
