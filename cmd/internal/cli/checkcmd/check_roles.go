package checkcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// suggestAuthorizedCheck extends a PERMISSION_DENIED error with a form of the command that the
// caller may run. Checks and explanations require different roles, and an operator often has only
// one of them. The server can't give this advice, because other commands use the same RPCs.
func suggestAuthorizedCheck(cmd *cobra.Command, c *cli.Context, err error) error {
	if !cli.IsDenied(err) {
		return err
	}

	var needRead []string
	for _, name := range []string{"explain", "steps", "at"} {
		if flag := cmd.Flag(name); flag.Changed && flag.Value.String() != "false" {
			needRead = append(needRead, "--"+name)
		}
	}

	roles := callerRoles(cmd.Context(), c)
	mayCheck := slices.Contains(roles, "check") || slices.Contains(roles, "check-only")
	mayRead := slices.Contains(roles, "read")
	text, _ := c.ErrorText(err)
	switch {
	case len(needRead) > 0 && mayCheck && !mayRead:
		return fmt.Errorf("%s. Or try without %s", text, strings.Join(needRead, " and "))
	case len(needRead) == 0 && mayRead && !mayCheck:
		return fmt.Errorf("%s. Or try 'consentd check --explain'", text)
	}
	return err
}

// callerRoles returns the caller's roles, or nil if the request for them fails.
func callerRoles(ctx context.Context, c *cli.Context) (roles []string) {
	_ = c.Call(ctx, func(ctx context.Context, server *cli.Connection) error {
		caller, err := consentv1.NewCallerServiceClient(server.Conn()).GetCaller(ctx,
			&consentv1.GetCallerRequest{})
		roles = caller.GetRoles()
		return err
	})
	return roles
}
