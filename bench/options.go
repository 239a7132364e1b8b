package bench

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/api/serveraddr"
)

// Options configure a measurement.
type Options struct {
	Scenario string // one of Scenarios
	Target   string // in the form that client.Connect takes
	Called   string // name of the target in reports. Empty: Target
	Conn     client.ConnOptions
	// Address of an empty handler (see ServeEmpty) on the generator's machine. FindMax uses it as
	// a baseline, to tell the server's pauses from the machine's. Empty: none.
	Empty string
	// BesideEmpty follows each run with a run against the empty handler, and adds these metrics:
	//   - usual-p50, usual-p99: the server's check latency, as the median across intervals
	//   - empty-p50, empty-p99: the same for the empty handler
	//   - added-p50, added-p99: the difference between the two
	//   - overall-p99: the server's check latency across all runs so far, including pauses
	//   - round-trip: the median time of a health check at the server, unless those checks fail
	BesideEmpty bool
	// Tenant for the test data, in which Run installs its own policy. Empty: "bench", or
	// "bench-ads" for the scenario bid-request, which needs another policy.
	Tenant  string
	Ops     []string // addresses of the servers' /metrics, for CPU time and profiles
	Reach   []string // addresses that withdrawals must reach. Empty: the addresses of Target
	Cluster Cluster  // for scenarios that kill processes

	// Closed selects a closed loop, in which each worker waits for a response before it sends its
	// next request. The default is an open loop, in which requests follow a schedule.
	Closed   bool
	Rate     float64  // target requests/s. 0: the scenario's default
	Arrivals Arrivals // inter-arrival time distribution. Empty: Even
	// Maximum number of requests in flight. 0: 64 in a closed loop, 256 in an open loop.
	Callers int
	// Connections that the workers share. 0: 1, or one per address for bid-request. In a scenario
	// that uses the SDK, several connections are spread over the reachable addresses of Target.
	Conns int

	// These fields apply only to ScenarioFleet, where Rate is the total check rate across all
	// caches.
	Caches    int     // near caches, each with its own connections. 0: 100
	WriteRate float64 // writes/s. 0: 10; negative: none

	Duration time.Duration // duration of each run. 0: 10 s
	Warmup   time.Duration // not measured. 0: a fifth of Duration, at most 5 s; negative: none
	Timeout  time.Duration // request timeout. 0: 5 s
	Repeats  int           // number of runs. 0: 1

	Subjects int     // size of the data set. 0: 100,000
	Skew     float64 // skew of the Zipf distribution of subjects, below 1. 0: uniform
	Allowed  float64 // fraction of subjects that are allowed. 0: 0.5; negative: none
	Seed     uint64  // seeds the data set and the request order
	// Fraction of checks, from 0 to 1, that use a new id without a record. Each such check misses a
	// sidecar's cache, and must be denied.
	NewVisitors float64

	Profiles string // directory for profiles of the measured window. Empty: none

	slo   []report.Threshold // set by FindMax; enables Result.Usual
	usual bool               // compute Result.Usual from check requests only

	Version, Commit string                         // the load generator's build, for the report
	Message         func(text string, args ...any) // receives log messages. nil: discards them
	// Observe, if set, is called with the progress about once a second. Moment.At is relative to
	// the start of the first run.
	Observe func(m report.Moment, left time.Duration)
}

// Arrivals is the distribution of the times between requests.
type Arrivals string

const (
	// Even sends requests at equal intervals.
	Even Arrivals = "even"
	// Poisson sends requests at exponentially distributed intervals, like independent callers.
	Poisson Arrivals = "poisson"
)

// Cluster controls the processes of a cluster.
type Cluster interface {
	// KillLeader kills the leader's process to simulate a crash. It returns the leader's name and
	// total CPU time.
	KillLeader() (name string, used time.Duration, err error)
	// Restart starts the process again at the same addresses, and waits until it is ready.
	Restart(name string) error
}

// ErrOptions is returned for invalid options.
var ErrOptions = errors.New("invalid options")

const (
	defaultTenant = "bench"
	bidTenant     = "bench-ads"
	maxWarmup     = 5 * time.Second
	maxSubjects   = 100_000_000
	maxCallers    = 16_384
	maxRate       = 1e8
)

// setDefaults applies defaults to unset options.
func (o *Options) setDefaults(s *Scenario) {
	if s.Name == scenarioBid {
		o.Tenant = cmp.Or(o.Tenant, bidTenant)
		o.Conns = cmp.Or(o.Conns, 1+strings.Count(o.Target, ","))
	}
	o.Tenant = cmp.Or(o.Tenant, defaultTenant)
	o.Arrivals = cmp.Or(o.Arrivals, Even)
	if !o.Closed {
		o.Rate = cmp.Or(o.Rate, s.defaultRate)
		o.Callers = cmp.Or(o.Callers, 256)
	}
	o.Callers = cmp.Or(o.Callers, 64)
	o.Conns = cmp.Or(o.Conns, 1)
	o.Duration = cmp.Or(o.Duration, 10*time.Second)
	o.Warmup = cmp.Or(o.Warmup, min(o.Duration/5, maxWarmup))
	o.Warmup = max(o.Warmup, 0)
	o.Timeout = cmp.Or(o.Timeout, 5*time.Second)
	o.Repeats = cmp.Or(o.Repeats, 1)
	o.Subjects = cmp.Or(o.Subjects, 100_000)
	o.Allowed = cmp.Or(o.Allowed, 0.5)
	o.Allowed = max(o.Allowed, 0)
	if s.Name == ScenarioFleet {
		o.Caches = cmp.Or(o.Caches, defaultCaches)
		o.WriteRate = cmp.Or(o.WriteRate, defaultWriteRate)
		o.WriteRate = max(o.WriteRate, 0)
	}
	if o.Message == nil {
		o.Message = func(string, ...any) {}
	}
	if o.Observe == nil {
		o.Observe = func(report.Moment, time.Duration) {}
	}
}

// Validate returns ErrOptions for options that are invalid with any target.
func (o Options) Validate() error {
	s, err := findScenario(o.Scenario)
	if err != nil {
		return err
	}
	o.setDefaults(s)
	return o.validate()
}

// validate checks the options after setDefaults. Errors name the flags of 'consentd bench'.
func (o *Options) validate() error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%w: "+format, append([]any{ErrOptions}, args...)...)
	}

	isFleet := o.Scenario == ScenarioFleet

	// The conditions are negated so that they also reject NaN.
	switch {
	case !isFleet && (o.Caches != 0 || o.WriteRate != 0):
		return invalid("--caches and --write-rate require --scenario %s", ScenarioFleet)
	case o.Scenario == scenarioBid && o.Tenant == defaultTenant:
		return invalid("--scenario %s can't share the tenant %s: omit --tenant, and add %s to the "+
			"token's tenants", scenarioBid, defaultTenant, bidTenant)
	case isFleet && (o.Caches < 1 || o.Caches > maxCaches):
		return invalid("--caches %d must be between 1 and %d", o.Caches, maxCaches)
	case !(o.WriteRate <= maxWriteRate):
		return invalid("--write-rate %v must be between 0 and %.0f", o.WriteRate, maxWriteRate)
	case !o.Closed && !(o.Rate > 0 && o.Rate <= maxRate):
		return invalid("--rate %v must be greater than 0 and at most %.0f", o.Rate, maxRate)
	case o.Arrivals != Even && o.Arrivals != Poisson:
		return invalid("--arrivals %q must be %s or %s", o.Arrivals, Even, Poisson)
	case o.Callers < 1 || o.Callers > maxCallers:
		return invalid("--callers %d must be between 1 and %d", o.Callers, maxCallers)
	case o.Conns < 1 || o.Conns > 1024:
		return invalid("--connections %d must be between 1 and 1024", o.Conns)
	case o.Duration < 100*time.Millisecond:
		return invalid("--duration %s must be at least 100ms", o.Duration)
	case o.Timeout <= 0:
		return invalid("--timeout %s must be positive", o.Timeout)
	case o.Repeats < 1 || o.Repeats > 1000:
		return invalid("--repeats %d must be between 1 and 1000", o.Repeats)
	case o.Subjects < 1 || o.Subjects > maxSubjects:
		return invalid("--subjects %d must be between 1 and %d", o.Subjects, maxSubjects)
	case o.Skew < 0 || o.Skew >= 1 || math.IsNaN(o.Skew):
		return invalid("--zipf %v must be at least 0 and less than 1", o.Skew)
	case !(o.Allowed >= 0 && o.Allowed <= 1):
		return invalid("--allowed %.4g%% must be between 0%% and 100%%", 100*o.Allowed)
	case !(o.NewVisitors >= 0 && o.NewVisitors <= 1):
		return invalid("--new-visitors %.4g%% must be between 0%% and 100%%", 100*o.NewVisitors)
	}
	return nil
}

// validateTarget checks options that depend on the target.
func (o *Options) validateTarget(s *Scenario) error {
	var reason string
	switch {
	case o.Target == "":
		reason = "missing target address"
	case s.needsCluster && o.Cluster == nil:
		reason = s.Name + " kills replicas, so bench must start them: omit --addr"
	case o.BesideEmpty && o.Empty == "":
		reason = "BesideEmpty requires the address of an empty handler"
	case o.Profiles != "" && len(o.Ops) == 0:
		reason = "--pprof requires the servers' addresses in --ops"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", ErrOptions, reason)
}

// settings converts the options to report settings.
func (o *Options) settings() report.Settings {
	s := report.Settings{
		Client:      report.ClientGRPC,
		Scenario:    o.Scenario,
		Target:      cmp.Or(o.Called, o.Target),
		Transport:   "tcp",
		Loop:        "open",
		Rate:        o.Rate,
		Arrivals:    string(o.Arrivals),
		Callers:     o.Callers,
		Connections: o.Conns,
		Repeats:     o.Repeats,
		Seconds:     o.Duration.Seconds(),
		Warmup:      o.Warmup.Seconds(),
		Seed:        o.Seed,
		Subjects:    o.Subjects,
		Skew:        o.Skew,
		Allowed:     o.Allowed,
		NewVisitors: o.NewVisitors,
		Caches:      o.Caches,
		WriteRate:   o.WriteRate,
	}

	switch o.Scenario {
	case scenarioSDK, scenarioBid:
		s.Client = report.ClientSDK
	case ScenarioFleet:
		s.Client = report.ClientCaches
	}

	switch {
	case o.Conn.TLS != nil:
		s.Transport = "tls"
	case strings.HasPrefix(o.Target, "unix:"):
		s.Transport = "unix"
	}

	switch {
	case o.Closed:
		s.Loop = "closed"
		s.Rate = 0
		s.Arrivals = ""
	case o.Scenario == scenarioOverload:
		// This scenario has no fixed rate. It derives its rates from the measured peak throughput.
		s.Rate = 0
	}
	return s
}

// local reports whether all servers run on this machine.
func (o *Options) local() bool {
	servers, err := serveraddr.ParseList(o.Target)
	return err == nil &&
		!slices.ContainsFunc(servers, func(a serveraddr.Address) bool { return !a.IsLocal() })
}
