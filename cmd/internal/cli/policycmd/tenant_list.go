package policycmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func newTenantListCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the tenants",
		Long: `List the tenants, and whether each has a policy. It requires the operate role.

An opt-out is accepted for any tenant, so a mistyped --tenant creates a tenant without a policy.
Record its opt-outs again in the intended tenant before you purge it.`,
		Example: "  consentd tenant list",
		Args:    cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			return listTenants(cmd.Context(), c)
		}),
	}
}

type tenantListOutput struct {
	Tenants []cli.Object `json:"tenants"`
}

func listTenants(ctx context.Context, c *cli.Context) error {
	response, err := cli.AskCluster(ctx, c, consentv1.ClusterServiceClient.ListTenants,
		&consentv1.ListTenantsRequest{})
	if err != nil {
		return err
	}

	out := tenantListOutput{Tenants: cli.MessageOutputs(response.GetTenants())}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintln(w, "TENANT\tPOLICY")
		for _, tenant := range response.GetTenants() {
			hasPolicy := "no"
			if tenant.GetHasPolicy() {
				hasPolicy = "yes"
			}
			fmt.Fprintf(w, "%s\t%s\n", tenant.GetName(), hasPolicy)
		}
	})
}
