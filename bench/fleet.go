package bench

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/bench/internal/fleet"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/api/serveraddr"
)

const (
	defaultCaches    = 100
	maxCaches        = 10_000
	defaultWriteRate = 10
	maxWriteRate     = 1e6

	// Caches start in batches, because a burst of handshakes would overload the replicas.
	cachesPerStep = 25
	stepTimeout   = 30 * time.Second

	fleetWriters = 256 // maximum in-flight writes
)

// checkOpenFiles returns ErrOptions if the caches' connections would exceed the open file limit. A
// limit of 0 means unknown.
func checkOpenFiles(ctx context.Context, o *Options, limit uint64) error {
	const otherFiles = 64

	replicas := countAddresses(ctx, o.Target)
	needed := uint64((o.Caches+o.Conns)*replicas + otherFiles)
	if limit == 0 || needed <= limit {
		return nil
	}
	return fmt.Errorf("%w: open file limit is too low: %d caches need %d open files, but the "+
		"limit is %d: raise it with 'ulimit -n %d', or lower --caches",
		ErrOptions, o.Caches, needed, limit, needed)
}

// countAddresses returns the number of addresses that target resolves to.
func countAddresses(ctx context.Context, target string) int {
	servers, _ := serveraddr.ParseList(target) // an invalid target is reported when connecting
	isOneName := len(servers) == 1 && servers[0].Socket == ""
	if !isOneName {
		return len(servers)
	}

	// Lookup errors are also reported when connecting.
	resolved, _ := net.DefaultResolver.LookupHost(ctx, servers[0].Host)
	return max(1, len(resolved))
}

// startFleet starts the caches. The caller must call l.close to stop them, even after an error.
func (l *load) startFleet(ctx context.Context) error {
	l.fleet = fleet.New(fleet.Options{
		Target:     l.o.Target,
		Conn:       l.o.Conn,
		Tenant:     l.o.Tenant,
		Permission: permission,
		Timeout:    l.o.Timeout,
	})

	l.o.Message("starting %d caches", l.o.Caches)
	began := time.Now()
	lastMessage := began
	for l.fleet.Len() < l.o.Caches {
		if time.Since(lastMessage) >= 2*time.Second {
			l.o.Message("starting caches: %d of %d", l.fleet.Len(), l.o.Caches)
			lastMessage = time.Now()
		}

		step, cancel := context.WithTimeout(ctx, stepTimeout)
		err := l.fleet.Grow(step, min(cachesPerStep, l.o.Caches-l.fleet.Len()))
		cancel()
		if status.Code(err) == codes.PermissionDenied {
			return fmt.Errorf("the fleet scenario also requires the follow role for tenant %q: %w",
				l.o.Tenant, err)
		}
		if err != nil {
			return fmt.Errorf("starting %d caches: %w", l.o.Caches, err)
		}
	}

	// With a thousand caches, a GC cycle is long enough to delay checks. Collect now, so that a
	// short run finishes before the next cycle.
	runtime.GC()

	l.o.Message("started caches in %.1f s", time.Since(began).Seconds())
	return nil
}

// newFleetCaller returns a function that sends each check to a randomly chosen cache.
func newFleetCaller(l *load, _ *grpc.ClientConn) callerFunc {
	caches := uint64(l.fleet.Len())
	return func(ctx context.Context, i uint64) outcome {
		// Use a different request sequence in each run, or later runs would get only cache hits.
		i += l.fleetRuns << 40
		n := l.keys.pick(i)
		number := int(mix64(i) % caches)
		answer, err := l.fleet.Check(ctx, number, l.subject(n))

		o := outcome{err: err}
		if err == nil {
			o = answered(answer.Allowed == l.data.allows(n))
		}
		o.kind = "miss"
		if answer.IsHit {
			o.kind = "hit"
		}
		return o
	}
}

// measureFleet runs the checks, the writes and the withdrawal probe concurrently.
func (l *load) measureFleet(ctx context.Context) (*report.Result, error) {
	defer func() { l.fleetRuns++ }()

	withdrawals := newWithdrawalProbe(l)
	if err := withdrawals.writeConsents(ctx); err != nil {
		return nil, fmt.Errorf("writing consents to withdraw: %w", err)
	}

	checks := l.newRun(*l.o, l.o.Callers)
	var result, writes *report.Result
	var all errgroup.Group
	all.Go(func() (err error) {
		result, err = checks.measure(ctx)
		return err
	})
	if l.o.WriteRate > 0 {
		all.Go(func() (err error) {
			writes, err = l.runFleetWrites(ctx, withdrawals)
			return err
		})
		all.Go(func() error { withdrawals.run(ctx); return nil })
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}

	stats := l.fleet.Stats()
	if ctx.Err() == nil {
		withdrawals.verifyAllCaches(ctx)
	}

	// Exclude requests dropped by the load generator. They aren't cluster failures, and are
	// reported in a separate note.
	unanswered := result.Errors + withdrawals.checks.Unanswered
	result.Extra = append(result.Extra,
		newFigure("unanswered-checks", float64(unanswered), ""),
		newFigure("stream-retries", float64(stats.StreamRetries-l.streamRetries), ""),
		newFigure("ready-caches", float64(stats.Ready), ""))
	l.streamRetries = stats.StreamRetries

	withdrawals.addTo(result)
	if writes != nil {
		addWrites(result, writes)
	}
	checks.addFleetUsage(result)
	return result, nil
}

// runFleetWrites generates the open-loop write load, with the same duration and arrival
// distribution as the checks.
func (l *load) runFleetWrites(
	ctx context.Context, withdrawals *withdrawalProbe,
) (*report.Result, error) {
	o := *l.o
	o.Closed = false
	o.Rate = o.WriteRate
	o.Callers = fleetWriters
	o.Seed++ // random arrivals must not coincide with the checks

	// Disable progress, metrics and profiles, which the concurrent check run already handles.
	o.Observe = func(report.Moment, time.Duration) {}
	o.Ops = nil
	o.Profiles = ""
	o.BesideEmpty = false

	scenario := &Scenario{newCaller: func(_ *load, conn *grpc.ClientConn) callerFunc {
		return withdrawals.wrapWriter(conn, newWriteCaller(l, conn))
	}}
	writers := &load{o: &o, scenario: scenario, conns: l.conns}
	return writers.run(ctx, o, o.Callers)
}

// addWrites merges the write results into result.
func addWrites(result, writes *report.Result) {
	result.Checked += writes.Checked
	result.Wrong += writes.Wrong

	result.Extra = append(result.Extra, newFigure("write-rate", writes.Rate, "/s"))
	if writes.Rate > 0 {
		result.Extra = append(result.Extra,
			newFigure("write-p50", writes.Latency.P50, "µs"),
			newFigure("write-p99", writes.Latency.P99, "µs"))
	}
	result.Extra = append(result.Extra, newFigure("failed-writes", float64(writes.Errors), ""))

	if !reachedRate(writes) {
		addNote(result, "write throughput was only %.1f %% of the target rate",
			100*writes.Rate/writes.Offered)
	}
	if writes.Errors > 0 {
		kinds := slices.Sorted(maps.Keys(writes.ErrorsBy))
		addNote(result, "writes failed with %s", strings.Join(kinds, ", "))
	}
}

// addFleetUsage adds to result the resource usage of the replicas and the load generator during the
// measurement.
func (r *run) addFleetUsage(result *report.Result) {
	seconds := r.after.at.Sub(r.before.at).Seconds()
	if seconds <= 0 {
		return // the warm-up was interrupted
	}

	// An unknown value is left out, because 0 would look like a measurement.
	add := func(name string, value float64, unit string) {
		if !math.IsNaN(value) {
			result.Extra = append(result.Extra, newFigure(name, value, unit))
		}
	}

	messages := float64(r.after.changeMessages - r.before.changeMessages)
	add("change-messages", messages/seconds, "/s")

	var replicaCores, followers float64
	for i, after := range r.after.eachServer {
		name := fmt.Sprintf("replica-%d", i+1)
		cores := after.coresSince(r.before.eachServer[i])
		if math.IsNaN(cores) {
			addNote(result, "the CPU time of %s wasn't measured: %s has no readable metrics, or "+
				"has restarted", name, r.o.Ops[i])
		}
		add(name+"-cpu", cores, "cores")
		add(name+"-followers", after.followers, "")
		add(name+"-memory", after.residentBytes/(1<<20), "MiB")
		replicaCores += cores
		followers += after.followers
	}
	if len(r.o.Ops) > 0 && followers < float64(r.o.Caches) {
		addNote(result, "the replicas in --ops serve only %.0f of the %d caches, so "+
			"all-replicas-cpu is incomplete: add every replica in --addr to --ops",
			followers, r.o.Caches)
	}
	if len(r.o.Ops) == 0 {
		addNote(result, "the replicas' CPU time and followers weren't measured: pass their "+
			"--ops-listen addresses with --ops")
	} else {
		add("all-replicas-cpu", replicaCores, "cores")
	}

	// Both values are 0 on systems that don't report them.
	generatorCores := cmp.Or(r.after.generator-r.before.generator, math.NaN()) / seconds
	add("generator-total-cpu", generatorCores, "cores")
	add("generator-peak-memory", cmp.Or(float64(peakMemory()), math.NaN())/(1<<20), "MiB")

	cores := float64(runtime.GOMAXPROCS(0))
	if used := generatorCores + replicaCores; r.o.local() && used > maxCPUShare*cores {
		addNote(result, "the load generator and the replicas used %s of this machine's %.0f "+
			"cores, so latency is overstated and CPU time is understated: use fewer caches, or "+
			"run the load generator on another machine", report.FormatNumber(used), cores)
	}
}

func addNote(result *report.Result, format string, args ...any) {
	result.Notes = append(result.Notes, fmt.Sprintf(format, args...))
}
