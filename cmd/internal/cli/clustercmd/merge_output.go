package clustercmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/policydiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mergeOutput is the result of a merge. See consentv1.MergeResponse for its counts and tenants.
type mergeOutput struct {
	Revision      string `json:"revision"`
	SourceCluster string `json:"source_cluster_id"`
	SourceAsOf    string `json:"source_as_of"`
	Added         uint64 `json:"denials_added"`
	AddedConsents uint64 `json:"consents_added"`
	// MissingConsents is null if the server doesn't count them.
	MissingConsents *uint64 `json:"consents_missing"`
	// The cluster may have rejected consents in this period. It has lost none that it acknowledged.
	ReplayFrom  string `json:"replay_from"`
	ReplayUntil string `json:"replay_until"`

	Tenants         []string        `json:"tenants_added"`
	WithoutConsents []string        `json:"tenants_without_consents"`
	Policies        []policyChange  `json:"policies_changed"`
	SkippedPolicies []skippedPolicy `json:"policies_skipped"`
	allowedOutput
}

// policyChange is a policy that the merge has replaced with the source's newer one.
type policyChange struct {
	Tenant string `json:"tenant"`
	Before int64  `json:"before"` // 0 if the tenant had no policy
	After  int64  `json:"after"`
	// Changes describes the differences. It is empty if the two versions couldn't be read.
	Changes []string `json:"changes"`
}

// skippedPolicy is a policy of the source that differs from the cluster's, which stays.
type skippedPolicy struct {
	Tenant string `json:"tenant"`
	Source int64  `json:"source_version"`
	Kept   int64  `json:"kept_version"`
	Reason string `json:"reason"`
}

// newMergeOutput describes a merge that has just ended.
func newMergeOutput(
	ctx context.Context, c *cli.Context, source *cluster.BackupInfo, began time.Time,
	reply *consentv1.MergeResponse,
) *mergeOutput {
	out := &mergeOutput{
		Revision:        reply.GetRevision(),
		SourceCluster:   source.ClusterID,
		SourceAsOf:      cli.TimeText(source.MadeAt),
		Added:           reply.GetDenialsAdded(),
		AddedConsents:   reply.GetConsentsAdded(),
		MissingConsents: reply.ConsentsMissing,
		ReplayFrom:      cli.TimeText(began),
		ReplayUntil:     cli.TimeText(time.Now()),

		// An empty list must not become null in JSON.
		Tenants:         append([]string{}, reply.GetTenantsAdded()...),
		WithoutConsents: append([]string{}, reply.GetTenantsWithoutConsents()...),
		Policies:        []policyChange{},
		SkippedPolicies: []skippedPolicy{},
		allowedOutput:   newAllowedOutput(reply),
	}

	for _, p := range reply.GetPolicies() {
		if p.GetSkippedBecause() != "" {
			out.SkippedPolicies = append(out.SkippedPolicies, skippedPolicy{
				Tenant: p.GetTenant(),
				Source: p.GetSource(),
				Kept:   p.GetBefore(),
				Reason: p.GetSkippedBecause(),
			})
			continue
		}

		out.Policies = append(out.Policies, policyChange{
			Tenant:  p.GetTenant(),
			Before:  p.GetBefore(),
			After:   p.GetAfter(),
			Changes: append([]string{}, policyChanges(ctx, c, p)...),
		})
	}
	return out
}

// policyChanges describes how a policy of the source differs from the one that it has replaced. It
// returns nil if they can't be read, because the merge has succeeded regardless.
func policyChanges(ctx context.Context, c *cli.Context, applied *consentv1.MergedPolicy) []string {
	if applied.GetBefore() == 0 {
		return nil
	}
	before, beforeErr := readPolicy(ctx, c, applied.GetTenant(), applied.GetBefore())
	after, afterErr := readPolicy(ctx, c, applied.GetTenant(), applied.GetAfter())
	if beforeErr != nil || afterErr != nil {
		return nil
	}

	diff := policydiff.Compare(before, after)
	changes := diff.Lines()
	for _, warning := range diff.Warnings() {
		changes = append(changes, "warning: "+warning)
	}
	return changes
}

func readPolicy(
	ctx context.Context, c *cli.Context, tenant string, version int64,
) (parsed *policy.Policy, err error) {
	err = c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		reply, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
			Tenant:  tenant,
			Version: version,
		})
		if err != nil {
			return err
		}
		parsed, err = rules.ParsePolicy([]byte(reply.GetPolicy().GetDocument()))
		return err
	})
	return parsed, err
}

func (o *mergeOutput) text(w io.Writer) {
	fmt.Fprintf(w, "merged: added %s (opt-outs and other restrictions)\n",
		wording.CountOf(o.Added, "event"))
	if o.AddedConsents > 0 {
		fmt.Fprintf(w, "these include %s with a start or end date\n",
			wording.CountOf(o.AddedConsents, "consent"))
	}
	o.printMissingConsents(w)
	fmt.Fprintf(w, "retry the writes that were rejected with RESTORING, if any, from %s to %s\n",
		o.ReplayFrom, o.ReplayUntil)

	o.printTenants(w)
	o.printPolicies(w)
	if o.PeopleAllowed == 0 && len(o.WithoutRecord) == 0 {
		fmt.Fprintln(w, "people who become allowed: 0")
	}
}

func (o *mergeOutput) printMissingConsents(w io.Writer) {
	switch missing := o.MissingConsents; {
	case missing == nil:
		fmt.Fprintf(w, "replay the consents that only the source had, if any, up to %s: the "+
			"server is too old to count them\n", o.SourceAsOf)
	case *missing == 0:
		fmt.Fprintln(w, "consents that only the source had: 0")
	default:
		fmt.Fprintf(w, "consents that only the source had: %d. They weren't added, so replay the "+
			"consents that the source received up to %s, with their original times\n",
			*missing, o.SourceAsOf)
	}
}

func (o *mergeOutput) printTenants(w io.Writer) {
	for _, tenant := range o.Tenants {
		fmt.Fprintf(w, "tenant %s: added from the source. If you had purged it, purge it again: "+
			"consentd tenant remove %[1]s --purge\n", tenant)
	}

	for _, tenant := range o.WithoutConsents {
		fmt.Fprintf(w, "tenant %s: added no consents, because the cluster may have purged it. They "+
			"aren't counted above. Replay them only if you have never purged this tenant\n", tenant)
	}
}

func (o *mergeOutput) printPolicies(w io.Writer) {
	for _, p := range o.SkippedPolicies {
		fmt.Fprintf(w, "tenant %s: kept policy version %d, and skipped the source's "+
			"version %d: %s\n", p.Tenant, p.Kept, p.Source, p.Reason)
	}

	for _, p := range o.Policies {
		if p.Before == 0 {
			fmt.Fprintf(w, "tenant %s: now has the source's policy, as version %d. It answered no "+
				"checks before, so the people whom it allows aren't counted\n", p.Tenant, p.After)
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
