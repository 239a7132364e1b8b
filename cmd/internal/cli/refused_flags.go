package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// refusedPrefix precedes a flag's name in the annotations of a command that rejects the flag.
const refusedPrefix = "refused-flag:"

// RefusedFlags returns the annotations for a command that rejects some global flags, and omits them
// from its help. remedies maps flag names to advice.
func RefusedFlags(remedies map[string]string) map[string]string {
	annotations := map[string]string{}
	for name, remedy := range remedies {
		annotations[refusedPrefix+name] = remedy
	}
	return annotations
}

// checkRefusedFlags returns a usage error for the first refused flag on the command line.
func checkRefusedFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if remedy, found := cmd.Annotations[refusedPrefix+flag.Name]; found && err == nil {
			err = UsageErrorf("%s has no --%s: %s", cmd.Name(), flag.Name, remedy)
		}
	})
	return err
}

func hideRefusedFlags(cmd *cobra.Command) {
	cmd.InheritedFlags().VisitAll(func(flag *pflag.Flag) {
		if _, found := cmd.Annotations[refusedPrefix+flag.Name]; found {
			flag.Hidden = true
		}
	})
}
