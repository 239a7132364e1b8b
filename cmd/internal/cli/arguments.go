package cli

import (
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/spf13/cobra"
)

// NewGroup returns a parent command with no action of its own. Its RunE returns an error, because
// by default cobra prints help and exits 0 for any arguments.
func NewGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	group := &cobra.Command{Use: use, Short: short, Args: cobra.ArbitraryArgs}
	group.AddCommand(commands...)
	group.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return UsageErrorf("missing subcommand: choose %s",
				strings.Join(commandNames(cmd), ", "))
		}
		return UnknownCommand(cmd, args)
	}
	return group
}

// UnknownCommand rejects an unknown subcommand, with a suggestion and the list of valid ones.
func UnknownCommand(parent *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	name, names := args[0], commandNames(parent)
	return UsageErrorf("unknown command %q%s: choose %s", name, suggest.Hint(name, names),
		strings.Join(names, ", "))
}

func commandNames(parent *cobra.Command) []string {
	var names []string
	for _, command := range parent.Commands() {
		if command.IsAvailableCommand() {
			names = append(names, command.Name())
		}
	}
	return names
}

// ExactArgs requires exactly n non-blank arguments, and otherwise fails with the given message.
func ExactArgs(n int, message string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		isBlank := func(arg string) bool { return strings.TrimSpace(arg) == "" }
		if len(args) != n || slices.ContainsFunc(args, isBlank) {
			return UsageErrorf("%s", message)
		}
		return nil
	}
}

// NoArguments requires that there are no arguments.
func NoArguments(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return UsageErrorf("unexpected argument %q", args[0])
	}
	return nil
}

// RequireSubject requires a subject as the first argument.
func RequireSubject(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return UsageErrorf("expected the person's id, such as anna@example.com")
	}
	if strings.TrimSpace(args[0]) == "" {
		return UsageErrorf("the id is empty")
	}
	return nil
}

// CheckAddresses refuses invalid addresses before any call is made.
func CheckAddresses(whose string, addresses []string) error {
	for _, addr := range addresses {
		if _, err := serveraddr.Parse(addr); err != nil {
			return UsageErrorf(
				"invalid address %q for %s: use host:port or unix:///path", addr, whose,
			)
		}
	}
	return nil
}

// CheckFurtherIDs rejects empty aliases, and more aliases than a check allows.
func CheckFurtherIDs(ids []string) error {
	if len(ids) > checkcore.MaxAliases {
		return UsageErrorf("too many aliases (%d): the limit is %d",
			len(ids), checkcore.MaxAliases)
	}
	for _, id := range ids {
		if strings.TrimSpace(id) == "" {
			return UsageErrorf("an alias is empty")
		}
	}
	return nil
}
