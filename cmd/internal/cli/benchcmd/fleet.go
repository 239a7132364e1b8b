package benchcmd

import (
	"os"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/cmd/internal/cli"
)

// setFleetOptions validates the fleet flags against the scenario, and handles an explicit
// --write-rate 0.
func (b *benchConfig) setFleetOptions(cmd *cobra.Command) error {
	flags := cmd.Flags()
	if b.Scenario != bench.ScenarioFleet {
		for _, name := range []string{"caches", "write-rate"} {
			if flags.Changed(name) {
				return cli.UsageErrorf("--%s requires --scenario fleet", name)
			}
		}
		return nil
	}

	switch {
	case flags.Changed("sidecars"):
		return cli.UsageErrorf("--scenario fleet doesn't support --sidecars: use --caches")
	case flags.Changed("reach"):
		return cli.UsageErrorf("--scenario fleet doesn't support --reach: it already measures " +
			"withdrawal propagation")
	case b.findMax:
		return cli.UsageErrorf("--scenario fleet doesn't support --find-max: use --rate")
	case b.WriteRate < 0:
		return cli.UsageErrorf("invalid --write-rate %v: must not be negative", b.WriteRate)
	}

	if flags.Changed("write-rate") && b.WriteRate == 0 {
		b.WriteRate = -1
	}
	return nil
}

// fleetGCPercent is GOGC for the fleet scenario. The collector counts each cache's invalidation
// table as live heap, although little of it is resident. With the default of 100, garbage would
// grow as large as all these tables.
const fleetGCPercent = 10

// setFleetGC sets the collector's target for the fleet scenario, unless GOGC is set.
func setFleetGC() (undo func()) {
	if _, isSet := os.LookupEnv("GOGC"); isSet {
		return func() {}
	}

	before := debug.SetGCPercent(fleetGCPercent)
	return func() { debug.SetGCPercent(before) }
}
