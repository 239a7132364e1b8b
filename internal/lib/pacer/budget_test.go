package pacer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

const period = 100 * time.Millisecond

// container simulates a process in a cgroup, using fake time. It records CPU usage but never
// throttles.
type container struct {
	fakeScheduler
	pacer *Pacer
	files atomic.Pointer[fstest.MapFS]
	bulk  atomic.Int64 // CPU time used by jobs
}

// newContainer returns a container with the given CPU limit in millicores. Zero means no limit.
func newContainer(processors int64, millicores int) *container {
	c := new(container)
	c.gomaxprocs.Store(processors)
	c.setLimit(millicores)
	c.pacer = newPacer(c, c)
	return c
}

func (c *container) setLimit(millicores int) {
	quota := "max"
	if millicores > 0 {
		quota = fmt.Sprint(millicores * 100)
	}
	c.files.Store(&fstest.MapFS{
		"proc/self/cgroup":      {Data: []byte("0::/\n")},
		"sys/fs/cgroup/cpu.max": {Data: []byte(quota + " 100000\n")},
	})
}

func (c *container) Open(name string) (fs.File, error) { return c.files.Load().Open(name) }

// compute simulates a job that uses one core for duration d.
func (c *container) compute(d time.Duration) {
	time.Sleep(d)
	c.used.Add(int64(d))
	c.bulk.Add(int64(d))
}

// A job simulates the work of one bulk request.
type job func(context.Context, *container)

// jobStep is longer than a real step, so that tests need fewer of them.
const jobStep = 250 * time.Microsecond

// withSlot returns a job that holds a pacer slot, like a segment or batch request. The job also
// does some work outside its paced loop.
func withSlot(steps int) job {
	return func(ctx context.Context, c *container) {
		loop, err := c.pacer.Begin(ctx)
		if err != nil {
			return
		}
		defer loop.End()

		c.compute(jobStep / 2)
		for range steps {
			c.compute(jobStep)
			loop.Pace()
		}
	}
}

func scan(ctx context.Context, c *container) {
	for loop := c.pacer.Loop(); ctx.Err() == nil; loop.Pace() {
		c.compute(jobStep)
	}
}

func compaction(ctx context.Context, c *container) {
	for loop := c.pacer.Loop(); ctx.Err() == nil; loop.Rest() {
		c.compute(jobStep)
	}
}

func importWrite(ctx context.Context, c *container) {
	events := c.pacer.WriteSize(fullWrite)
	if end, err := c.pacer.BeginWrite(ctx); err == nil {
		c.compute(time.Duration(events) * 20 * time.Microsecond)
		end()
	}
}

// load describes the workload of a container during a measurement.
type load struct {
	job           job
	jobs          int
	checkInterval time.Duration // 0 for no checks
	checkCores    float64
}

// run applies a load. It returns the process's peak CPU usage over a sliding one-period window, and
// the mean CPU usage of jobs, both in cores.
func (c *container) run(l load) (peak, bulk float64) {
	const total, samplesPerPeriod = 10 * period, 20
	ctx, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	repeat := func(f func()) {
		all.Go(func() {
			for ctx.Err() == nil {
				f()
			}
		})
	}

	if l.checkInterval > 0 {
		repeat(func() {
			c.pacer.NoteCheck()
			c.used.Add(int64(scale(l.checkInterval, l.checkCores)))
			time.Sleep(l.checkInterval)
		})
		synctest.Wait()
	}
	bulkBefore := c.bulk.Load()
	for range l.jobs {
		repeat(func() { l.job(ctx, c) })
	}

	var used, perPeriod []time.Duration
	for i := range total / period * samplesPerPeriod {
		used = append(used, c.cpuTime())
		if i >= samplesPerPeriod {
			perPeriod = append(perPeriod, used[i]-used[i-samplesPerPeriod])
		}
		time.Sleep(period / samplesPerPeriod)
	}
	bulk = float64(c.bulk.Load()-bulkBefore) / float64(total)

	stop()
	all.Wait()
	time.Sleep(3 * window)
	return float64(slices.Max(perPeriod)) / float64(period), bulk
}

func TestJobsLeaveQuotaForChecks(t *testing.T) {
	for _, tt := range []struct {
		name string
		load load
	}{
		{"a segment", load{job: withSlot(100), jobs: 1}},
		{"many segments", load{job: withSlot(100), jobs: 20}},
		{"short batches", load{job: withSlot(0), jobs: 20}},
		{"scans", load{job: scan, jobs: 4}},
		{"compactions", load{job: compaction, jobs: 4}},
		{"imports", load{job: importWrite, jobs: 4}},
	} {
		for _, millicores := range []int{100, 500, 1500} {
			t.Run(fmt.Sprintf("%s at %dm", tt.name, millicores), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					quota := float64(millicores) / 1000
					tt.load.checkInterval, tt.load.checkCores = time.Millisecond, quota/5

					peak, bulk := newContainer(4, millicores).run(tt.load)
					if peak > 0.9*quota || bulk < 0.1*quota {
						t.Errorf("run() = %.3f peak cores, %.3f job cores, want at most %.3f and "+
							"at least %.3f", peak, bulk, 0.9*quota, 0.1*quota)
					}
				})
			})
		}
	}
}

func TestShareOfJobs(t *testing.T) {
	for _, tt := range []struct {
		name          string
		millicores    int
		checkInterval time.Duration
		checkCores    float64
		want          float64 // in cores
	}{
		{"no quota", 0, time.Millisecond, 0.1, 1},
		{"no checks", 500, 0, 0, 1},
		{"a large quota", 4000, time.Millisecond, 0.1, 1},
		{"rare checks", 500, 5 * time.Second, 0, 0.3},
		{"some checks", 500, time.Millisecond, 0.1, 0.2},
		{"checks above the budget", 500, time.Millisecond, 0.35, 0.1},
		{"checks that use up 100m", 100, time.Millisecond, 0.1, 0.02},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, got := newContainer(2, tt.millicores).run(load{
					job: scan, jobs: 1, checkInterval: tt.checkInterval, checkCores: tt.checkCores,
				})
				if got < 0.9*tt.want || got > 1.1*tt.want {
					t.Errorf("job CPU usage = %.3f cores, want %.3f", got, tt.want)
				}
			})
		})
	}
}

func TestBudgetFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newContainer(2, 0)
		l := load{job: scan, jobs: 1, checkInterval: 10 * time.Millisecond}
		want := func(change string, cores float64) {
			if _, got := c.run(l); got < 0.9*cores || got > 1.1*cores {
				t.Errorf("job CPU usage after %s = %.3f cores, want %.3f", change, got, cores)
			}
		}

		for _, limit := range []struct {
			millicores int
			cores      float64
		}{{500, 0.3}, {100, 0.06}, {1500, 0.9}, {0, 1}, {250, 0.15}} {
			c.setLimit(limit.millicores)
			withChecks(c.pacer, func() { time.Sleep(limitsInterval + 2*window) })
			want(fmt.Sprintf("a limit of %dm", limit.millicores), limit.cores)
		}

		l.checkInterval = 0
		time.Sleep(budgetActiveFor)
		want("the last check", 1)
	})
}

// overBudget runs a test while the process is far over its CPU budget.
func overBudget(t *testing.T, test func(*testing.T, *container)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newContainer(1, 100)
		withChecks(c.pacer, func() {
			c.used.Add(int64(time.Second))
			test(t, c)
		})
	})
}

// TestEntriesIgnoreBudget checks that the CPU budget doesn't delay applying log entries, because
// withdrawals queue behind those entries.
func TestEntriesIgnoreBudget(t *testing.T) {
	overBudget(t, func(t *testing.T, c *container) {
		t.Helper()
		end, err := c.pacer.BeginWrite(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer end()

		const total = 100 * step
		began, loop := time.Now(), c.pacer.ImportLoop(throttledBatchSize)
		work(&loop, total)
		if took := time.Since(began); took != total {
			t.Errorf("%s of work in ImportLoop took %s, want no delay", total, took)
		}
	})
}

func TestJobCanceledOverBudgetLosesNoSlot(t *testing.T) {
	overBudget(t, func(t *testing.T, c *container) {
		t.Helper()
		soon, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := c.pacer.Begin(soon); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Begin() while over budget = %v, want DeadlineExceeded", err)
		}

		later, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.pacer.Begin(later); err != nil {
			t.Errorf("Begin() after a canceled job = %v, want nil", err)
		}
	})
}
