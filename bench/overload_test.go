//go:build linux

package bench_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/internal/bid"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testexec"
)

const (
	overloadFactor   = 1.5
	overloadDeadline = 50 * time.Millisecond
	overloadTurn     = 3 * time.Second
	// saturatingCallers keep the replica busy, and are too few for a backlog.
	saturatingCallers = 256
)

// BenchmarkOverload offers a replica 1.5 times its saturating rate of bid requests, through a fleet
// of Go clients. It reports the timely answers as a share of the saturating rate, which it measures
// before each turn. The replica has only a tenth of a core, so that the clients have CPU time
// left: their share of a core is reported too.
func BenchmarkOverload(b *testing.B) {
	cpus := pinnableCPUs(b)
	if testing.Short() || len(cpus) < 2 {
		b.Skip("requires taskset and two CPUs, and isn't run in short mode")
	}
	replica := startSmallReplica(b, cpus[1])
	pinSelf(b, cpus[0], cpus)

	for _, clients := range []int{1, 10, 30} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
			defer debug.SetGCPercent(debug.SetGCPercent(400))
			fleet, f := newAdFleet(b, replica.address, clients), figures{}

			for b.Loop() {
				saturating := fleet.saturatingRate()
				usedBefore := usedCPU(b, os.Getpid())
				timely := fleet.timelyRate(overloadFactor * saturating)
				used := usedCPU(b, os.Getpid()) - usedBefore

				f.add("saturating-checks/s", saturating)
				f.add("timely-%", 100*timely/saturating)
				f.add("clients-cpu-%", 100*used.Seconds()/overloadTurn.Seconds())
			}

			f.add("min-timely-%", slices.Min(f["timely-%"]))
			f.add("max-timely-%", slices.Max(f["timely-%"]))
			f.reportMedians(b)
		})
	}
}

// startSmallReplica starts a replica that shares a CPU with a busy loop of a higher priority.
func startSmallReplica(b *testing.B, cpu cpuList) *process {
	b.Helper()
	replica := newProcesses(b, 1)[0]
	replica.Program, replica.Args = cpu.pin("nice",
		append([]string{"-n", "10", replica.Program}, replica.Args...))
	startAll([]*process{replica})
	applyPolicy([]*process{replica}, bid.Policy("purposes:\n"))

	program, args := cpu.pin("sh", []string{"-c", "while :; do :; done"})
	busyLoop := testexec.CommandContext(b.Context(), program, args...)
	if err := busyLoop.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = busyLoop.Wait() }) // the end of the context has killed it
	return replica
}

// pinSelf moves this process to one CPU, and back to all of them when the benchmark ends.
func pinSelf(b *testing.B, cpu cpuList, all []cpuList) {
	b.Helper()
	moveTo := func(cpus ...cpuList) {
		var names []string
		for _, cpu := range cpus {
			names = append(names, string(cpu))
		}
		run(b, "taskset", "-a", "-p", "-c", strings.Join(names, ","), strconv.Itoa(os.Getpid()))
	}
	moveTo(cpu)
	b.Cleanup(func() { moveTo(all...) })
}

// adFleet sends each bid request through a random one of its clients.
type adFleet struct {
	b        *testing.B
	clients  []*client.Client
	visitors *bid.Visitors
}

func newAdFleet(b *testing.B, address string, clients int) *adFleet {
	b.Helper()
	fleet := &adFleet{b: b, visitors: bid.NewVisitors()}
	quiet := client.WithLogger(slog.New(slog.DiscardHandler))
	for range clients {
		fleet.clients = append(fleet.clients, dialSDK(b, address, quiet).Client)
	}
	return fleet
}

// check sends one bid request. A wrong answer fails the benchmark.
func (f *adFleet) check(deadline time.Time) error {
	ctx, cancel := context.WithDeadline(f.b.Context(), deadline)
	defer cancel()

	visitor := rand.Uint64()
	question := f.visitors.Question(fmt.Sprint("visitor-", visitor), visitor, true)
	answer, err := f.clients[rand.N(len(f.clients))].Check(ctx, question)
	if err == nil && !f.visitors.IsRight(answer, true) {
		f.b.Errorf("Check() = %+v, want all bidders to be allowed", answer)
	}
	return err
}

// saturatingRate returns the answers per second in a closed loop without a short deadline.
func (f *adFleet) saturatingRate() float64 {
	var rates []float64
	for range time.Second / turn {
		rates = append(rates, rate(f.b, saturatingCallers, func(_, _ int) error {
			return f.check(time.Now().Add(waitTimeout))
		}))
	}
	return median(rates)
}

// timelyRate starts checks at a fixed rate, and returns how many per second are answered within the
// deadline, which counts from their scheduled start.
func (f *adFleet) timelyRate(offered float64) float64 {
	var timely atomic.Int64
	var checks sync.WaitGroup
	began := time.Now()
	for i := range int(offered * overloadTurn.Seconds()) {
		due := began.Add(time.Duration(float64(i) / offered * float64(time.Second)))
		time.Sleep(time.Until(due))
		checks.Go(func() {
			deadline := due.Add(overloadDeadline)
			if f.check(deadline) == nil && time.Now().Before(deadline) {
				timely.Add(1)
			}
		})
	}

	checks.Wait()
	return float64(timely.Load()) / overloadTurn.Seconds()
}
