package record

import (
	"slices"

	"github.com/spf13/cobra"
)

// helpGroups are the sections of record --help. Most applications need only the first.
var helpGroups = []struct {
	title    string
	commands []string
}{
	{"The four that most applications need", []string{"grant", "withdraw", "object", "erase"}},
	{"More about consent", []string{"request", "refuse", "confirm", "evidence", "signal", "use"}},
	{"Facts, ids and delivery", []string{"set", "link", "unlink", "undeliverable", "deliverable"}},
	{"Further blocks, and their ends", []string{
		"suppress", "unsuppress", "restrict", "unrestrict", "lift-objection", "grounds",
	}},
	{"Corrections", []string{"retract", "invalidate"}},
}

// groupForHelp puts each subcommand of record into its section of the help.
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
