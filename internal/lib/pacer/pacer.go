// Package pacer gives bulk work lower priority than checks. Bulk work includes segments, batches,
// imports, snapshots, backups and full scans, which call Pace in their loops.
//
// The kernel and Go schedulers aren't enough. A check passes through several goroutines and
// threads, and a loop that never blocks can delay each of them by milliseconds:
//
//   - Linux often makes a newly woken thread wait for the rest of the running thread's time slice,
//     so loops yield their thread after each short step.
//   - Go polls the network only when a processor is idle, or after 10 ms, so loops force a poll
//     after each turn.
//   - Go runs goroutines in the order in which they became ready, so bulk calls must acquire a
//     slot. One CPU's slot is kept free while checks are arriving.
//   - Under a CPU quota, the kernel stops all threads once a period's quota is used up. A free slot
//     doesn't prevent that, so loops sleep while the process exceeds its cpuBudget.
//
// When there are no checks and no waiting jobs, Pace costs only three atomic loads.
//
// Imports need additional throttling, because most of their cost is outside their loops: see
// Pacer.BeginWrite, and Loop.Rest for compactions. Small lists aren't bulk work: see
// Pacer.BeginList. The server paces floods of single checks itself, with a Poller.
package pacer

import (
	"context"
	"io/fs"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/consentd/consentd/internal/lib/cgroup"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	// step is how long a loop runs between thread yields. A yield takes about a microsecond.
	step = 30 * time.Microsecond
	// turn is how long a loop runs before it polls the network and hands over its slot. Both may
	// migrate the job to another CPU: with a turn of 0.5 ms, segment throughput drops by a sixth.
	turn = 2 * time.Millisecond
	// window is the interval over which checks are counted. It also limits how much unused
	// allowance for yielding loops can save up (see chargeYield).
	window = 100 * time.Millisecond
	// shortQueue is the number of waiting jobs per CPU above which the server is overloaded.
	shortQueue = 4
	// limitsInterval is the minimum interval between refreshes of GOMAXPROCS and the CPU quota.
	// Both change when a pod is resized.
	limitsInterval = time.Second
	// maxSlots is the semaphore's capacity, larger than any GOMAXPROCS. A semaphore can't be
	// resized, so the pacer acquires the excess capacity itself.
	maxSlots = 1 << 30
)

// Pacer paces the bulk work of one process. It is safe for concurrent use.
type Pacer struct {
	root      fs.FS // file system for reading cgroups
	scheduler scheduler
	created   time.Time // all other times are stored as offsets from this one

	processors   atomic.Int64 // GOMAXPROCS
	limitsReadAt atomic.Int64

	checks       atomic.Int64 // checks in the current window; counting stops at manyChecks
	checksBefore atomic.Int64 // checks in the previous window
	hasChecks    atomic.Bool  // set by a check, cleared after a window without checks

	slots   *semaphore.Weighted // one for each CPU
	waiting atomic.Int64        // number of jobs waiting for a slot

	resizing    sync.Mutex
	usableSlots int64 // guarded by resizing
	keepsSlot   bool  // one slot is reserved for checks; guarded by resizing

	polledAt   atomic.Int64 // time of the last forced network poll
	mayYieldAt atomic.Int64 // earliest time of the next yield; see chargeYield

	lists   listSlots
	budget  cpuBudget
	imports importThrottle
}

// scheduler abstracts the kernel and Go runtime schedulers.
type scheduler interface {
	// yieldThread yields the CPU to other OS threads.
	yieldThread()
	// yieldToNetwork polls the network and yields to runnable goroutines.
	yieldToNetwork()
	// waits returns how often runnable goroutines have waited to be scheduled, and how many of
	// those waits were long.
	waits() (all, long uint64)
	// processors returns GOMAXPROCS, and the number of cores on which the process may run.
	processors() (gomaxprocs, cores int)
	// cpuTime returns the CPU time that all threads of the process have used.
	cpuTime() time.Duration
}

// New returns a pacer that follows GOMAXPROCS and the CPU quota. It needn't be closed.
func New() *Pacer { return newPacer(os.DirFS("/"), new(systemScheduler)) }

func newPacer(root fs.FS, s scheduler) *Pacer {
	p := &Pacer{
		root:      root,
		scheduler: s,
		created:   time.Now(),
		slots:     semaphore.NewWeighted(maxSlots),
		lists:     listSlots{free: semaphore.NewWeighted(maxSlots)},
		imports:   importThrottle{writing: semaphore.NewWeighted(1)},
	}

	p.slots.TryAcquire(maxSlots)
	p.lists.free.TryAcquire(maxSlots)
	p.readLimits()
	return p
}

func (p *Pacer) now() time.Duration { return time.Since(p.created) }

// refreshLimits reloads GOMAXPROCS and the CPU quota in the background, at most once per
// limitsInterval. It is triggered by checks and jobs, so an idle pacer needs no timer.
func (p *Pacer) refreshLimits(now time.Duration) {
	last := p.limitsReadAt.Load()
	isDue := now-time.Duration(last) >= limitsInterval
	if isDue && p.limitsReadAt.CompareAndSwap(last, int64(now)) {
		go p.readLimits()
	}
}

func (p *Pacer) readLimits() {
	processors, cores := p.scheduler.processors()
	p.budget.setQuota(cgroup.ReadCPUQuota(p.root, cores))
	p.lists.resize(int64(max(processors-1, 1)))
	p.resizeSlots(func() { p.processors.Store(int64(processors)) })
}

// resizeSlots runs the callback under the lock, and then sets the number of job slots to one per
// CPU, minus one if a CPU is reserved for checks. It blocks until surplus slots are released.
func (p *Pacer) resizeSlots(change func()) {
	p.resizing.Lock()
	change()
	usable := p.processors.Load()
	if p.keepsSlot && usable > 1 {
		usable--
	}
	added := usable - p.usableSlots
	p.usableSlots = usable
	if added > 0 {
		p.slots.Release(added)
	}
	p.resizing.Unlock()

	for range -added {
		_ = p.acquire(context.Background()) // brief, because loops regularly hand over their slots
	}
}

// NoteCheck records a check. To avoid cache line contention, only the first few calls in each
// window write to shared memory.
func (p *Pacer) NoteCheck() {
	if !p.lists.hasSingleCheck.Load() {
		p.lists.hasSingleCheck.Store(true)
	}
	p.noteTraffic()
}

// noteTraffic records a check or a small list. Bulk work yields to both.
func (p *Pacer) noteTraffic() {
	if p.checks.Load() >= manyChecks {
		return
	}

	p.checks.Add(1)
	if p.hasChecks.CompareAndSwap(false, true) {
		go p.beginChecks()
	}
}

// HasChecks reports whether checks have arrived recently.
func (p *Pacer) HasChecks() bool { return p.hasChecks.Load() }

// beginChecks reserves a CPU slot for checks until a full window passes without any.
func (p *Pacer) beginChecks() {
	p.budget.noteChecks(p.now(), p.scheduler)
	p.resizeSlots(func() { p.keepsSlot = true })
	p.nextWindow()
}

// nextWindow begins another window if the last one had a check. It uses a timer, so that no
// goroutine outlives the server.
func (p *Pacer) nextWindow() {
	p.lists.nextWindow()
	checks := p.checks.Swap(0)
	p.checksBefore.Store(checks)
	if checks == 0 {
		p.endChecks()
		return
	}

	now := p.now()
	p.refreshLimits(now)
	p.budget.noteChecks(now, p.scheduler)

	all, long := p.scheduler.waits()
	time.AfterFunc(window, func() {
		allAfter, longAfter := p.scheduler.waits()
		p.noteWaits(allAfter-all, longAfter-long)
		p.nextWindow()
	})
}

func (p *Pacer) endChecks() {
	p.resizeSlots(func() { p.keepsSlot = false })

	p.hasChecks.Store(false)
	if p.checks.Swap(0) > 0 { // a check raced with clearing hasChecks
		p.noteTraffic()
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
	listOf    *Pacer // set while the loop holds a slot in that pacer's lists field
	hasSlot   bool
	isUrgent  bool // skips the CPU budget, to avoid delaying withdrawals
	isList    bool // see giveWayBriefly
	stepBegan time.Duration
	turnBegan time.Duration
	uncharged time.Duration // work since the last charge of the CPU budget
	yielded   time.Duration // counted only for a list
}

// Loop returns a loop without a slot, for work that may block or hold a lock. A nil pacer returns
// the zero Loop.
func (p *Pacer) Loop() Loop {
	if p == nil {
		return Loop{}
	}
	return Loop{pacer: p, stepBegan: p.now()}
}

// Begin waits for a slot, and returns a loop that holds it until End. Use it for CPU-bound calls
// with unbounded concurrency. It fails only if the context ends.
func (p *Pacer) Begin(ctx context.Context) (Loop, error) {
	if err := p.acquire(ctx); err != nil {
		return Loop{}, err
	}

	// Deduct from the CPU budget in advance, because a short job would finish before Pace deducts
	// anything. Any sleep then also comes before the caller reads its data, which keeps that data
	// fresh.
	if err := p.waitForBudget(ctx, chargeInterval); err != nil {
		p.slots.Release(1)
		return Loop{}, err
	}

	now := p.now()
	p.refreshLimits(now)
	return Loop{pacer: p, hasSlot: true, stepBegan: now, turnBegan: now}, nil
}

// waitForBudget charges work to the CPU budget, and sleeps if the budget is exceeded. It fails only
// if the context ends.
func (p *Pacer) waitForBudget(ctx context.Context, work time.Duration) error {
	if !p.budget.isActive.Load() {
		return nil
	}

	if delay := p.budget.charge(p.now(), work, p.scheduler); delay > 0 {
		return ctxsleep.For(ctx, delay)
	}
	return nil
}

// BeginUnlessBusy is like Begin, but returns a loop without a slot if many jobs are waiting or ctx
// is done. Use it before admission control, so that on an overloaded server, calls go on to be
// rejected instead of queuing here.
func (p *Pacer) BeginUnlessBusy(ctx context.Context) Loop {
	if p.waiting.Load() >= shortQueue*p.processors.Load() {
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
	if l.listOf != nil {
		l.listOf.endList(l.turnBegan)
		l.listOf = nil
	}
	if !l.hasSlot {
		return
	}

	l.hasSlot = false
	l.Pace()
	l.pacer.passSlot()
}

// passSlot releases a slot. It yields first, or Go would run the next holder before other runnable
// goroutines.
func (p *Pacer) passSlot() {
	if p.waiting.Load() > 0 {
		runtime.Gosched()
	}
	p.slots.Release(1)
}

// Pace yields to checks and waiting jobs when needed. Call it at least every few dozen
// microseconds.
func (l *Loop) Pace() {
	p := l.pacer
	if p != nil && (p.hasChecks.Load() || p.waiting.Load() > 0 || p.budget.isActive.Load()) {
		l.giveWay()
	}
}

func (l *Loop) giveWay() {
	p := l.pacer
	now := p.now()
	if now-l.stepBegan < step {
		return
	}
	if l.isList {
		l.giveWayBriefly(now)
		return
	}

	if now >= time.Duration(p.mayYieldAt.Load()) {
		p.yield(now)
		p.chargeYield(now)
	}
	l.chargeStep(now)

	if l.hasSlot && now-l.turnBegan >= turn && p.waiting.Load() > 0 {
		p.passSlot()
		_ = p.acquire(context.Background()) // the caller checks its own context
		l.turnBegan = p.now()
	}
	l.stepBegan = p.now()
}

// chargeStep accumulates the time that the loop has just worked. Once the total reaches
// chargeInterval, it is deducted from the CPU budget, which may sleep. Urgent loops are exempt.
func (l *Loop) chargeStep(ended time.Duration) {
	// Cap the time counted, because a very long step was probably blocked, not using the CPU.
	l.uncharged += min(ended-l.stepBegan, turn)
	if l.uncharged < chargeInterval || l.isUrgent {
		return
	}

	_ = l.pacer.waitForBudget(context.Background(), l.uncharged) // the caller checks its context
	l.uncharged = 0
}

func (p *Pacer) yield(now time.Duration) {
	hasChecks := p.hasChecks.Load()
	// With a single CPU, none can be reserved for checks, so poll the network on every yield.
	sharesOnlyProcessor := hasChecks && p.processors.Load() == 1
	if sharesOnlyProcessor || now-time.Duration(p.polledAt.Load()) >= turn {
		p.polledAt.Store(int64(now))
		p.scheduler.yieldToNetwork()
	}
	if hasChecks {
		p.scheduler.yieldThread()
	}
}

// chargeYield caps the time spent yielding at 75%. On a busy machine, each yield gives up a whole
// time slice, which would otherwise leave a job about 1% of a CPU.
func (p *Pacer) chargeYield(began time.Duration) {
	took := p.now() - began
	from := max(time.Duration(p.mayYieldAt.Load()), began-window)
	p.mayYieldAt.Store(int64(from + took*4/3))
}
