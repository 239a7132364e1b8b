// Package root assembles the commands, with their settings and help.
package root

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/benchcmd"
	"github.com/consentd/consentd/cmd/internal/cli/callercmd"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/cmd/internal/cli/clustercmd"
	"github.com/consentd/consentd/cmd/internal/cli/consolecmd"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/cmd/internal/cli/importtablecmd"
	"github.com/consentd/consentd/cmd/internal/cli/listcmd"
	"github.com/consentd/consentd/cmd/internal/cli/policycmd"
	"github.com/consentd/consentd/cmd/internal/cli/policytestcmd"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/cmd/internal/cli/servecmd"
	"github.com/consentd/consentd/cmd/internal/cli/sidecarcmd"
)

// Main runs the CLI with the process's arguments, and returns the exit code.
func Main(version, commit string) int {
	return cli.Main(NewCommand, cli.NewVersion(version, commit))
}

// Run runs one command line in a test, and returns its exit code.
func Run(
	ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer,
	environ func() []string,
) int {
	return cli.Run(ctx, NewCommand, args, cli.Process{
		Stdin:   stdin,
		Stdout:  stdout,
		Stderr:  stderr,
		Environ: environ,
		Version: cli.NewVersion("devel", "unknown"),
	})
}

// NewCommand builds the command tree.
func NewCommand(c *cli.Context) *cobra.Command {
	root := &cobra.Command{
		Use:   "consentd",
		Short: "Store consents and opt-outs, and check them on every request",
		Long: `consentd stores consents and opt-outs, and checks whether you may use a person's
data for a purpose. Each check is about a permission: a purpose and a channel, such as
recommendations/web, or just the purpose if the policy defines no channels for it, such as
statistics.

Flags take precedence over environment variables (CONSENTD_ADDR for --addr), which take precedence
over the configuration file (--config). See docs/cli.md for exit codes and JSON output.`,
		Example: `  consentd serve --dev --listen 127.0.0.1:7433
  consentd record grant user-42 recommendations/web \
      --method web_form --source signup --proof forms/8812
  consentd check user-42 recommendations/web --explain`,
		Version: c.Version.Version,
		Args:    cli.UnknownCommand,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			return cmd.Help()
		}),
	}

	root.SetVersionTemplate(c.Version.Line())
	c.Prepare(root)
	c.AddFlags(root.PersistentFlags())

	const administration = "Administration"
	root.SetHelpCommandGroupID(administration)
	root.SetCompletionCommandGroupID(administration)

	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Checks and events", []*cobra.Command{
			checkcmd.NewCommand(c), recordcmd.NewCommand(c), checkcmd.NewSegmentCommand(c),
			checkcmd.NewWatchCommand(c), importtablecmd.NewCommand(c),
		}},
		{"Servers", []*cobra.Command{
			servecmd.NewCommand(c), sidecarcmd.NewCommand(c), daemon.NewReadyCommand(c),
		}},
		{administration, []*cobra.Command{
			policycmd.NewCommand(c, policytestcmd.NewCommand(c, checkcmd.Describe)),
			clustercmd.NewCommand(c), callercmd.NewCommand(c),
			clustercmd.NewKeysCommand(c), policycmd.NewTenantCommand(c), benchcmd.NewCommand(c),
			newVersionCommand(c),
		}},
		{"Mailing lists, console and data subject requests", []*cobra.Command{
			listcmd.NewAuditCommand(c), listcmd.NewImportCommand(c), consolecmd.NewCommand(c),
			recordcmd.NewSubjectCommand(c),
		}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title + ":"})
		for _, command := range group.commands {
			command.GroupID = group.title
			root.AddCommand(command)
		}
	}
	return root
}

func newVersionCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  consentd version -o json",
		Args:    cobra.NoArgs,
		RunE: c.WrapRun(func(*cobra.Command, []string) error {
			return c.Print(c.Version, func(w io.Writer) { fmt.Fprint(w, c.Version.Line()) })
		}),
	}
}
