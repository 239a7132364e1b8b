// Package pacer makes bulk work give way to checks: segments, batches, imports, snapshots, backups
// and scans of all records. Such work calls Pace in its loop.
//
// The obvious way is to leave this to the schedulers. But a check passes through several goroutines
// and threads, and a loop that never blocks can delay each of them by milliseconds:
//
//   - Linux often queues a thread that wakes up behind the running one, for the rest of its time
//     slice. So a loop yields its thread after each short step.
//   - Go polls the network only when a processor has nothing to run, or after 10 ms. So a loop has
//     the network polled after each turn.
//   - Go runs goroutines in the order in which they became ready. So calls that decide many
//     questions wait for a slot, and while there are checks, one processor's slot stays empty.
//
// Without checks, and without jobs that wait for a slot, Pace only loads two words.
//
// An import needs more, because its loops are the smaller part of its cost: see Pacer.BeginWrite,
// and Loop.Rest for the compactions that follow it.
package pacer

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// step is the work between two yields of the thread. A yield takes about a microsecond.
	step = 30 * time.Microsecond
	// turn is the work after which the network is polled, and a slot is passed on. Both may move
	// a job to another processor: a quarter of this costs segments a sixth of their rate.
	turn = 2 * time.Millisecond
	// window is the interval in which a pacer looks for checks. It also limits the time for yields
	// that loops can save up.
	window = 100 * time.Millisecond
	// shortQueue is the number of waiting jobs for each processor that isn't an overload yet.
	shortQueue = 4
)

// Pacer paces the bulk work of one process. It is safe for concurrent use.
type Pacer struct {
	processors int
	scheduler  scheduler
	created    time.Time // the origin of the times below

	checked   atomic.Bool // a check has arrived in the current window
	hasChecks atomic.Bool // from the first check until a window has passed without one

	slots   *semaphore.Weighted // one for each processor
	waiting atomic.Int64        // jobs that wait for a slot

	polledAt   atomic.Int64 // when a loop last had the network polled
	mayYieldAt atomic.Int64 // see chargeYield

	imports importThrottle
}

// scheduler is what a pacer needs of the kernel and of Go's runtime.
type scheduler interface {
	// yieldThread lets the kernel run the threads that wait for this processor.
	yieldThread()
	// yieldToNetwork runs the goroutines that are ready, and those whose input has arrived.
	yieldToNetwork()
	// waits returns how often goroutines have waited for a processor, and how often for long.
	waits() (all, long uint64)
}

// New returns a pacer for the current GOMAXPROCS. It needn't be closed.
func New() *Pacer { return newPacer(runtime.GOMAXPROCS(0), new(systemScheduler)) }

func newPacer(processors int, s scheduler) *Pacer {
	return &Pacer{
		processors: processors,
		scheduler:  s,
		created:    time.Now(),
		slots:      semaphore.NewWeighted(int64(processors)),
		imports:    importThrottle{writing: semaphore.NewWeighted(1)},
	}
}

func (p *Pacer) now() time.Duration { return time.Since(p.created) }

// NoteCheck is called for each check. Only the first call of a window writes to memory, so that
// processors don't contend for it.
func (p *Pacer) NoteCheck() {
	if p.checked.Load() {
		return
	}

	p.checked.Store(true)
	if p.hasChecks.CompareAndSwap(false, true) {
		go p.beginChecks()
	}
}

// HasChecks reports whether checks have arrived lately.
func (p *Pacer) HasChecks() bool { return p.hasChecks.Load() }

// beginChecks keeps a slot empty until a window has passed without a check.
func (p *Pacer) beginChecks() {
	if p.processors > 1 {
		_ = p.acquire(context.Background()) // a slot becomes free within a turn
	}
	p.nextWindow()
}

// nextWindow begins another window if the last one had a check. It uses a timer, so that no
// goroutine outlives the server.
func (p *Pacer) nextWindow() {
	if !p.checked.Swap(false) {
		p.endChecks()
		return
	}

	all, long := p.scheduler.waits()
	time.AfterFunc(window, func() {
		allAfter, longAfter := p.scheduler.waits()
		p.noteWaits(allAfter-all, longAfter-long)
		p.nextWindow()
	})
}

func (p *Pacer) endChecks() {
	if p.processors > 1 {
		p.slots.Release(1)
	}

	p.hasChecks.Store(false)
	if p.checked.Swap(false) { // this check came just now, and found hasChecks still set
		p.NoteCheck()
	}
}

func (p *Pacer) acquire(ctx context.Context) error {
	if p.slots.TryAcquire(1) {
		return nil
	}

	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	return p.slots.Acquire(ctx, 1)
}

// Loop paces the work of one goroutine. The zero Loop paces nothing.
type Loop struct {
	pacer     *Pacer
	hasSlot   bool
	stepBegan time.Duration
	turnBegan time.Duration
}

// Loop returns a loop without a slot, for work that may block or hold a lock. A nil pacer returns
// the zero Loop.
func (p *Pacer) Loop() Loop {
	if p == nil {
		return Loop{}
	}
	return Loop{pacer: p, stepBegan: p.now()}
}

// Begin waits for a slot, and returns a loop that holds it until End. It is for calls that only
// compute, and of which clients can send any number at once. Its error is that of the context.
func (p *Pacer) Begin(ctx context.Context) (Loop, error) {
	if err := p.acquire(ctx); err != nil {
		return Loop{}, err
	}

	now := p.now()
	return Loop{pacer: p, hasSlot: true, stepBegan: now, turnBegan: now}, nil
}

// BeginUnlessBusy is Begin for a call that isn't admitted yet. If many jobs wait, or the context
// ends, it returns a loop without a slot: an overloaded server has to refuse calls, not to queue
// them.
func (p *Pacer) BeginUnlessBusy(ctx context.Context) Loop {
	if p.waiting.Load() >= int64(shortQueue*p.processors) {
		return p.Loop()
	}

	loop, err := p.Begin(ctx)
	if err != nil {
		return p.Loop()
	}
	return loop
}

// End releases the loop's slot, if it has one.
func (l *Loop) End() {
	if !l.hasSlot {
		return
	}

	l.hasSlot = false
	l.Pace()
	l.pacer.passSlot()
}

// passSlot first runs all ready goroutines. Go would run the slot's next holder before them.
func (p *Pacer) passSlot() {
	if p.waiting.Load() > 0 {
		runtime.Gosched()
	}
	p.slots.Release(1)
}

// Pace gives way if that is due. A loop calls it at least every few dozen microseconds.
func (l *Loop) Pace() {
	if p := l.pacer; p != nil && (p.hasChecks.Load() || p.waiting.Load() > 0) {
		l.giveWay()
	}
}

func (l *Loop) giveWay() {
	p := l.pacer
	now := p.now()
	if now-l.stepBegan < step {
		return
	}

	if now >= time.Duration(p.mayYieldAt.Load()) {
		p.yield(now)
	}

	if l.hasSlot && now-l.turnBegan >= turn && p.waiting.Load() > 0 {
		p.passSlot()
		_ = p.acquire(context.Background()) // the caller's loop looks at its own context
		l.turnBegan = p.now()
	}
	l.stepBegan = p.now()
}

func (p *Pacer) yield(now time.Duration) {
	hasChecks := p.hasChecks.Load()
	sharesOnlyProcessor := hasChecks && p.processors == 1 // no slot can stay empty
	if sharesOnlyProcessor || now-time.Duration(p.polledAt.Load()) >= turn {
		p.polledAt.Store(int64(now))
		p.scheduler.yieldToNetwork()
	}
	if hasChecks {
		p.scheduler.yieldThread()
	}
	p.chargeYield(now)
}

// chargeYield limits yields to three quarters of the time. On a busy machine, each yield gives a
// whole time slice to another program. Without the limit, a job would get a hundredth of a
// processor there.
func (p *Pacer) chargeYield(began time.Duration) {
	took := p.now() - began
	from := max(time.Duration(p.mayYieldAt.Load()), began-window)
	p.mayYieldAt.Store(int64(from + took*4/3))
}
