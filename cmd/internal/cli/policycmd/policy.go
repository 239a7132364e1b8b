// Package policycmd implements the policy and tenant commands.
package policycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"
)

// NewCommand returns the policy command, including the given subcommand test.
func NewCommand(c *cli.Context, test *cobra.Command) *cobra.Command {
	return cli.NewGroup("policy", "Validate, test, apply and show policies",
		newPolicyTemplateCommand(c), newPolicyValidateCommand(c), test, newPolicyApplyCommand(c),
		newPolicyShowCommand(c), newPolicyListCommand(c), newPolicyVendorsCommand(c))
}

type validateOutput struct {
	File        string            `json:"file"`
	Valid       bool              `json:"valid"`
	Permissions []string          `json:"permissions"`
	Faults      []cli.FaultOutput `json:"faults"`
	Warnings    []cli.FaultOutput `json:"warnings"` // valid, but probably unintended
}

func newPolicyValidateCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:   "validate FILE",
		Short: "Validate a policy file",
		Long: `Validate a policy file without contacting a server. Errors are printed as
FILE:LINE: message, and make the command exit with 1. Warnings point out lines that are valid but
probably unintended.`,
		Example: "  consentd policy validate policy.yaml",
		Args:    cli.ExactArgs(1, "expected one file, or - for standard input"),
		RunE: c.WrapRun(func(_ *cobra.Command, args []string) error {
			return validatePolicy(c, args[0])
		}),
	}
}

// validatePolicy prints a policy file's errors and warnings. Only errors fail the command.
func validatePolicy(c *cli.Context, path string) error {
	document, err := c.ReadPolicy(path)
	if err != nil {
		return err
	}

	out := validateOutput{File: path, Permissions: []string{}, Faults: []cli.FaultOutput{}}
	pol, err := rules.ParsePolicy(document)
	out.Valid = err == nil
	if invalid, found := errors.AsType[*policy.Error](err); found {
		out.Faults = cli.FaultOutputs(invalid.Faults)
		pol = new(policy.Policy)
	} else if err != nil {
		return err
	}
	if out.Valid {
		warnUnclassified(c, path, pol)
	}

	out.Warnings = cli.FaultOutputs(
		slices.Concat(pol.Warnings, pol.Undecided, deadBasisWarnings(pol, document)))
	for _, permission := range pol.Permissions {
		out.Permissions = append(out.Permissions, permission.Name)
	}

	if err := c.Print(out, out.table); err != nil {
		return err
	}
	if !out.Valid {
		return cli.SilentExit(cli.ExitFailed)
	}
	return nil
}

// warnUnclassified prints the warning of cli.UnclassifiedWarning, if any, to standard error.
func warnUnclassified(c *cli.Context, path string, pol *policy.Policy) {
	if warning := cli.UnclassifiedWarning(pol); warning != "" {
		c.Messagef("warning: %s: %s", path, warning)
	}
}

func (out *validateOutput) table(w io.Writer) {
	if out.Valid {
		fmt.Fprintf(w, "%s is valid: %s\n", out.File, strings.Join(out.Permissions, ", "))
	}
	for _, fault := range out.Faults {
		fmt.Fprintln(w, fault.Format(out.File))
	}
	for _, warning := range out.Warnings {
		warning.Message = "warning: " + warning.Message
		fmt.Fprintln(w, warning.Format(out.File))
	}
}

func newPolicyShowCommand(c *cli.Context) *cobra.Command {
	var version int64
	cmd := &cobra.Command{
		Use:     "show",
		Short:   "Print the current policy or an earlier version",
		Example: "  consentd policy show --version 2",
		Args:    cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			if version < 0 {
				return cli.UsageErrorf("invalid --version %d: versions start at 1", version)
			}
			pol, err := c.Policy(cmd.Context(), version)
			if err != nil {
				return err
			}
			// Print the document verbatim, so that it can be reapplied.
			if c.Format == cli.FormatTable {
				c.Messagef("version %d of tenant %s, applied at %s, etag %s", pol.GetVersion(),
					pol.GetTenant(), cli.TimeCell(pol.GetPutAt()), pol.GetEtag())
				return c.Write([]byte(pol.GetDocument()), nil)
			}
			return c.Print(cli.MessageOutput(pol), nil)
		}),
	}
	cmd.Flags().Int64Var(&version, "version", 0, "policy `VERSION` to print (default: the newest)")
	return cmd
}

func newPolicyListCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List policy versions, newest first",
		Example: "  consentd policy list",
		Args:    cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			ctx, policies := cmd.Context(), []*consentv1.Policy(nil)
			request := &consentv1.ListPoliciesRequest{Tenant: c.NamedTenant(), PageSize: 1000}
			for more := true; more; more = request.GetPageToken() != "" {
				err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
					reply, err := server.Policies.ListPolicies(ctx, request)
					policies = append(policies, reply.GetPolicies()...)
					request.PageToken = reply.GetNextPageToken()
					return err
				})
				if err != nil {
					return err
				}
			}
			if len(policies) == 0 {
				c.Messagef("consentd: warning: %s", apierrors.NoPolicyText(c.Tenant()))
			}

			out := cli.Object{{Name: "policies", Value: cli.MessageOutputs(policies)}}
			return c.Print(out, func(w io.Writer) {
				fmt.Fprintln(w, "VERSION\tPUT AT\tETAG\tREVISION")
				for _, p := range policies {
					fmt.Fprintf(w, "%d\t%s\t%s\t%s\n", p.GetVersion(), cli.TimeCell(p.GetPutAt()),
						p.GetEtag(), p.GetRevision())
				}
			})
		}),
	}
}

// NewTenantCommand returns the tenant command.
func NewTenantCommand(c *cli.Context) *cobra.Command {
	var yes, purge bool
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Erase everyone in a tenant",
		Long: `Erase everyone in a tenant, as 'consentd record erase' does for one person. The
command shows what it will erase and what the law requires you to keep, then asks for
confirmation. This can't be undone, so take a backup first.

Stop the tenant's applications before you start, because data written during the removal may
survive it. If the removal is interrupted, run it again.

Opt-outs are kept so that these people aren't contacted again. The policy is also kept, as are
proofs of consent until their retention period ends.

With --purge, everything is deleted, including opt-outs, proofs and the policy. Use it for test
data, or when no application will ever check these people again. It requires the operate role.`,
		Example: `  consentd tenant remove old_shop
  consentd tenant remove old_shop --yes
  consentd tenant remove staging --purge`,
		Args: cli.ExactArgs(1, "expected one tenant"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("tenant") {
				return cli.UsageErrorf("--tenant isn't supported by this command: pass the " +
					"tenant as an argument")
			}
			if purge {
				return purgeTenant(cmd.Context(), c, args[0], yes)
			}
			return removeTenant(cmd.Context(), c, args[0], yes)
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&purge, "purge", false,
		"delete the tenant completely, including its opt-outs and its policy")

	group := cli.NewGroup("tenant", "List or remove tenants", newTenantListCommand(c), cmd)
	group.Long = `List or remove tenants. A tenant has its own policy and records, such as those of one brand.
To create one, run 'consentd policy apply FILE --tenant NAME'. Without --tenant, commands use the
tenant "default".`
	return group
}

type removalOutput struct {
	Tenant        string  `json:"tenant"`
	Subjects      uint64  `json:"subjects"` // number of erased ids
	Denials       uint64  `json:"denials"`  // blocking events that stay in effect
	Evidence      uint64  `json:"evidence"` // events that remain for a limited time
	EvidenceUntil *string `json:"evidence_until"`
	Purged        bool    `json:"purged,omitzero"`
}

// removeTenant shows the tenant's data, asks for confirmation and erases it.
func removeTenant(ctx context.Context, c *cli.Context, tenant string, yes bool) error {
	// With --yes, a partial count is enough: there is no prompt, and the erasure returns the
	// totals.
	contents, err := c.CountTenant(ctx, tenant, yes)
	if err != nil {
		return explainUnknownTenant(err, tenant)
	}

	if !contents.IsPartial {
		fmt.Fprintf(c.Stderr, "Tenant %s has %s with %s. Removal erases everything "+
			"except:\n%sThe policy is also kept. This can't be undone.\n", tenant,
			wording.CountOf(contents.Subjects, "id"), wording.CountOf(contents.Events, "event"),
			keptText(contents))
	}
	if err := c.Confirm("Erase them?", yes); err != nil {
		return err
	}

	erased, err := c.EraseTenant(ctx, tenant)
	if err != nil {
		return err
	}
	if contents.IsPartial {
		contents = erased
		fmt.Fprintf(c.Stderr, "Kept the policy of tenant %s and the following data:\n%s",
			tenant, keptText(contents))
	}

	out := removalOutput{
		Tenant:   tenant,
		Subjects: erased.Subjects,
		Denials:  contents.Denials,
		Evidence: contents.Evidence,
	}
	if !contents.EvidenceUntil.IsZero() {
		out.EvidenceUntil = new(contents.EvidenceUntil.Format(time.DateOnly))
	}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "erased %s of tenant %s\n", wording.CountOf(out.Subjects, "id"), tenant)
	})
}

// explainUnknownTenant rewords an unknown-tenant error for tenant remove.
func explainUnknownTenant(err error, tenant string) error {
	if cli.ReasonOf(status.Convert(err).Proto()) != "UNKNOWN_TENANT" {
		return err
	}
	return fmt.Errorf("unknown tenant %q, nothing was removed: check the name (UNKNOWN_TENANT)",
		tenant)
}

// purgeTenant shows the tenant's size, asks for confirmation and deletes it completely.
func purgeTenant(ctx context.Context, c *cli.Context, tenant string, yes bool) error {
	purge, err := c.PreparePurge(ctx, tenant)
	if err != nil {
		return explainUnknownTenant(err, tenant)
	}

	ids := wording.CountOf(purge.Subjects, "id")
	fmt.Fprintf(c.Stderr, "Tenant %s has %s. Purging deletes them with their opt-outs and proofs, "+
		"and all versions of the policy.\nIf you create the tenant again, people who opted out "+
		"count as never asked. This can't be undone.\n", tenant, ids)
	if err := c.Confirm("Purge the tenant?", yes); err != nil {
		return err
	}
	if err := c.Purge(ctx, purge); err != nil {
		return err
	}

	out := removalOutput{Tenant: tenant, Subjects: purge.Subjects, Purged: true}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "purged tenant %s (%s)\n", tenant, ids)
	})
}

// keptText lists the data that is retained after a tenant's removal, one line per kind.
func keptText(contents cli.TenantData) string {
	text := fmt.Sprintf("  %s, such as a withdrawal, an objection or an earlier erasure (Art. "+
		"17(3)(b), 21(3) GDPR)\n", wording.CountOf(contents.Denials, "blocking event"))
	if until := contents.EvidenceUntil; !until.IsZero() {
		text += fmt.Sprintf("  %s of consent, until %s at most (the policy's keep_proof_for, or "+
			"Sec. 7a UWG for advertising calls)\n",
			wording.CountOf(contents.Evidence, "proof"), until.Format(time.DateOnly))
	}
	return text
}
