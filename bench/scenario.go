package bench

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/consentd/consentd/bench/report"
	"google.golang.org/grpc"
)

// Scenario is a workload that Run can generate.
type Scenario struct {
	Name string
	Doc  string // one-line description for --help
	Unit string // unit of Result.Units

	defaultRate float64                                  // requests/s if Options.Rate is 0
	newCaller   func(*load, *grpc.ClientConn) callerFunc // called once per worker
	probe       probe                                    // runs during the load; may be nil
	// runPhases, if set, runs a multi-phase scenario instead of a single run.
	runPhases    func(context.Context, *load) (*report.Result, error)
	needsCluster bool
	usesSDK      bool
}

// callerFunc sends the i-th request. Each worker has its own. ctx carries the request timeout and
// is canceled after the call, which releases any stream.
type callerFunc func(ctx context.Context, i uint64) outcome

// probe runs once during the load, within a time limit, and returns extra metrics.
type probe func(ctx context.Context, l *load, within time.Duration) ([]report.Figure, error)

// ScenarioFleet is the name of the scenario that takes Options.Caches and Options.WriteRate.
const ScenarioFleet = "fleet"

const (
	scenarioOverload = "overload"
	scenarioSDK      = "check-stream"
	scenarioBid      = "bid-request"
)

var scenarios = []Scenario{
	{
		Name:        "check",
		Doc:         "one check per unary call",
		Unit:        "checks",
		defaultRate: 2000,
		newCaller:   newCheckCaller,
	},
	{
		Name:        scenarioSDK,
		Doc:         "checks through the Go SDK, over one stream per connection",
		Unit:        "checks",
		defaultRate: 10_000,
		newCaller:   newSDKCaller,
		usesSDK:     true,
	},
	{
		Name: scenarioBid,
		Doc: "like check-stream, with an alias, a TC string of 750 characters " +
			"and 50 vendors",
		Unit:        "checks",
		defaultRate: 5000,
		newCaller:   newBidCaller,
		usesSDK:     true,
	},
	{
		Name:        "batch-10",
		Doc:         "batches of 10 checks",
		Unit:        "decisions",
		defaultRate: 1000,
		newCaller:   newBatchCaller(10),
	},
	{
		Name:        "batch-100",
		Doc:         "batches of 100 checks",
		Unit:        "decisions",
		defaultRate: 500,
		newCaller:   newBatchCaller(100),
	},
	{
		Name:        "batch-1000",
		Doc:         "batches of 1,000 checks",
		Unit:        "decisions",
		defaultRate: 100,
		newCaller:   newBatchCaller(1000),
	},
	{
		Name:        "segment-10k",
		Doc:         "segments of 10,000 ids, in one chunk",
		Unit:        "decisions",
		defaultRate: 20,
		newCaller:   newSegmentCaller(10_000),
	},
	{
		Name:        "segment-100k",
		Doc:         "segments of 100,000 ids, in ten chunks",
		Unit:        "decisions",
		defaultRate: 2,
		newCaller:   newSegmentCaller(100_000),
	},
	{
		Name:        "write",
		Doc:         "one consent per call, each for a new id",
		Unit:        "events",
		defaultRate: 200,
		newCaller:   newWriteCaller,
	},
	{
		Name:        "import",
		Doc:         "imports of 1,000 rows",
		Unit:        "events",
		defaultRate: 20,
		newCaller:   newImportCaller,
	},
	{
		Name:        "mixed",
		Doc:         "95 % checks and 5 % writes",
		Unit:        "requests",
		defaultRate: 2000,
		newCaller:   newMixedCaller,
	},
	{
		Name: "withdraw",
		Doc: "checks and withdrawals; time from acknowledgment to the last ALLOW " +
			"(last-allow)",
		Unit:        "checks",
		defaultRate: 1000,
		newCaller:   newCheckCaller,
		probe:       measureWithdrawals,
	},
	{
		Name:         "leader-kill",
		Doc:          "leader failover under mixed load; time to the next write (first-write)",
		Unit:         "requests",
		defaultRate:  200,
		newCaller:    newMixedCaller,
		probe:        killLeader,
		needsCluster: true,
	},
	{
		Name: scenarioOverload,
		Doc: "checks and batches of 100 at 2x and 10x peak throughput " +
			"(2x-goodput, 10x-goodput)",
		Unit:        "requests",
		defaultRate: 1,
		newCaller:   newCheckAndBatchCaller,
		runPhases:   measureOverload,
	},
	{
		Name:        ScenarioFleet,
		Doc:         "many simulated sidecars; replica CPU use and withdrawal propagation",
		Unit:        "checks",
		defaultRate: 500,
		newCaller:   newFleetCaller,
	},
}

// duration returns the length of a run.
func (s *Scenario) duration(o *Options) time.Duration {
	if s.runPhases != nil {
		return o.Warmup + o.Duration + recoveryDuration(o)
	}
	return o.Warmup + o.Duration
}

// Scenarios returns all scenarios.
func Scenarios() []Scenario { return append([]Scenario(nil), scenarios...) }

func findScenario(name string) (*Scenario, error) {
	var names []string
	for i := range scenarios {
		if scenarios[i].Name == name {
			return &scenarios[i], nil
		}
		names = append(names, scenarios[i].Name)
	}
	return nil, fmt.Errorf(
		"%w: unknown --scenario %q: choose %s", ErrOptions, name, strings.Join(names, ", "),
	)
}
