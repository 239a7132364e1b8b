package root

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestHelpOfCommands checks that each command's help has an example, that each grouped flag exists,
// and that the help sections are in order.
func TestHelpOfCommands(t *testing.T) {
	t.Parallel()
	known := map[string]bool{}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if !cmd.HasSubCommands() && !cmd.Hidden && cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		if strings.Contains(cmd.Example, " # ") {
			t.Errorf("an example of %s has a comment, which zsh would run", cmd.CommandPath())
		}
		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) { known[flag.Name] = true })
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(NewCommand(&cli.Context{}))
	for command, groups := range cli.FlagGroups {
		for _, group := range groups {
			for _, name := range group.Flags {
				if !known[name] {
					t.Errorf("FlagGroups lists unknown flag --%s for command %s", name, command)
				}
			}
		}
	}
	got := clitest.Run(t, "serve", "--help").Stdout
	for _, want := range []string{
		"Run a replica.\n\nExamples:\n  consentd serve", "\nUsage:\n", "\nFlags:\n      --data-dir DIR",
		"\nCluster flags:\n", "--raft-listen HOST:PORT", "\nSecurity flags:\n", "\nGlobal Flags:\n",
	} {
		_, after, found := strings.Cut(got, want)
		if !found {
			t.Fatalf("%q is missing or out of order in serve --help:\n%s", want, got)
		}
		got = after
	}
}

func TestHelpOmitsRefusedFlags(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]bool{"serve": false, "sidecar": false, "check": true} {
		_, global, _ := strings.Cut(clitest.Run(t, command, "--help").Stdout, "\nGlobal Flags:\n")
		for _, flag := range []string{"addr", "ca", "cert", "cert-key", "server-name", "token-file"} {
			if got := strings.Contains(global, "  --"+flag+" "); got != want {
				t.Errorf("%s --help lists --%s = %t, want %t", command, flag, got, want)
			}
		}
	}
}
