package pacer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"golang.org/x/sync/semaphore"
)

const (
	// throttledBatchSize is a throttled import's batch size, in events. It is large enough for any
	// single row.
	throttledBatchSize = 64
	// fullWrite is the typical number of events per write for an unthrottled import.
	fullWrite = 1000
	// restFactor is the pause after a throttled write, as a multiple of the write's duration.
	restFactor = 4
	// maxRest caps the pause, so that an import makes progress on a slow disk.
	maxRest = 10 * time.Millisecond
	// compactionRestFactor is the restFactor for compactions. It is higher because they run
	// concurrently with an import's writes.
	compactionRestFactor = 9

	// distantRoundTrip is the round-trip time above which network latency dominates a write.
	distantRoundTrip = 2 * maxRest
	// distantEventInterval is a throttled import's minimum time per event when the round-trip time
	// exceeds distantRoundTrip.
	distantEventInterval = maxRest / throttledBatchSize

	// eventWork is the estimated CPU time per event, charged to the budget before a write.
	eventWork = 30 * time.Microsecond

	// manyChecks is the number of checks per window (100 checks/s) at which imports are throttled.
	// Below that rate, too few checks benefit to justify losing most of the import's throughput.
	// Scheduling latency alone can't be the trigger, because on two CPUs the import itself raises
	// it.
	manyChecks = 10
	// importProcessors is the number of CPUs that an import keeps busy by itself.
	importProcessors = 2
	// CPUs count as contended if more than 1/scarceShare of scheduling waits exceed longWait. The
	// baseline with only checks running is about 1/1000.
	scarceShare = 100
	// scarceFor is how long CPUs count as scarce after long scheduling waits. It is generous,
	// because throttling itself makes those waits disappear.
	scarceFor = 5 * time.Second
)

// importThrottle holds the throttling state shared by all imports in the process.
type importThrottle struct {
	scarceUntil atomic.Int64
	rested      atomic.Int64 // total duration of all pauses

	writing   *semaphore.Weighted // held during a throttled write and the pause before it
	restUntil time.Duration       // guarded by writing
	mayPace   atomic.Bool         // the current throttled write hasn't paced a log entry yet

	roundTrip windowedMin // round-trip time to the leader and its quorum
}

// noteWaits marks the CPUs as contended if too many of a window's scheduling waits were long.
func (p *Pacer) noteWaits(all, long uint64) {
	mayBeChance := long <= 1
	if !mayBeChance && long*scarceShare > all {
		p.imports.scarceUntil.Store(int64(p.now() + scarceFor))
	}
}

// throttlesImports reports whether imports compete with checks for CPUs.
func (p *Pacer) throttlesImports() bool {
	now := p.now()
	switch {
	case p.budget.allowsAtMost(now, importProcessors):
		// Always throttle under a small CPU quota: exhausting it stalls checks until the next
		// period.
		return true
	case max(p.checks.Load(), p.checksBefore.Load()) < manyChecks:
		return false
	case p.processors.Load() <= importProcessors:
		return true
	default:
		return now < time.Duration(p.imports.scarceUntil.Load())
	}
}

// NoteRoundTrip records a write's network round-trip time to the leader and a quorum. Only the
// recent minimum is used, so that samples inflated by load don't loosen the throttle.
func (p *Pacer) NoteRoundTrip(sample time.Duration) { p.imports.roundTrip.add(p.now(), sample) }

// WriteSize returns the batch size for an import's next write, in events, capped at the given
// maximum.
func (p *Pacer) WriteSize(most int) int {
	if !p.throttlesImports() {
		return most
	}

	roundTrip := p.imports.roundTrip.min()
	if roundTrip < distantRoundTrip {
		return min(most, throttledBatchSize)
	}

	// An import's batches are written one round trip at a time, so use larger batches on slower
	// links.
	return min(most, int(roundTrip/distantEventInterval))
}

// BeginReplicatedWrite is like BeginWrite, for a write that waits for a quorum.
//
// With a high round-trip time, a write mostly waits for the network. Such writes may therefore
// overlap, and only their start rate is limited.
func (p *Pacer) BeginReplicatedWrite(ctx context.Context, events int) (end func(), err error) {
	t := &p.imports
	if !p.throttlesImports() || t.roundTrip.min() < distantRoundTrip {
		return p.BeginWrite(ctx)
	}

	if err := p.waitToWrite(ctx, events); err != nil {
		return nil, err
	}
	t.restUntil = p.now() + time.Duration(events)*distantEventInterval
	t.writing.Release(1)
	return func() {}, nil
}

// BeginWrite blocks until an import may write or ctx is done. The caller must call end after the
// write. It is used only for imports.
//
// Much of a write's cost is in Raft, Pebble and GC goroutines, which can't call Pace. While imports
// compete with checks, their writes are therefore serialized, with pauses in between.
func (p *Pacer) BeginWrite(ctx context.Context) (end func(), err error) {
	if !p.throttlesImports() {
		return func() {}, p.waitForBudget(ctx, fullWrite*eventWork)
	}
	if err := p.waitToWrite(ctx, throttledBatchSize); err != nil {
		return nil, err
	}

	t := &p.imports
	began := p.now()
	t.mayPace.Store(true)
	return func() {
		t.mayPace.Store(false)
		ended := p.now()
		t.restUntil = ended + min(restFactor*(ended-began), maxRest)
		t.writing.Release(1)
	}, nil
}

// waitToWrite acquires importThrottle.writing, and waits for the pause and the CPU budget. On an
// error, the semaphore isn't held.
func (p *Pacer) waitToWrite(ctx context.Context, events int) error {
	t := &p.imports
	if err := t.writing.Acquire(ctx, 1); err != nil {
		return err
	}

	now := p.now()
	overBudget := p.budget.charge(now, time.Duration(events)*eventWork, p.scheduler)
	if rest := max(t.restUntil-now, overBudget); rest > 0 {
		t.rested.Add(int64(rest))
		if err := ctxsleep.For(ctx, rest); err != nil {
			t.writing.Release(1)
			return err
		}
	}
	return nil
}

// ImportLoop returns the Loop for applying a log entry that contains only imported events.
//
// Entries are applied in order, so slowing down an import entry delays any withdrawal behind it.
// Pacing every entry could leave a busy follower seconds behind an idle leader. ImportLoop
// therefore paces at most one small entry per local throttled write, and otherwise returns a no-op
// Loop. A withdrawal thus waits for at most one paced entry.
func (p *Pacer) ImportLoop(events int) Loop {
	if p == nil || events > throttledBatchSize || !p.imports.mayPace.Swap(false) {
		return Loop{}
	}

	loop := p.Loop()
	loop.isUrgent = true
	return loop
}

// Rest is like Pace, but for compactions, which run in a goroutine that can't yield. While imports
// are throttled, it sleeps for a multiple of the time since the last pause. It also waits for the
// CPU budget.
func (l *Loop) Rest() {
	p := l.pacer
	if p == nil {
		return
	}

	now := p.now()
	if p.throttlesImports() {
		rest := compactionRestFactor * (now - l.stepBegan)
		if rest < time.Millisecond { // shorter sleeps aren't possible
			return
		}
		time.Sleep(min(rest, maxRest))
	}
	l.chargeStep(now)
	l.stepBegan = p.now()
}

// Rested returns the total time for which imports were paused.
func (p *Pacer) Rested() time.Duration { return time.Duration(p.imports.rested.Load()) }

// minWindow is the minimum time that windowedMin retains a sample.
const minWindow = 15 * time.Second

// windowedMin is the minimum of the samples in the current and the previous window. A sample begins
// a new window if the current one is older than minWindow. It is safe for concurrent use.
type windowedMin struct {
	mu                sync.Mutex
	current, previous time.Duration
	windowEnd         time.Duration // 0 before the first sample
}

func (w *windowedMin) add(now, sample time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch {
	case w.windowEnd == 0:
		w.previous = sample
	case now >= w.windowEnd:
		w.previous = w.current
	default:
		w.current = min(w.current, sample)
		return
	}
	w.current = sample
	w.windowEnd = now + minWindow
}

// min returns 0 before the first sample.
func (w *windowedMin) min() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.current, w.previous)
}
