package recordcmd

import (
	"slices"

	"github.com/spf13/cobra"
)

// helpGroups are the sections of record --help. Most applications need only the first.
var helpGroups = []struct {
	title    string
	commands []string
}{
	{"Common events", []string{"grant", "withdraw", "object", "erase"}},
	{"Other consent events", []string{"request", "refuse", "confirm", "evidence", "signal", "use"}},
	{"Attributes, ids and " +
		"deliverability", []string{"set", "link", "unlink", "undeliverable", "deliverable"}},
	{"Suppressions, restrictions and overrides", []string{
		"suppress", "unsuppress", "restrict", "unrestrict", "lift-objection", "grounds",
	}},
	{"Corrections", []string{"retract", "invalidate"}},
}

// groupForHelp assigns each record subcommand to its help section.
func groupForHelp(record *cobra.Command) {
	for _, group := range helpGroups {
		record.AddGroup(&cobra.Group{ID: group.title, Title: group.title + ":"})

		for _, command := range record.Commands() {
			if slices.Contains(group.commands, command.Name()) {
				command.GroupID = group.title
			}
		}
	}
}
