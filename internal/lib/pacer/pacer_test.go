package pacer

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

// fakeScheduler counts yields.
type fakeScheduler struct {
	yieldTakes time.Duration
	hasLong    bool // report every scheduling delay as long

	threadYields, networkYields atomic.Int64
	waited                      atomic.Uint64
	gomaxprocs                  atomic.Int64
	used                        atomic.Int64 // CPU time
}

// unlimitedPacer returns a pacer without a CPU quota.
func unlimitedPacer(processors int, s *fakeScheduler) *Pacer {
	s.gomaxprocs.Store(int64(processors))
	return newPacer(fstest.MapFS{}, s)
}

func (s *fakeScheduler) processors() (gomaxprocs, cores int) { return int(s.gomaxprocs.Load()), 64 }

func (s *fakeScheduler) cpuTime() time.Duration { return time.Duration(s.used.Load()) }

func (s *fakeScheduler) yieldThread() {
	s.threadYields.Add(1)
	time.Sleep(s.yieldTakes)
}

func (s *fakeScheduler) yieldToNetwork() { s.networkYields.Add(1) }

func (s *fakeScheduler) waits() (all, long uint64) {
	all = s.waited.Add(1000)
	if s.hasLong {
		return all, all
	}
	return all, 0
}

// noteManyChecks reports enough checks to throttle imports.
func noteManyChecks(p *Pacer) {
	for range manyChecks {
		p.NoteCheck()
	}
}

// withChecks runs f under a continuous check load, and returns once the pacer is idle again.
func withChecks(p *Pacer, f func()) {
	var ended atomic.Bool
	go func() {
		for ; !ended.Load(); time.Sleep(time.Millisecond) {
			noteManyChecks(p)
		}
	}()
	synctest.Wait()

	f()
	ended.Store(true)
	time.Sleep(3 * window)
}

// work simulates the given total duration of work, calling Pace after each step.
func work(l *Loop, total time.Duration) {
	for range total / step {
		time.Sleep(step)
		l.Pace()
	}
}

func TestYields(t *testing.T) {
	const total = 60 * turn
	const steps, turns = int64(total / step), int64(total / turn)
	for _, test := range []struct {
		name            string
		processors      int
		hasChecks       bool
		thread, network int64
	}{
		{"no checks", 2, false, 0, 0},
		{"checks", 2, true, steps, turns - 1},
		{"checks on the only processor", 1, true, steps, steps},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := new(fakeScheduler)
			p := unlimitedPacer(test.processors, s)
			job := func() {
				loop := p.Loop()
				work(&loop, total)
			}
			if test.hasChecks {
				withChecks(p, job)
			}
			job() // must not yield without checks

			thread, network := s.threadYields.Load(), s.networkYields.Load()
			if thread != test.thread || network != test.network {
				t.Errorf("%s: got %d thread yields and %d network yields, want %d and %d",
					test.name, thread, network, test.thread, test.network)
			}
		})
	}
}

func TestReaderYieldsWithinALargeBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pieces = 16
		s := new(fakeScheduler)
		p := unlimitedPacer(2, s)
		withChecks(p, func() {
			r := p.Reader(bytes.NewReader(make([]byte, pieces*readBytes)))
			buffer := make([]byte, pieces*readBytes)
			for err := error(nil); err == nil; time.Sleep(step) {
				_, err = r.Read(buffer)
			}
		})

		if got := s.threadYields.Load(); got != pieces {
			t.Errorf("got %d thread yields, want %d", got, pieces)
		}
	})
}

func TestJobProceedsOnBusyMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeScheduler{yieldTakes: 3 * time.Millisecond}
		p := unlimitedPacer(2, s)
		withChecks(p, func() {
			loop, began := p.Loop(), time.Now()
			work(&loop, time.Second)
			if took := time.Since(began); took < 3*time.Second || took > 5*time.Second {
				t.Errorf("1s of paced work took %s, want about 4s", took)
			}
		})
	})
}

// runJobs runs jobs concurrently. It returns the peak concurrency and the time until the last job
// acquired its first slot.
func runJobs(t *testing.T, p *Pacer, jobs int) (most int, lastBegan time.Duration) {
	t.Helper()
	var mu sync.Mutex
	working := 0
	count := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		working += n
		most = max(most, working)
	}

	began := time.Now()
	var all sync.WaitGroup
	for range jobs {
		all.Go(func() {
			job, err := p.Begin(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			defer job.End()

			mu.Lock()
			lastBegan = time.Since(began)
			mu.Unlock()
			for range 20 * turn / step {
				count(1)
				time.Sleep(step)
				count(-1)
				job.Pace()
			}
		})
	}
	all.Wait()
	return most, lastBegan
}

func TestSlots(t *testing.T) {
	const jobs = 6
	for processors, withChecksWant := range map[int]int{1: 1, 2: 1, 4: 3} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(processors, new(fakeScheduler))
			check := func(what string, want int) {
				most, lastBegan := runJobs(t, p, jobs)
				if most != want || lastBegan > jobs*turn {
					t.Errorf("GOMAXPROCS=%d, %s: runJobs() = %d, %s, want %d and at most %s",
						processors, what, most, lastBegan, want, jobs*turn)
				}
			}

			withChecks(p, func() { check("with checks", withChecksWant) })
			check("after the checks", processors)
		})
	}
}

func TestSlotsFollowGOMAXPROCS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(fakeScheduler)
		p := unlimitedPacer(2, s)
		resize := func(processors int64, want int) {
			s.gomaxprocs.Store(processors)
			time.Sleep(limitsInterval + window)
			runJobs(t, p, 8) // warm-up: may use slots from before the resize

			if most, _ := runJobs(t, p, 8); most != want {
				t.Errorf("GOMAXPROCS=%d: got %d concurrent jobs, want %d", processors, most, want)
			}
		}

		resize(6, 6)
		resize(2, 2)
		withChecks(p, func() {
			resize(1, 1)
			resize(5, 4)
			resize(3, 2)
		})
		resize(3, 3)
	})
}

func TestCanceledJobLosesNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := unlimitedPacer(1, new(fakeScheduler))
		first, err := p.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := p.Begin(soon); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Begin() with no free slot = %v, want DeadlineExceeded", err)
		}

		first.End()
		if most, _ := runJobs(t, p, 2); most != 1 {
			t.Errorf("got %d concurrent jobs, want 1", most)
		}
	})
}

// writingShare runs three concurrent imports and returns their total write time divided by the
// elapsed time.
func writingShare(t *testing.T, p *Pacer, each time.Duration) float64 {
	t.Helper()
	const imports, writes = 3, 100
	began := time.Now()
	var all sync.WaitGroup
	for range imports {
		all.Go(func() {
			for range writes {
				end, err := p.BeginWrite(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				time.Sleep(each)
				end()
			}
		})
	}
	all.Wait()
	return float64(imports*writes*each) / float64(time.Since(began))
}

func TestImports(t *testing.T) {
	for _, test := range []struct {
		name       string
		processors int
		hasLong    bool
		each       time.Duration
		size       int
		share      float64
	}{
		{"two processors", 2, false, time.Millisecond, throttledBatchSize, 0.2},
		{"a slow disk", 2, false, maxRest, throttledBatchSize, 0.5},
		{"many idle processors", 16, false, time.Millisecond, 1000, 3},
		{"many busy processors", 16, true, time.Millisecond, throttledBatchSize, 0.2},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(test.processors, &fakeScheduler{hasLong: test.hasLong})
			withChecks(p, func() {
				time.Sleep(2 * window)
				size, share := p.WriteSize(1000), writingShare(t, p, test.each)
				if size != test.size || share < test.share || share > test.share+0.01 {
					t.Errorf("%s: WriteSize(), writingShare() = %d, %.2f, want %d, %.2f",
						test.name, size, share, test.size, test.share)
				}
			})

			if hasRested := p.Rested() > 0; hasRested != (test.share < 1) {
				t.Errorf("%s: Rested() = %s, want nonzero if and only if the import is throttled",
					test.name, p.Rested())
			}
			if size, share := p.WriteSize(1000), writingShare(t, p, test.each); size != 1000 || share != 3 {
				t.Errorf("%s: WriteSize(), writingShare() without checks = %d, %.2f, want 1000, 3",
					test.name, size, share)
			}
		})
	}
}

// TestOnlyManyChecksThrottleImports varies the check rate under CPU contention. Only a high rate
// may throttle imports.
func TestOnlyManyChecksThrottleImports(t *testing.T) {
	for _, processors := range []int{2, 16} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(processors, &fakeScheduler{hasLong: true})

			for _, phase := range []struct{ perSecond, size int }{
				{20, 1000}, {2000, throttledBatchSize}, {125, throttledBatchSize}, {80, 1000},
			} {
				for i := range phase.perSecond {
					p.NoteCheck()
					time.Sleep(time.Second / time.Duration(phase.perSecond))

					isSettled := i >= phase.perSecond/4
					if size := p.WriteSize(1000); isSettled && size != phase.size {
						t.Fatalf("%d processors, %d checks/s: WriteSize(1000) = %d, want %d",
							processors, phase.perSecond, size, phase.size)
					}
				}
			}
		})
	}
}

// TestDistantImports runs concurrent imports for 3s under check load. Each write takes one round
// trip to the leader.
func TestDistantImports(t *testing.T) {
	const far, near = 150 * time.Millisecond, distantRoundTrip - time.Millisecond
	const limit = int(far / distantEventInterval) // events per high-latency round trip

	for _, test := range []struct {
		name          string
		roundTrip     time.Duration
		imports, most int // most is the number of events per message
		want          int // events per round trip
	}{
		{"one message at a time", far, 1, 500, 500},
		{"large messages", far, 1, 5000, limit},
		{"several messages", far, 5, 500, limit},
		{"single rows", far, 32, 1, 32},
		{"a near leader", near, 5, 500, int(throttledBatchSize * near / (near + maxRest))},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(2, new(fakeScheduler))
			p.NoteRoundTrip(test.roundTrip)

			var written atomic.Int64
			write := func(ctx context.Context) {
				for ctx.Err() == nil {
					events := p.WriteSize(test.most)
					end, err := p.BeginReplicatedWrite(ctx, events)
					if err != nil {
						return
					}
					time.Sleep(test.roundTrip)
					end()
					written.Add(int64(events))
				}
			}

			const total = 3 * time.Second
			withChecks(p, func() {
				ctx, cancel := context.WithTimeout(t.Context(), total)
				defer cancel()
				var all sync.WaitGroup
				for range test.imports {
					all.Go(func() { write(ctx) })
				}
				all.Wait()
			})

			got := float64(written.Load()) * float64(test.roundTrip) / float64(total)
			if ratio := got / float64(test.want); ratio < 0.9 || ratio > 1.1 {
				t.Errorf("%s: got %.0f events per round trip, want %d", test.name, got, test.want)
			}
		})
	}
}

// TestOnlySustainedLatencyEnlargesWrites checks that only sustained high latency increases the
// write size. A temporary latency spike on a busy replica must not loosen the throttle.
func TestOnlySustainedLatencyEnlargesWrites(t *testing.T) {
	const near, far = time.Millisecond, 150 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		p := unlimitedPacer(2, new(fakeScheduler))
		for _, phase := range []struct {
			name            string
			roundTrip, took time.Duration
			isEnlarged      bool
		}{
			{"the first sample", far, time.Second, true},
			{"a near leader", near, time.Second, false},
			{"slow samples for a window", far, minWindow, false},
			{"slow samples for another window", far, minWindow, true},
		} {
			for range phase.took / time.Second {
				p.NoteRoundTrip(phase.roundTrip)
				time.Sleep(time.Second)
			}
			withChecks(p, func() {
				if size := p.WriteSize(1000); (size > throttledBatchSize) != phase.isEnlarged {
					t.Errorf("WriteSize(1000) after %s = %d, want enlarged=%t",
						phase.name, size, phase.isEnlarged)
				}
			})
		}
	})
}

// TestOneEntryIsPacedForAWrite checks that at most one log entry is paced per local write, so that
// a replica doesn't lag behind on entries proposed by other replicas.
func TestOneEntryIsPacedForAWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := unlimitedPacer(2, new(fakeScheduler))
		want := func(entry string, events int, isPaced bool) {
			if got := p.ImportLoop(events) != (Loop{}); got != isPaced {
				t.Errorf("ImportLoop(%s) paced = %t, want %t", entry, got, isPaced)
			}
		}
		beginWrite := func() (end func()) {
			end, err := p.BeginWrite(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return end
		}

		end := beginWrite()
		want("an entry without checks", throttledBatchSize, false)
		end()

		withChecks(p, func() {
			want("an entry of another replica", throttledBatchSize, false)

			end := beginWrite()
			want("a large entry during a write", throttledBatchSize+1, false)
			want("the entry of the write", throttledBatchSize, true)
			want("a second entry during the write", 1, false)
			end()

			beginWrite()()
			want("an entry after a failed write", 1, false)
		})
	})
}

func TestCompactionsThrottledDuringChecks(t *testing.T) {
	const blocks, perBlock = 100, 100 * time.Microsecond
	compact := func(p *Pacer) (share float64) {
		began, loop := time.Now(), p.Loop()
		for range blocks {
			time.Sleep(perBlock)
			loop.Rest()
		}
		return float64(blocks*perBlock) / float64(time.Since(began))
	}

	for processors, want := range map[int]float64{2: 0.1, 16: 1} {
		synctest.Test(t, func(t *testing.T) {
			p := unlimitedPacer(processors, new(fakeScheduler))
			withChecks(p, func() {
				if share := compact(p); share != want {
					t.Errorf("GOMAXPROCS=%d: compaction duty cycle during checks = %.2f, want %.2f",
						processors, share, want)
				}
			})
			if share := compact(p); share != 1 {
				t.Errorf("GOMAXPROCS=%d: compaction duty cycle without checks = %.2f, want 1",
					processors, share)
			}
		})
	}
}

func TestImportCanceledWhileItRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := unlimitedPacer(2, new(fakeScheduler))
		withChecks(p, func() {
			writingShare(t, p, maxRest)
			soon, cancel := context.WithTimeout(t.Context(), maxRest/2)
			defer cancel()
			if _, err := p.BeginWrite(soon); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("BeginWrite() while throttled = %v, want DeadlineExceeded", err)
			}
			writingShare(t, p, maxRest) // deadlocks if the canceled write leaked its slot
		})
	})
}

// TestNoGoroutineRemains relies on synctest, which fails if a goroutine outlives its function.
func TestNoGoroutineRemains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := unlimitedPacer(2, new(fakeScheduler))
		p.NoteCheck()
		synctest.Wait()
		if !p.HasChecks() {
			t.Error("HasChecks() = false after a check, want true")
		}
	})
}
