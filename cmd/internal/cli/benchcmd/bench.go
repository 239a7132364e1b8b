// Package benchcmd implements the bench command.
package benchcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// benchConfig holds the flags of bench.
type benchConfig struct {
	bench.Options
	local      localConfig
	require    string
	slo        string
	findMax    bool
	html       string
	noProgress bool
	remove     bool
	format     string
}

// NewCommand returns the bench command.
func NewCommand(c *cli.Context) *cobra.Command {
	b := &benchConfig{Options: bench.Options{Allowed: 0.5}, format: "table"}
	var scenarios strings.Builder
	_ = cli.Tabulate(&scenarios, func(w io.Writer) { // a strings.Builder returns no error
		for _, s := range bench.Scenarios() {
			fmt.Fprintf(w, "  %s\t%s\n", s.Name, s.Doc)
		}
	})

	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure latency and throughput",
		Long: `Measure latency and throughput. Without --addr, bench starts a temporary replica and
removes it afterward. With --addr, it measures running replicas or a sidecar. It ignores
CONSENTD_ADDR, so that it never puts load on a server by accident.

The default load is an open loop: requests follow a schedule, and latency is measured from each
request's scheduled start, which avoids coordinated omission. With --closed, each worker waits for
a response before it sends its next request. Every answer is verified against the test data.

Test data goes to the tenant "bench" ("bench-ads" for bid-request), or to --tenant, which must not
be used for anything else. Later runs reuse the data. To change --seed or --allowed, first delete
it with --remove, which covers both tenants.

With authentication enabled, the token needs the check, record and policy roles for that tenant.
With the operate role, --remove purges a tenant that bench created. Otherwise it needs the erase
role and erases the ids, which frees no memory. The report shows the server's version only with the
observe role, which can't be limited to a tenant.

Scenarios:
` + scenarios.String() + `
--require and --slo take comma-separated thresholds, with <, <=, >, >= or =, on these metrics:
  p50, p90, p99, p99.9, p99.99, max, mean   latency, with a unit: p99<1ms
  rate, units                               successful requests/s; decisions/s or events/s
  errors, dropped, late, wrong              a count or a percentage: errors=0, late<1%
  cpu, generator-cpu                        CPU time per check, decision or event: cpu<50us
A scenario's own metrics work too, by their names in the report, such as check-p99 and write-p99 in
the mixed scenario.

Use the bid-request scenario to size a pool of replicas for ad servers. Each visitor has a different
TC string. The --allowed share accepts all 50 vendors, and the other visitors accept half of them.
A client of the Go SDK uses one replica at a time, so set --connections to a multiple of the number
of addresses. Each connection then stays with one address while that is reachable.

Use the fleet scenario to size a cluster for its sidecars. It simulates them with --caches
in-process caches, each with its own connections and about 1 MiB of memory. The caches use the
nearest replicas in --addr, and --rate is their total check rate (default 500). The token also needs
the follow role, and the observe role for cluster status and metrics. The report adds:
  miss-*          latency of cache misses, which fetch a record from a replica
  withdrawal-*    time from a withdrawal's acknowledgment until it reaches each cache, and the last
                  cache (overdue: not received within the staleness bound)
  stream-retries  attempts to reopen a failed change stream
  change-*        change messages received by all caches
  replica-N-*     CPU use, followers (connected caches) and memory of each replica in --ops
  generator-*     CPU use and memory of the load generator
An ALLOW is a wrong answer once the cache has received the withdrawal, or the staleness bound has
passed. To isolate the CPU cost of the caches, subtract a run with --caches 1 and the same rates.

Exit codes:
  0    the run finished, even if requests failed: add --require errors=0 to exit with 99 then
  1    error, wrong answers, or (without --require) a machine too busy to measure
  2    invalid arguments
  99   --require or --slo not met
  130  interrupted; the report covers the time until then

See docs/benchmarking.md for a guide.`,
		Example: `Test whether consentd adds less than 1 ms on this machine:
  consentd bench verdict

Find the maximum rate with a p99 latency below 1 ms:
  consentd bench --find-max --slo 'p99<1ms'

Measure a running server, and write an HTML report:
  consentd bench --addr 10.0.0.1:7433 --ops 10.0.0.1:7434 --rate 5000 --html report.html

Fail a CI job if a threshold isn't met:
  consentd bench --rate 1000 --require 'p99<5ms,errors=0'

Simulate 1,000 sidecars on three replicas:
  consentd bench --scenario fleet --caches 1000 --write-rate 100

Save a report for each of two versions, and compare them:
  consentd bench --repeats 5 -o json > old.json
  consentd bench compare old.json new.json --max-regress p99=5%`,
		Args: cli.UnknownCommand,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error { return measure(c, cmd, b) }),
	}

	b.add(cmd)
	cmd.AddCommand(
		newBenchVerdictCommand(c, defaultLoad),
		newBenchCompareCommand(c),
		newBenchEmptyCommand(c),
	)
	return cmd
}

func (b *benchConfig) add(cmd *cobra.Command) {
	flags := cmd.Flags()

	flags.StringVar(&b.Scenario, "scenario", "check", "workload to run: see Scenarios above")
	flags.Float64Var(&b.Rate, "rate", 0, "target requests/s (default: depends on the scenario)")
	flags.StringVar((*string)(&b.Arrivals), "arrivals", string(bench.Even),
		"distribution of request arrivals: even or poisson")
	flags.BoolVar(&b.Closed, "closed", false,
		"run a closed loop with --callers workers, to measure peak throughput")
	flags.IntVarP(&b.Callers, "callers", "c", 0,
		"maximum requests in flight (default: 256; 64 with --closed)")
	cobra.CheckErr(flags.SetAnnotation("callers", cli.FlagOnly, []string{}))
	flags.IntVar(&b.Conns, "connections", 0,
		"number of connections, which check-stream and bid-request spread over the addresses "+
			"(default: 1; one per address for bid-request)")

	flags.IntVar(&b.Caches, "caches", 0, "fleet scenario: number of caches (default 100)")
	flags.Float64Var(&b.WriteRate, "write-rate", 0,
		"fleet scenario: writes/s, or 0 for none (default 10)")

	flags.DurationVar(&b.Duration, "duration", 10*time.Second, "duration of each run")
	flags.DurationVar(&b.Warmup, "warmup", 0,
		"unmeasured load before each run (default: a fifth of --duration, at most 5s)")
	flags.IntVar(&b.Repeats, "repeats", 1, "number of runs; the median is reported")

	flags.IntVar(&b.Subjects, "subjects", 100_000, "number of ids in the test data")
	flags.Float64Var(&b.Skew, "zipf", 0,
		"pick ids from a Zipf distribution with this exponent, below 1 (default: uniform)")
	flags.Func("allowed", "`percent` of the ids whose answer is ALLOW (default 50%)",
		percentFlag(&b.Allowed))
	flags.Func("new-visitors", "`percent` of the checks for unknown ids that never repeat, "+
		"which are misses at a sidecar (default 0%)", percentFlag(&b.NewVisitors))
	flags.Uint64Var(&b.Seed, "seed", 1, "random seed for the test data and the request order")

	flags.StringSliceVar(&b.Ops, "ops", nil,
		"--ops-listen addresses `ADDR,...` of the servers at --addr, for CPU time and profiles; "+
			"https://host:port uses --ca and --token-file")
	flags.StringSliceVar(&b.Reach, "reach", nil,
		"withdraw scenario: addresses `ADDR,...` that withdrawals must reach (default: --addr)")
	flags.StringVar(&b.Profiles, "pprof", "", "write the servers' CPU and heap profiles to `DIR`")

	flags.BoolVar(&b.findMax, "find-max", false, "search for the maximum rate that meets --slo")
	flags.StringVar(&b.slo, "slo", "", "thresholds for --find-max, such as 'p99<1ms'")
	flags.StringVar(&b.require, "require", "",
		"exit with 99 unless these thresholds are met, such as 'p99<1ms,errors=0'")

	flags.StringVar(&b.html, "html", "", "also write an HTML report with charts to `FILE`")
	flags.BoolVar(&b.remove, "remove", false,
		"erase the test data of earlier runs at --addr, and exit")
	flags.BoolVar(&b.noProgress, "no-progress", false, "don't show progress")
	flags.FuncP("output", "o", "output `format`: "+strings.Join(report.Formats(), ", ")+
		" (default table)", func(name string) error {
		if !slices.Contains(report.Formats(), name) {
			return fmt.Errorf("choose one of %s", strings.Join(report.Formats(), ", "))
		}
		b.format = name
		return nil
	})

	flags.IntVar(&b.local.replicas, "replicas", 0,
		"number of replicas to start (default: 1; 3 for leader-kill and fleet)")
	flags.IntVar(&b.local.sidecars, "sidecars", 0, "number of sidecars to start and measure")
	flags.IntVar(&b.local.processors, "server-processors", 0,
		"GOMAXPROCS of each started server (default: all CPUs)")
	flags.IntVar(&b.local.maxInFlight, "server-max-in-flight", 0,
		"--max-in-flight of each started server")
}

// percentFlag returns a flag parser that stores a percentage, such as 80%, as a fraction.
func percentFlag(share *float64) func(string) error {
	return func(text string) error {
		digits, found := strings.CutSuffix(text, "%")
		value, err := strconv.ParseFloat(digits, 64)
		if !found || err != nil || !(value >= 0 && value <= 100) {
			return fmt.Errorf("invalid percentage %q: use 0%% to 100%%, with the %% sign", text)
		}
		*share = value / 100
		return nil
	}
}

// measure runs the configured benchmark and prints its report.
func measure(c *cli.Context, cmd *cobra.Command, b *benchConfig) error {
	if b.remove {
		return removeDataset(c, cmd)
	}

	required, err := report.ParseThresholds(b.require)
	if err != nil {
		return cli.UsageErrorf("--require: %w", err)
	}
	slo, err := b.parseObjective()
	if err != nil {
		return err
	}
	if err := b.setOptions(c, cmd); err != nil {
		return err
	}

	// Open the outputs first, so that a bad path fails before the long measurement.
	if b.Profiles != "" {
		if err := os.MkdirAll(b.Profiles, 0o750); err != nil {
			return fmt.Errorf("--pprof: %w", err)
		}
	}
	var page *atomicfile.File
	if b.html != "" {
		if page, err = cli.CreateAtomic(b.html); err != nil {
			return fmt.Errorf("--html: %w", err)
		}
		defer page.Discard()
	}

	ctx := cmd.Context()
	stop, err := setTarget(ctx, c, cmd, b)
	if err != nil {
		return err
	}
	defer stop()

	measured, err := runWithProgress(ctx, c, b, slo)
	if err != nil {
		return err
	}

	// Save the --slo verdicts, which Judge overwrites with those for --require. The report
	// includes both.
	sloVerdicts := measured.Verdicts
	measured.Judge(required)
	measured.Verdicts = append(sloVerdicts, measured.Verdicts...)

	// Background load can only worsen the results, so ignore it if all thresholds are met.
	isMet := len(measured.Verdicts) > 0 && measured.Met()
	hasFixedRate := !b.findMax && !b.Closed
	var busy error
	if !isMet && hasFixedRate && !measured.Interrupted {
		busy = explainBusy(measured, func() (*report.Report, error) {
			options := b.Options
			options.Duration = min(options.Duration, 2*time.Second)
			options.Observe = nil
			return withBaselineServer(ctx, options, bench.RunEmpty)
		})
	}
	return reportBench(c, b, measured, page, busy)
}

// parseObjective parses --slo, and rejects conflicting rate flags.
func (b *benchConfig) parseObjective() ([]report.Threshold, error) {
	slo, err := report.ParseThresholds(b.slo)
	switch {
	case err != nil:
		return nil, cli.UsageErrorf("--slo: %w", err)
	case b.findMax && len(slo) == 0:
		return nil, cli.UsageErrorf("--find-max requires an SLO, such as --slo 'p99<1ms'")
	case !b.findMax && len(slo) > 0:
		return nil, cli.UsageErrorf("--slo requires --find-max. To test a fixed rate, use " +
			"--require")
	case b.findMax && b.Closed:
		return nil, cli.UsageErrorf("--find-max and --closed are mutually exclusive")
	case b.Closed && b.Rate != 0:
		return nil, cli.UsageErrorf("--rate and --closed are mutually exclusive")
	}
	return slo, nil
}

// errBusy is returned when the machine is too busy for meaningful results.
var errBusy = errors.New("this machine is too busy to benchmark: baseline gRPC latency exceeds 1 " +
	"ms. Try again when the machine is idle")

// explainBusy detects an overloaded machine, on which both the server and a no-op handler have a
// median latency of at least a millisecond. It then adds a note to the report, and returns errBusy.
func explainBusy(r *report.Report, measureEmpty func() (*report.Report, error)) error {
	const limit = 1000 // median latency, in microseconds
	if server, _, _ := r.Spread("p50"); server.Median < limit {
		return nil
	}
	empty, err := measureEmpty()
	if err != nil {
		return err
	}
	if handler, _, _ := empty.Spread("p50"); handler.Median < limit {
		return nil
	}
	last := &r.Runs[len(r.Runs)-1]
	last.Notes = append(last.Notes, errBusy.Error())
	return errBusy
}

// runWithProgress runs a benchmark with progress and messages, and converts errors to exit codes.
func runWithProgress(
	ctx context.Context, c *cli.Context, b *benchConfig, slo []report.Threshold,
) (r *report.Report, err error) {
	// Tune the load generator's GC, whose pauses would be measured as server latency.
	if b.Scenario == bench.ScenarioFleet {
		defer setFleetGC()()
	} else {
		defer cli.SetMinHeap(cli.MinHeapGrowth)()
	}

	style := report.PlainProgress
	switch {
	case b.noProgress:
		style = report.NoProgress
	case c.OnTerminal():
		style = report.LiveProgress
	case b.findMax: // each trial prints its own message
		style = report.NoProgress
	}
	progress := report.NewProgress(c.Stderr, style, func() int {
		if file, ok := c.Stderr.(*os.File); ok {
			if width, _, err := term.GetSize(int(file.Fd())); err == nil {
				return width
			}
		}
		return 0
	})

	var mu sync.Mutex // guards progress
	b.Observe = func(m report.Moment, left time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		progress.Show(m, left)
	}
	if !b.noProgress {
		b.Message = func(text string, args ...any) {
			mu.Lock()
			defer mu.Unlock()
			progress.Clear()
			c.Messagef(text, args...)
		}
	}

	run := bench.Run
	if b.findMax {
		run = func(ctx context.Context, o bench.Options) (*report.Report, error) {
			return bench.FindMax(ctx, o, slo)
		}
	}
	if b.findMax || b.BesideEmpty {
		r, err = withBaselineServer(ctx, b.Options, run)
	} else {
		r, err = run(ctx, b.Options)
	}

	mu.Lock()
	defer mu.Unlock()
	progress.Clear()

	switch {
	case errors.Is(err, bench.ErrOptions):
		return nil, cli.UsageErrorf("%w", err)
	case err != nil && ctx.Err() != nil:
		return nil, errUnmeasured
	}
	return r, err
}

var errUnmeasured = &cli.ExitError{
	Code: cli.ExitInterrupted,
	Err:  errors.New("interrupted before anything was measured"),
}

// reportBench prints the report, and also writes it as HTML to page, if that isn't nil. It attempts
// both even if one fails. The returned error determines the exit code.
func reportBench(
	c *cli.Context, b *benchConfig, r *report.Report, page *atomicfile.File, busy error,
) error {
	err := report.Write(c.Stdout, b.format, r)
	if page != nil {
		if fault := report.WriteHTML(page, r); fault != nil {
			err = errors.Join(err, fmt.Errorf("--html: %w", fault))
		} else {
			err = errors.Join(err, page.Commit())
		}
	}
	warnOfFailedRequests(c, r)

	switch {
	case err != nil:
		return err
	case r.Interrupted:
		return &cli.ExitError{
			Code: cli.ExitInterrupted,
			Err: errors.New("interrupted: the " +
				"report is partial"),
		}
	case r.Wrong() > 0:
		return fmt.Errorf("verification failed: %d wrong answers", r.Wrong())
	case !r.Met():
		return &cli.ExitError{Code: cli.ExitThreshold, Err: errors.New("thresholds were not met")}
	}
	return busy
}

// warnOfFailedRequests points out failed requests, which don't change the exit code by default.
func warnOfFailedRequests(c *cli.Context, r *report.Report) {
	var failed, requests uint64
	for i := range r.Runs {
		failed += r.Runs[i].Errors
		requests += r.Runs[i].Requests
	}
	if failed > 0 {
		c.Messagef("WARNING: %d of %d requests failed. With --require errors=0, such a run exits "+
			"with %d", failed, requests, cli.ExitThreshold)
	}
}

// setOptions validates the flags and converts them to options. Package bench treats zero as the
// default, so an explicit 0 is either rejected or converted to -1.
func (b *benchConfig) setOptions(c *cli.Context, cmd *cobra.Command) error {
	for name, is := range map[string]float64{
		"rate":                 b.Rate,
		"callers":              float64(b.Callers),
		"connections":          float64(b.Conns),
		"duration":             float64(b.Duration),
		"repeats":              float64(b.Repeats),
		"subjects":             float64(b.Subjects),
		"replicas":             float64(b.local.replicas),
		"caches":               float64(b.Caches),
		"server-processors":    float64(b.local.processors),
		"server-max-in-flight": float64(b.local.maxInFlight),
	} {
		if is == 0 && cmd.Flags().Changed(name) {
			return cli.UsageErrorf("--%s must be greater than 0. Omit it for the default", name)
		}
	}
	if b.Warmup < 0 {
		return cli.UsageErrorf("invalid --warmup %s: must not be negative", b.Warmup)
	}
	if err := b.setFleetOptions(cmd); err != nil {
		return err
	}

	b.Version = c.Version.Version
	b.Commit = c.Version.Commit
	b.Timeout = c.Timeout
	b.Conn = client.ConnOptions{ // same options as the other commands
		Plaintext: true,
		UserAgent: "consentd-bench/" + c.Version.Version,
	}

	if b.Allowed == 0 {
		b.Allowed = -1
	}
	if cmd.Flags().Changed("warmup") && b.Warmup == 0 {
		b.Warmup = -1
	}
	if cmd.Flags().Changed("tenant") {
		b.Tenant = c.Tenant()
	}

	if err := b.Validate(); err != nil {
		return cli.UsageErrorf("%w", err)
	}
	return nil
}

// setTarget sets the servers to measure: those at --addr, or a local cluster that it starts. The
// returned function stops that cluster.
func setTarget(
	ctx context.Context, c *cli.Context, cmd *cobra.Command, b *benchConfig,
) (stop func(), err error) {
	if cmd.Flags().Changed("addr") {
		return func() {}, setRunningTarget(c, cmd, b)
	}
	mentionIgnoredAddr(c, cmd)
	if len(b.Ops) > 0 || len(b.Reach) > 0 {
		return nil, cli.UsageErrorf("--ops and --reach require --addr")
	}

	local, err := startLocalCluster(ctx, c, b)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, errUnmeasured
	case err != nil:
		return nil, err
	}

	// Send the load to the sidecars, if any.
	asked := local.sidecars
	if len(asked) == 0 {
		asked = local.replicas
	}
	var targets []string
	for _, p := range asked {
		targets = append(targets, local.socket(p.Name))
	}
	b.Target = strings.Join(targets, ",")

	for _, p := range slices.Concat(local.replicas, local.sidecars) {
		b.Ops = append(b.Ops, p.OpsListen)
		b.Reach = append(b.Reach, local.socket(p.Name))
	}
	if len(local.replicas) > 1 {
		b.Cluster = local
	}
	b.Called = local.String()
	return local.stop, nil
}

// mentionIgnoredAddr warns that a server address from the environment or config file is ignored.
// bench requires an explicit --addr, because it generates load and writes data.
func mentionIgnoredAddr(c *cli.Context, cmd *cobra.Command) {
	const variable = cli.EnvironmentPrefix + "ADDR"

	var setting string
	switch {
	case c.Addr == "":
		return
	case slices.Contains(c.Environ(), variable+"="+c.Addr):
		setting = variable
	case c.Addr != cmd.Flag("addr").DefValue:
		setting = "addr in " + c.Config
	default:
		return
	}
	c.Messagef("bench ignores %s: to use that server, add --addr %s", setting, c.Addr)
}

// setRunningTarget makes the servers at --addr the target, with the caller's credentials.
func setRunningTarget(c *cli.Context, cmd *cobra.Command, b *benchConfig) error {
	localFlags := []string{"replicas", "sidecars", "server-processors", "server-max-in-flight"}
	for _, name := range localFlags {
		if cmd.Flags().Changed(name) {
			return cli.UsageErrorf("--%s can't be used with --addr: it configures the servers "+
				"that bench starts", name)
		}
	}

	b.Target = c.Addr
	b.Conn.TokenFile = c.Credentials.Token
	servers, err := c.Servers()
	if err != nil {
		return err
	}
	b.Conn.TLS, err = c.Credentials.TLS(servers)
	return err
}

// The default tenants for benchmark data.
const (
	benchTenant = "bench"
	bidTenant   = "bench-ads"
)

// removeDataset removes the test data from --tenant, or from both default tenants.
func removeDataset(c *cli.Context, cmd *cobra.Command) error {
	if !cmd.Flags().Changed("addr") {
		mentionIgnoredAddr(c, cmd)
		return cli.UsageErrorf("--remove requires --addr: servers started by bench leave no data")
	}
	ctx := cmd.Context()
	if cmd.Flags().Changed("tenant") {
		return removeFromTenant(ctx, c)
	}

	c.TenantSetting = benchTenant
	if err := removeFromTenant(ctx, c); err != nil {
		return err
	}

	// Most tokens and clusters never had the second tenant. Mark the call as optional, so that the
	// server doesn't log its rejection.
	c.TenantSetting = bidTenant
	policy, err := c.Policy(cli.ExtraCall(ctx), 0)
	switch code := status.Code(err); {
	case code == codes.NotFound, code == codes.PermissionDenied:
		return nil
	case err != nil:
		return err
	case !bench.IsPolicy(policy.GetDocument()):
		return nil
	}
	return removeFromTenant(ctx, c)
}

// removeFromTenant removes the subjects that bench has written. It needs no confirmation, because
// it purges only a tenant that bench has created, and an erasure keeps all opt-outs.
func removeFromTenant(ctx context.Context, c *cli.Context) error {
	tenant := c.Tenant()
	policy, err := c.Policy(ctx, 0)
	switch {
	case cli.ReasonOf(status.Convert(err).Proto()) == "UNKNOWN_TENANT":
		// A missing tenant isn't an error, because an earlier run may have purged it.
		c.Messagef("tenant %s not found", tenant)
		return printRemoved(c, 0)
	case err != nil:
		return err
	case !bench.IsPolicy(policy.GetDocument()):
		return fmt.Errorf("tenant %s doesn't have the benchmark policy, and may contain real "+
			"data: to erase it anyway, run 'consentd tenant remove %s'",
			tenant, tenant)
	}

	// Never purge the default tenant. Applications write to it implicitly, so it may hold real data
	// even if bench created it.
	if !bench.CreatedTenant(policy) || tenant == cli.DefaultTenant {
		c.Messagef("tenant %s may have real opt-outs, so they will be kept. If it has only test "+
			"data, run 'consentd tenant remove %s --purge' to free its memory", tenant, tenant)
		return eraseDataset(ctx, c)
	}

	purge, err := c.PreparePurge(ctx, tenant)
	if cli.IsDenied(err) {
		c.Messagef("unable to purge the tenant (requires the operate role). Falling back to " +
			"erasure, which doesn't free memory")
		return eraseDataset(ctx, c)
	}
	if err != nil {
		return err
	}

	if err := c.Purge(ctx, purge); err != nil {
		return err
	}
	c.Messagef("purged the tenant, and freed its memory and disk space")
	return printRemoved(c, purge.Subjects)
}

func eraseDataset(ctx context.Context, c *cli.Context) error {
	erased, err := c.EraseTenant(ctx, c.Tenant())
	if err != nil {
		return err
	}
	return printRemoved(c, erased.Subjects)
}

func printRemoved(c *cli.Context, ids uint64) error {
	erased := wording.CountOf(ids, "id")
	_, err := fmt.Fprintf(c.Stdout, "erased %s of tenant %s\n", erased, c.Tenant())
	return err
}
