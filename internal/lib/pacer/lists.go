package pacer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// Small lists (see checkcore.MaxListIDs) are as latency-sensitive as checks, so they don't queue
// behind bulk jobs. A client may send many at once, however, so their concurrency is limited
// separately, leaving one CPU for single checks.
//
// A small list normally doesn't yield, because on a busy machine each yield costs a whole time
// slice. There are two exceptions. If many lists are queued, they are paced like bulk work. And if
// lists take enough time to delay single checks, they yield to those, but never wait for a job.

const (
	// heavyListTime is the time per window from which lists delay a noticeable share of checks.
	heavyListTime = window / 20
	// maxListYield is how long a list may spend yielding in each of its phases: decoding,
	// evaluation and encoding.
	maxListYield = time.Millisecond
)

// listSlots limits the number of small lists evaluated concurrently.
type listSlots struct {
	// free has more capacity than needed. resize sets the limit by holding the excess.
	free    *semaphore.Weighted
	waiting atomic.Int64

	held           atomic.Int64 // how long lists have held slots in this window
	hasSingleCheck atomic.Bool  // in this window
	delayChecks    atomic.Bool  // the last window had single checks and heavyListTime

	resizing sync.Mutex
	usable   int64 // the current limit; guarded by the mutex above
}

// resize sets the number of slots. When shrinking, it blocks until the excess slots are released.
func (s *listSlots) resize(usable int64) {
	s.resizing.Lock()
	defer s.resizing.Unlock()

	if added := usable - s.usable; added >= 0 {
		s.free.Release(added)
	} else {
		_ = s.free.Acquire(context.Background(), -added) // the context never ends
	}
	s.usable = usable
}

// nextWindow decides whether lists yield during the next window.
func (s *listSlots) nextWindow() {
	isHeavy := time.Duration(s.held.Swap(0)) >= heavyListTime
	s.delayChecks.Store(s.hasSingleCheck.Swap(false) && isHeavy)
}

// BeginList is like Begin, but for a small list, which queues only behind other small lists. The
// call counts as check traffic.
func (p *Pacer) BeginList(ctx context.Context) (Loop, error) {
	p.noteTraffic()
	if p.lists.free.TryAcquire(1) {
		return p.listLoop(false), nil
	}

	isBulk := p.lists.waiting.Add(1) > shortQueue*p.processors.Load()
	defer p.lists.waiting.Add(-1)
	if err := p.lists.free.Acquire(ctx, 1); err != nil {
		return Loop{}, err
	}
	return p.listLoop(isBulk), nil
}

// listLoop returns the loop for a list that has acquired a slot.
func (p *Pacer) listLoop(isBulk bool) Loop {
	now := p.now()
	loop := Loop{listOf: p, stepBegan: now, turnBegan: now}
	switch {
	case isBulk:
		loop.pacer = p
	case p.lists.delayChecks.Load():
		loop.pacer = p
		loop.isList = true
	}
	return loop
}

// BeginListDecoding returns the loop for decoding a small list. It takes a slot only while lists
// delay single checks. Like BeginUnlessBusy, it doesn't join a long queue.
func (p *Pacer) BeginListDecoding(ctx context.Context) Loop {
	if !p.lists.delayChecks.Load() || p.lists.waiting.Load() >= shortQueue*p.processors.Load() {
		return Loop{}
	}

	loop, _ := p.BeginList(ctx) // the handler reports a context that has ended
	return loop
}

// NextPhase returns a loop with the same priority and without a slot, for work that follows End.
func (l *Loop) NextPhase() Loop {
	next := l.pacer.Loop()
	next.isList = l.isList
	return next
}

// giveWayBriefly is giveWay for a list, which has a deadline. It skips the CPU budget, whose delays
// would put the list behind jobs.
func (l *Loop) giveWayBriefly(now time.Duration) {
	if l.yielded >= maxListYield {
		return
	}

	l.pacer.yield(now)
	l.stepBegan = l.pacer.now()
	l.yielded += l.stepBegan - now
}

// IsPaced reports whether the loop has lower priority than checks.
func (l *Loop) IsPaced() bool { return l.pacer != nil }

// endList releases a list's slot. If other lists are queued, it yields to checks first, because
// back-to-back lists would keep this CPU from polling the network.
func (p *Pacer) endList(began time.Duration) {
	p.lists.held.Add(int64(p.now() - began))
	if p.lists.waiting.Load() > 0 {
		p.polledAt.Store(int64(p.now()))
		p.scheduler.yieldToNetwork()
	}
	p.lists.free.Release(1)
}
